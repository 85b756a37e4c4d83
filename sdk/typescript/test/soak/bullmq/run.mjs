// Runs each scenario on BullMQ and on its port by the guide. Both must run the same jobs in the same numbers. A control
// leaves one mapping out and must differ, which shows that the scenario depends on that mapping.

import assert from 'node:assert/strict'
import { fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, before, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { freePort } from '../../support/postgres.mjs'
import { startServer, temporaryDirectory } from '../../support/server.mjs'
import { DEADLINE_MS, eventually } from '../../support/wait.mjs'
import * as systems from './systems.mjs'

const timeout = 2 * DEADLINE_MS
const targets = {}
let server, redis
let queues = 0

async function startRedis() {
  const connection = { host: '127.0.0.1', port: await freePort() }
  const args = ['--bind', connection.host, '--port', connection.port, '--save', '']
  redis = spawn('redis-server', args, { cwd: temporaryDirectory(), stdio: ['ignore', 'pipe', 'inherit'] })
  process.prependOnceListener('exit', () => redis.kill())
  for await (const line of createInterface(redis.stdout)) if (line.includes('Ready to accept')) return { connection }
  throw new Error('redis-server exited before it listened')
}

before(async () => {
  server = await startServer()
  targets.millpond = { url: server.url }
  targets.bullmq = await startRedis()
})
after(() => {
  redis?.kill()
  return server.stop()
})

/** Runs a scenario on a new queue. It also gets the arguments of another client of that queue. */
async function run(system, scenario, options) {
  const args = [targets[system], `queue-${++queues}`, options]
  const queue = systems[system](...args)
  try {
    await queue.create?.()
    return await scenario(queue, options, [system, ...args])
  } finally {
    await queue.close()
  }
}

/** `control` is a change to the port's options, and the different result that it must have. */
function compare(name, scenario, options, expected, control) {
  test(name, { timeout }, async () => {
    const [bullmq, millpond, changed] = await Promise.all([
      run('bullmq', scenario, options),
      run('millpond', scenario, options),
      control && run('millpond', scenario, { ...options, changes: control.changes, controlResult: control.result })
    ])
    assert.deepEqual({ bullmq, millpond, changed }, { bullmq: expected, millpond: expected, changed: control?.result })
  })
}

const untilIdle = (queue) => eventually('every job has finished', queue.isIdle)

/** Adds two IDs six times, each time after the last jobs have finished. `bad` always fails. Returns the runs of each. */
async function repeatAfterFinish(queue) {
  const runs = { good: [], bad: [] }
  await queue.work(({ kind, round }) => {
    runs[kind].push(round)
    if (kind === 'bad') throw new Error('broken')
  })
  for (let round = 1; round <= 6; round++) {
    for (const kind of ['good', 'bad']) await queue.add('job', { kind, round }, `page/Ünï ${kind}`)
    await untilIdle(queue)
  }
  return runs
}

/** Repeats an ID while its job waits, and again while it runs. */
async function repeatBeforeFinish(queue) {
  const runs = []
  await queue.add('job', 'first', 'page-1')
  await queue.add('job', 'while it waits', 'page-1')
  const found = await queue.getData('job', 'page-1')
  await queue.work(async (data) => {
    if (runs.push(data) === 1) await queue.add('job', 'while it runs', 'page-1')
  })
  await untilIdle(queue)
  return { found, runs }
}

/** Works a backlog, and returns the most handlers that ran at once. */
async function workBacklog(queue, { names = ['job'], controlResult }) {
  const result = { peak: 0, runs: 0, activeEvents: 0 }
  for (let index = 0; index < 24; index++) await queue.add(names[index % names.length], index)
  let running = 0
  async function handler() {
    result.runs++
    result.peak = Math.max(result.peak, ++running)
    if (controlResult) await eventually('jobs run together', () => result.peak >= controlResult.peak)
    // This gives another job the chance to start. A correct result does not depend on its length.
    await sleep(20)
    running--
  }
  await queue.work(handler, () => result.activeEvents++)
  await untilIdle(queue)
  return result
}

/** Kills a worker during the first of three jobs, and lets another finish them. Locks and heartbeats take 30 s. */
async function killWorker(queue, _, args) {
  for (const data of ['a', 'b', 'c']) await queue.add('job', data)
  const worker = fork(join(import.meta.dirname, 'hanging-worker.mjs'), [JSON.stringify(args)])
  const [first] = await once(worker, 'message')
  worker.kill('SIGKILL')
  await once(worker, 'exit')
  const runs = [first]
  await queue.work((data) => void runs.push(data))
  await untilIdle(queue)
  return { runs: runs.sort(), failed: await queue.countFailed() }
}

describe('a repeated jobId', () => {
  const [first, all] = [[1], [1, 2, 3, 4, 5, 6]]
  const removed = { removeOnComplete: true, removeOnFail: true }
  const byKey = { changes: { byKey: true }, result: { good: all, bad: first } }
  const byId = { changes: { byKey: false }, result: { good: first, bad: all } }
  compare('without removal', repeatAfterFinish, {}, { good: first, bad: first }, byKey)
  compare('with removal', repeatAfterFinish, removed, { good: all, bad: all }, byId)
  compare('with removeOnComplete', repeatAfterFinish, { removeOnComplete: true }, { good: all, bad: first })
  compare('with removeOnFail', repeatAfterFinish, { removeOnFail: true }, { good: first, bad: all })
  compare('with three attempts', repeatAfterFinish, { attempts: 3 }, { good: first, bad: [1, 1, 1] })
  compare('of an unfinished job, without removal', repeatBeforeFinish, {}, { found: 'first', runs: ['first'] })
  compare('of an unfinished job, with removal', repeatBeforeFinish, removed, { found: 'first', runs: ['first'] })
})

describe('default concurrency', () => {
  const peak = (peak) => ({ peak, runs: 24, activeEvents: 24 })
  const withDefault = { changes: { concurrency: undefined }, result: peak(8) }
  const withoutLimit = { changes: { limit: undefined }, result: peak(3) }
  compare('of one job name', workBacklog, {}, peak(1), withDefault)
  compare('of three job names', workBacklog, { names: ['save', 'prune', 'index'] }, peak(1), withoutLimit)
})

describe('a killed worker', () => {
  const withoutRerun = { changes: { rerunLost: false }, result: { runs: ['a', 'b', 'c'], failed: 1 } }
  compare('with one attempt', killWorker, { attempts: 1 }, { runs: ['a', 'a', 'b', 'c'], failed: 0 }, withoutRerun)
})
