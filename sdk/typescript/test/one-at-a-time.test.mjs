// Checks every cell of the table in docs/guides/limit-concurrency.md: what a second job does while the first waits.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { Millpond, RetryAfterError, SnoozeError, TerminalError } from 'millpond'

import { collect } from './support/client.mjs'
import { repository, startServer } from './support/server.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const HOUR_MS = 3_600_000
const group = { id: 'acme' }

/** By the first column of the table: the options of the task, its limit, its worker and its sends. */
const ROWS = {
  'A task, in each process': { task: { concurrency: 1 }, isLocal: true },
  'All tasks, in each process': { work: { concurrency: 1 }, isLocal: true },
  'A task': { task: { concurrencyMax: 1 } },
  'Several tasks': { limit: { concurrency: 1 } },
  'Each group of a task': { task: { groupLimit: { default: 1 } }, send: { group } },
  'Each group of several tasks': { limit: { groupConcurrency: 1 }, send: { group } },
  'Each key of a task': { task: { policy: 'singleton' }, send: { singletonKey: 'key' } },
  'Each key of a task, in order': { task: { policy: 'key_strict_fifo' }, send: { singletonKey: 'key' } },
  'Each key of a task, without a backlog': { send: { dedupKey: 'key' } },
  'A schedule': { task: { schedule: { intervalMs: 1000, overlap: 'skip' } } }
}

function raise(error) {
  throw error
}

const isSuspended = (job) => job.waitingFor !== undefined
const isDeferred = (job) => job.state !== 'active' && job.startAt > Date.now() + HOUR_MS / 2

/** How the first job comes to wait, and the column that describes it. */
const WAITS = {
  sleep: ['Suspended', (job) => job.sleepFor('nap', HOUR_MS), isSuspended],
  signal: ['Suspended', (job) => job.receiveSignal('go'), isSuspended],
  call: ['Suspended', (job) => job.call('child', child.prepare()), isSuspended],
  "step's retry": [
    'Suspended',
    (job) => job.step('flaky', () => raise(new Error('down')), { retries: 1, retryDelayMs: HOUR_MS }),
    isSuspended
  ],
  retry: ['Retry', () => raise(new RetryAfterError('down', { delayMs: HOUR_MS })), isDeferred],
  snooze: ['Retry', () => raise(new SnoozeError({ delayMs: HOUR_MS })), isDeferred],
  failure: ['Failed', () => raise(new TerminalError('broken')), (job) => job.state === 'failed']
}

const page = readFileSync(join(repository, 'docs/guides/limit-concurrency.md'), 'utf8')
const [columns, , ...rows] = page.match(/^\|.*/gm).map((line) => line.slice(2, -2).split(' | '))
const table = new Map(rows.map((cells) => [cells[0], cells]))

// The tests share a client, because each one starts a heartbeat thread.
let server, app, child
let tests = 0
before(async () => {
  server = await startServer()
  app = new Millpond({ url: server.url })
  child = app.task('child')
})
after(() => app.close({ timeoutMs: 0 }).finally(() => server.stop()))

/** Starts a worker, whose first job runs `handler`. Returns once that job has started. */
async function startFirst(t, row, handler, kind = 'task') {
  const name = `test-${++tests}`
  const options = { ...row.task, logFailures: false, ...(row.limit && { limit: app.limit(name, row.limit) }) }
  let firstId
  const task = app[kind](name, options, (_, job) => {
    firstId ??= job.id
    return job.id === firstId ? handler(job) : null
  })
  const other = row.limit || row.work ? app.task(`${name}-other`, options, () => null) : task
  // A limit's second task has no worker, so that only the test can lease its job.
  const workers = await app.work({ ...row.work, tasks: row.work ? [task, other] : [task], handleSignals: false })
  t.after(() => workers.stop({ timeoutMs: 0 }))
  if (!row.task?.schedule) await task.enqueue(null, row.send)
  await eventually('the first job starts', () => firstId)
  return { first: task.job(firstId), task, other }
}

/** Sends a second job, and returns the table's word for what it does. */
async function outcomeOfSecond(row, { first, task, other }) {
  // The server sends an occurrence with the key of the previous one.
  const options = row.task?.schedule ? { dedupKey: (await first.get()).dedupKey } : row.send
  const second = await other.enqueue(null, options)
  if (!second.created && second.id === first.id) return 'Is not sent'
  if (row.isLocal) return second.result().then(() => 'Starts')
  if (row.task?.schedule) {
    const hasRun = async () => (await collect(task.queue.findJobs({ states: ['completed'] }))).length > 1
    return eventually('later occurrences run', hasRun).then(() => 'Starts')
  }
  // Either this fetch or the worker leases a job that may start.
  await other.queue.fetch({ groupLimit: row.task?.groupLimit })
  return (await second.get()).state === 'created' ? 'Waits' : 'Starts'
}

function checkRow(name, row, cells) {
  describe(name, { concurrency: true }, () => {
    // The tests of workers cover the limits of a process.
    if (!row.isLocal) {
      test('running: does not start', { timeout: DEADLINE_MS }, async (t) => {
        const started = await startFirst(t, row, () => new Promise(() => {}))
        assert.notEqual(await outcomeOfSecond(row, started), 'Starts')
      })
    }
    for (const [wait, [column, handler, isWaiting]] of Object.entries(WAITS)) {
      const expected = cells[columns.indexOf(column)]
      test(`${wait}: ${expected.toLowerCase()}`, { timeout: DEADLINE_MS }, async (t) => {
        const started = await startFirst(t, row, handler, column === 'Suspended' ? 'workflow' : 'task')
        await eventually('the first job waits', async () => isWaiting(await started.first.get()))
        assert.equal(await outcomeOfSecond(row, started), expected)
      })
    }
  })
}

test('the table has the rows that are checked', () => assert.deepEqual([...table.keys()], Object.keys(ROWS)))
for (const [name, row] of Object.entries(ROWS)) checkRow(name, row, table.get(name))
checkRow('singleton without keys', { task: { policy: 'singleton' } }, table.get('A task'))
