// Compares steps per second with DBOS on one PostgreSQL, and prints a Markdown table. Each of 64 callers starts a job
// of STEPS steps and waits for its result. DBOS runs a workflow in its caller, without a queue, so only Millpond's rate
// includes delivery. Each ratio is that of two adjacent runs, whose order alternates between rounds.
//
// A second table, which ONLY=resume prints alone, has the time from a signal to the result of a job that was suspended
// after N steps, on PostgreSQL. That run loads and replays all of them.
//
// With ONLY=workflows, compares a workflow with a task that has the same steps, on SQLite.
//
// With ONLY=memory, prints the server's peak memory on SQLite while MESSAGES jobs go to sleep.
//
// With ONLY=check, prints the time that `checkWaitingJobs` takes for 200 of MESSAGES waiting jobs on SQLite: with the
// same code, and with a renamed step, which adds the 10 s grace of a departure.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { setTimeout } from 'node:timers/promises'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { configureDbos } from './dbos.mjs'
import { peakMegabytes, rounds, spread } from './measure.mjs'

const CALLERS = 64
const STEPS = Number(process.env.STEPS ?? 10)
const SECONDS_EACH = Number(process.env.SECONDS_EACH ?? 3)
const MESSAGES = Number(process.env.MESSAGES ?? 1_000_000)
/** The wait is the last of the 1,000 steps that a job can have. */
const RESUMED_STEPS = [0, 250, 500, 999]
const CHECKED_JOBS = 200
const JOBS_PER_REQUEST = 1000
const STEPS_PER_REQUEST = 100
const text = 'x'.repeat(256 - '{"text":""}'.length)

const inParallel = (length, run) => Promise.all(Array.from({ length }, (_, index) => run(index)))

async function runSteps(step, count = STEPS) {
  let length = 0
  for (let number = 0; number < count; number++) length += (await step(`step-${number}`, async () => ({ text }))).text.length
  return length
}

async function millpond({ databaseUrl }) {
  const server = await startServer({ databaseUrl })
  const app = new Millpond({ url: server.url })
  const task = app.task('steps', { concurrency: CALLERS }, (_, job) => runSteps((name, run) => job.step(name, run)))
  await app.work()
  return { runJob: async () => (await task.enqueue()).result(), stop: () => app.close().then(() => server.stop()) }
}

async function dbos(settings) {
  const DBOS = configureDbos(settings)
  const runJob = DBOS.registerWorkflow(() => runSteps((name, run) => DBOS.runStep(run, { name })), { name: 'steps' })
  await DBOS.launch()
  return { runJob, stop: () => DBOS.shutdown() }
}

async function stepsPerSecond(runJob, seconds) {
  const start = performance.now()
  let jobs = 0
  await inParallel(CALLERS, async () => {
    for (; performance.now() - start < seconds * 1000; jobs++) assert.equal(await runJob(), STEPS * text.length)
  })
  return (jobs * STEPS * 1000) / (performance.now() - start)
}

async function compare() {
  const postgres = await startPostgres({ fsync: 'on' })
  // Each run has a new thread, because one library's AsyncLocalStorage would slow down the other's promises.
  async function rate(subject) {
    const workerData = { ...subject, databaseUrl: await postgres.createDatabase() }
    const thread = new Worker(import.meta.filename, { workerData })
    const [[result]] = await Promise.all([once(thread, 'message'), once(thread, 'exit')])
    return result
  }
  const subjects = [{ system: 'dbos' }, { system: 'millpond' }, { system: 'dbos', poolSize: CALLERS }]
  async function round(number) {
    const rates = []
    for (const index of number % 2 ? [2, 1, 0] : [0, 1, 2]) rates[index] = await rate(subjects[index])
    return rates
  }
  try {
    const [results] = await rounds([round])
    console.log("| DBOS's connections | DBOS, steps/s | Millpond, steps/s | Ratio |\n| --- | ---: | ---: | ---: |")
    for (const [label, peer] of [['10, its default', 0], [CALLERS, 2]]) {
      const columns = [(rates) => rates[peer], (rates) => rates[1], (rates) => rates[1] / rates[peer]]
      console.log(`| ${label} | ${columns.map((column) => spread(results.map(column))).join(' | ')} |`)
    }
  } finally {
    await postgres.stop()
  }
}

async function workflows() {
  const server = await startServer()
  const app = new Millpond({ url: server.url })
  const declare = (kind) => app[kind](kind, { concurrency: CALLERS }, (_, job) => runSteps(job.step))
  const subjects = [declare('task'), declare('workflow')]
  const rate = (index) => stepsPerSecond(async () => (await subjects[index].enqueue()).result(), SECONDS_EACH)
  async function round(number) {
    const rates = []
    for (const index of number % 2 ? [1, 0] : [0, 1]) rates[index] = await rate(index)
    return [...rates, rates[1] / rates[0]]
  }
  try {
    await app.work()
    // Warms up the JIT compiler.
    await round(0)
    const [results] = await rounds([round])
    console.log('| Task, steps/s | Workflow, steps/s | Ratio |\n| ---: | ---: | ---: |')
    console.log(`| ${[0, 1, 2].map((index) => spread(results.map((each) => each[index]))).join(' | ')} |`)
  } finally {
    await app.close()
    await server.stop()
  }
}

async function resumeMs(task, count) {
  const job = await task.enqueue(count)
  for (let stored = await job.get(); !stored.waitingFor; stored = await job.get()) {
    assert.notEqual(stored.state, 'failed')
    await setTimeout(50)
  }
  const start = performance.now()
  const [length] = await Promise.all([job.result(), job.sendSignal('resume')])
  assert.equal(length, count * text.length)
  return performance.now() - start
}

async function resume() {
  const postgres = await startPostgres({ fsync: 'on' })
  const server = await startServer({ databaseUrl: await postgres.createDatabase() })
  const app = new Millpond({ url: server.url })
  const task = app.task('resume', async (count, job) => {
    const length = await runSteps(job.step, count)
    await job.receiveSignal('resume')
    return length
  })
  try {
    await app.work()
    // Warms up the JIT compiler.
    await resumeMs(task, RESUMED_STEPS.at(-1))
    const results = await rounds(RESUMED_STEPS.map((count) => () => resumeMs(task, count)))
    console.log('\n| Stored steps | Signal to result, ms |\n| ---: | ---: |')
    for (const [index, count] of RESUMED_STEPS.entries()) console.log(`| ${count} | ${spread(results[index])} |`)
  } finally {
    await app.close()
    await server.stop()
    await postgres.stop()
  }
}

/** Returns a function that requests a path below the job queues. */
function callerOf(server) {
  return async (path, body) => {
    const request = body && { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const response = await fetch(`${server.url}/v1/jobQueues${path}`, request)
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`)
    return response.json()
  }
}

/** Sends `count` jobs, and suspends as many for a day with the requests of a worker. `earlier` steps precede the sleep. */
async function putToSleep(call, count, { workflow, earlier = [] } = {}) {
  await call('/sleepers:send', { jobs: Array(count).fill({ data: { text } }) })
  for (let left = count; left > 0; ) {
    const { jobs } = await call('/sleepers:fetch', { max_jobs: left, wait: '20s' })
    left -= jobs.length
    await inParallel(Math.ceil(jobs.length / STEPS_PER_REQUEST), async () => {
      const leases = jobs.splice(0, STEPS_PER_REQUEST).map(({ id, lease_generation }) => ({ id, lease_generation }))
      const store = (step) => call('/sleepers:step', { steps: leases.map((lease) => ({ ...lease, workflow, ...step })) })
      for (const [index, name] of earlier.entries()) await store({ kind: 'run', name, order: index + 1 })
      const { results } = await store({ kind: 'sleep', name: 'pause', duration: '86400s', order: 0 })
      await call('/sleepers:release', { jobs: leases.map((lease, at) => ({ ...lease, wait_for: [results[at].step.number] })) })
    })
  }
}

async function memory() {
  const server = await startServer()
  const call = callerOf(server)
  try {
    await call('?queue_id=sleepers', {})
    console.log('| Sleeping jobs | Peak memory, MB | Seconds |\n| ---: | ---: | ---: |')
    const start = performance.now()
    for (let sent = 0, quarter = 1; quarter <= 4; quarter++) {
      const goal = Math.ceil((MESSAGES * quarter) / 4)
      await inParallel(4, async () => {
        while (sent < goal) {
          const count = Math.min(JOBS_PER_REQUEST, goal - sent)
          sent += count
          await putToSleep(call, count)
        }
      })
      assert.equal((await call('/sleepers')).status.deferred_count, goal)
      console.log(`| ${goal} | ${peakMegabytes(server.pid())} | ${Math.round((performance.now() - start) / 1000)} |`)
    }
  } finally {
    await server.stop()
  }
}

/** Returns the seconds that a check takes with a release whose first step has this name, and its report. */
async function checkRelease(server, firstStep) {
  const app = new Millpond({ url: server.url })
  app.workflow('sleepers', async (_, job) => {
    await job.step(firstStep, () => {})
    await job.sleepFor('pause', 86_400_000)
  })
  const start = performance.now()
  const report = await app.checkWaitingJobs({ sample: CHECKED_JOBS }).finally(() => app.close())
  return { seconds: (performance.now() - start) / 1000, ...report }
}

async function check() {
  const server = await startServer()
  const call = callerOf(server)
  try {
    await call('?queue_id=sleepers', {})
    let sent = 0
    await inParallel(4, async () => {
      while (sent < MESSAGES) {
        const count = Math.min(JOBS_PER_REQUEST, MESSAGES - sent)
        sent += count
        await putToSleep(call, count, { workflow: { name: 'sleepers', version: 1 }, earlier: ['charge'] })
      }
    })
    let sampling
    const measure = (firstStep) => async () => {
      const report = await checkRelease(server, firstStep)
      const sampled = Math.min(CHECKED_JOBS, MESSAGES)
      assert.deepEqual([report.checked, report.waiting], [sampled, MESSAGES])
      assert.deepEqual(report.problems.map(({ kind, count }) => [kind, count]), firstStep === 'charge' ? [] : [['departure', sampled]])
      sampling = report.sampling
      return report.seconds
    }
    const [same, renamed] = await rounds([measure('charge'), measure('renamed')])
    console.log('| Waiting jobs | Same code, s | Renamed step, s |\n| ---: | ---: | ---: |')
    console.log(`| ${MESSAGES} | ${spread(same)} | ${spread(renamed)} |\n\n${sampling}`)
  } finally {
    await server.stop()
  }
}

if (isMainThread) {
  const { ONLY } = process.env
  const alone = { check, memory, resume, workflows }
  assert.ok(!ONLY || Object.hasOwn(alone, ONLY), `ONLY must be check, memory, resume or workflows, not ${ONLY}`)
  if (!ONLY) await compare()
  await alone[ONLY || 'resume']()
} else {
  const { runJob, stop } = await { millpond, dbos }[workerData.system](workerData)
  // Warms up the JIT compiler and the connections.
  await stepsPerSecond(runJob, SECONDS_EACH / 2)
  parentPort.postMessage(await stepsPerSecond(runJob, SECONDS_EACH))
  await stop()
}
