// The actions that a scenario's script can name. Each takes the stage, and then the script's arguments.

import assert from 'node:assert/strict'

import { halt } from '../../../sdk/typescript/test/support/processes.mjs'
import { quickenHeartbeats } from '../../../sdk/typescript/test/support/proxy.mjs'
import { matches } from './faults.mjs'
import { startWorker } from './worker.mjs'

/** No lease expires unless a scenario shortens it. Only Python reads the payload. */
const JOB = { data: { task: 'python_driver.handle' }, heartbeat: '3600s', retry_limit: 0, retry_delay: '0s' }

const JOBS = {
  /** `options` are fields of the HTTP API. */
  async send(stage, name, options) {
    const { results } = await stage.request('/jobQueues/q:send', { jobs: [{ ...JOB, ...options }] })
    stage.ids[name] = results[0].id
  },
  /** The batch stays open, so its final job never runs. */
  async sendInBatch(stage, name) {
    const job = { ...JOB, queue: 'q' }
    const { results } = await stage.request('/jobBatches', { jobs: [job], final_job: job })
    stage.ids[name] = results[0].id
  },
  /** Another client ends the job with `cancel`, `delete`, `fail` or `release`. */
  async end(stage, name, verb) {
    const { ids } = await stage.request(`/jobQueues/q:${verb}`, { jobs: [{ id: stage.ids[name] }] })
    assert.deepEqual(ids, [stage.ids[name]])
  },
  async assertNothingToFetch(stage) {
    assert.deepEqual((await stage.request('/jobQueues/q:fetch', {})).jobs, [])
  },
  untilHeartbeat: (stage, name) =>
    stage.until('a heartbeat is stored', async () => {
      const job = await stage.job(name)
      return Date.parse(job.heartbeat_time) > Date.parse(job.start_time)
    }),
  untilState: (stage, name, state) =>
    stage.until(`${name} is ${state}`, async () => (await stage.job(name)).state === state)
}

async function command(stage, name, ...command) {
  await HANDLERS.untilRun(stage, name)
  stage
    .runs(name)
    .at(-1)
    .command(...command)
}

/** Commands go to the job's latest run, and wait for its first. */
const HANDLERS = {
  return: (stage, name, output = 'done') => command(stage, name, 'return', output),
  throw: (stage, name) => command(stage, name, 'throw', 'declined'),
  log: (stage, name, line) => command(stage, name, 'log', line),
  step: (stage, name, step) => command(stage, name, 'step', step),
  repeatSteps: (stage, name) => command(stage, name, 'steps'),
  readParents: (stage, name) => command(stage, name, 'parents'),
  addToBatch: (stage, name) => command(stage, name, 'add'),
  untilRun: (stage, name, number = 1) => stage.until(`${name} starts`, () => stage.runs(name).length >= number),
  untilAborted: (stage, name) =>
    stage.until(`${name} is aborted`, () => stage.runs(name).at(-1)?.lines.includes('aborted'))
}

async function isWaiting(stage) {
  if (!stage.proxy.requests.some((request) => matches('watch', request))) return false
  const { workers } = await stage.request('/workers')
  return workers.some(({ queues }) => queues.some(({ waiting }) => waiting))
}

/** Watches on different connections can arrive out of order. */
function latestWatch({ proxy }) {
  const watches = proxy.requests.filter((request) => matches('watch', request)).map(({ body }) => JSON.parse(body))
  return watches.sort((a, b) => b.number - a.number)[0]
}

const WORKER = {
  async start(stage, options) {
    stage.worker = await startWorker(stage.t, stage.driver, stage.proxy.url, stage.handlers.port, options)
  },
  signal: (stage, signal) => stage.worker.child.kill(signal),
  /** Begins a graceful stop, once: a second SIGTERM would interrupt the handlers. */
  stop({ worker }) {
    worker.isStopping ||= worker.child.kill('SIGTERM')
  },
  /** The worker has a free slot and an open watch. */
  untilWaiting: (stage) => stage.until('the worker waits for jobs', () => isWaiting(stage)),
  untilExit: (stage) => stage.until('the worker exits', () => stage.worker.exit !== undefined),
  /** After `stop`, the worker's watch no longer asks for jobs. */
  untilDraining: (stage) => stage.until('the worker drains', () => latestWatch(stage).queues[0]?.max_jobs === 0)
}

const SERVER = {
  stopServer: (stage, signal) => stage.server.stop(signal),
  freezeServer: (stage) => halt(stage.server.pid(), 'SIGSTOP'),
  startServer: (stage) => stage.server.restart(),
  /** Lets a lease of this length pass on the wall clock, which the server reads when it starts again. */
  outlastLease(stage, seconds) {
    const end = Date.now() + seconds * 1000
    return stage.until('the lease has passed', () => Date.now() > end)
  }
}

/** `kind` is a verb or one of the kinds in faults.mjs. */
const PROXY = {
  /** The next requests get these responses, one each, and are not forwarded. */
  refuse: (stage, kind, responses) => stage.faults.add('refuse', kind, responses),
  /** Every request gets this response until `recover`. */
  refuseAll: (stage, kind, response) => stage.faults.add('refuse', kind, [response], { lasts: true }),
  /** Like `refuseAll`, for a request that the worker need not send. */
  lack: (stage, kind, response) => stage.faults.add('refuse', kind, [response], { lasts: true, isOptional: true }),
  loseResponses: (stage, kind, count = 1) => stage.faults.add('drop', kind, Array(count).fill(true)),
  /** Responses wait in the proxy until `recover`. */
  holdResponses(stage, kind) {
    let onEnd
    const ended = new Promise((resolve) => (onEnd = resolve))
    stage.faults.add('delay', kind, [ended], { lasts: true, onEnd })
  },
  quickenHeartbeats(stage) {
    stage.proxy.rewrite = quickenHeartbeats
  },
  /** Shows the worker an hour's timeout as 2 s. The lease stays long, so only the worker can end the attempt. */
  quickenTimeouts(stage) {
    stage.proxy.rewrite = (body) => body.replaceAll('"expire_in":"3600s"', '"expire_in":"2s"')
  },
  untilFaults: (stage) => stage.until('every fault has occurred', () => stage.faults.haveOccurred),
  /** Counts from the start of the scenario, refused requests included. */
  untilRequests: (stage, kind, count = 1) =>
    stage.until('they arrive', () => stage.proxy.requests.filter((request) => matches(kind, request)).length >= count),
  /** Ends the faults once they have all occurred. */
  async recover(stage) {
    await PROXY.untilFaults(stage)
    stage.faults.clear()
  }
}

export const ACTIONS = { ...JOBS, ...HANDLERS, ...WORKER, ...SERVER, ...PROXY }
