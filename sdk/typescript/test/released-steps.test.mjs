// Jobs whose journals a released SDK wrote resume with this one, and repeat no step.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import * as sdk from 'millpond'

import * as calls from '../../../testing/compat/fixtures/record/typescript-calls.mjs'
import { declareTasks } from '../../../testing/compat/fixtures/record/typescript-steps.mjs'
import { startPostgres } from './support/postgres.mjs'
import { repository, startServer } from './support/server.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const WAIT = { timeoutMs: DEADLINE_MS }
const FIRST = { run: 'old', at: '1970-01-01T00:00:00.000Z' }
const BEFORE = [FIRST, 'undefined', 'old 1', 'old 2', ['old slow', 'old fast'], 'timed out', 'taken']

async function serve(t, fixture, { onPostgres = false, codec } = {}) {
  const from = join(repository, 'testing/compat/fixtures', fixture)
  assert.ok(!readFileSync(from, 'utf8').match(/https?:\/\//), 'the server would deliver to an address in the export')
  const postgres = onPostgres ? await startPostgres() : undefined
  const server = await startServer({ from, databaseUrl: postgres?.url })
  const app = new sdk.Millpond({ url: server.url, codec })
  t.after(async () => {
    await app.close()
    await server.stop()
    await postgres?.stop()
  })
  return { app, server }
}

async function wake(server, { id }, name) {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ name }) }
  const response = await fetch(`${server.url}/v1/jobQueues/order/jobs/${id}:wake`, request)
  assert.equal(response.status, 200, await response.text())
}

for (const commit of ['9cddc695', '02ef5819']) {
  test(`jobs that ${commit} suspended resume and finish`, (t) => resumeSteps(t, commit))
}

async function resumeSteps(t, commit) {
  const { app, server } = await serve(t, `${commit}/typescript-steps-export.jsonl`)
  const { order, page } = declareTasks(sdk, app, 'new')
  const stored = {}
  for await (const job of order.queue.findJobs()) stored[job.singletonKey] = job
  const { value: member } = await page.queue.findJobs().next()
  const handle = (stop) => order.job(stored[stop].id)
  for (const job of [stored.sleeping, stored.waiting, member]) assert.ok(job.waitingFor)
  // Since 0.5.0, a job with parallel branches is ready again after a minute, but its sleep is still pending.
  assert.equal((await handle('parallel').steps()).find(({ name }) => name === 'pause').state, 'pending')

  for (const stop of ['timed-out', 'failed']) {
    assert.equal(stored[stop].state, 'failed')
    await handle(stop).retry()
  }
  for (const stop of ['waiting', 'timed-out', 'parallel']) await handle(stop).sendSignal('approval', 'yes')
  for (const stop of ['sleeping', 'parallel']) await wake(server, stored[stop], 'pause')
  await page.job(member.id).sendSignal('approval')
  await app.work()

  // The step that failed threw its idempotency key, and now returns it.
  const failed = stored.failed.output.message
  const outcomes = { sleeping: null, waiting: 'yes', parallel: [null, 'yes'], 'timed-out': 'yes', failed }
  for (const [stop, outcome] of Object.entries(outcomes)) {
    assert.deepEqual(await handle(stop).result(WAIT), { before: BEFORE, outcome, after: ['pending', 'new 3'] })
  }
  assert.equal(await app.jobBatch(member.batchId).result(WAIT), 3, 'the member adds its two jobs once')
}

test('calls and failed steps of 02ef5819 resume on SQLite', (t) => resumeCalls(t, 'plain'))

test('encoded calls and failed steps of 02ef5819 resume on PostgreSQL', (t) =>
  resumeCalls(t, 'encoded', { onPostgres: true, codec: calls.codec }))

async function chunksOf(handle) {
  const chunks = []
  for await (const event of handle.events()) {
    if (event.type === 'chunk') chunks.push(event.data)
  }
  return chunks
}

async function resumeCalls(t, form, options) {
  const { app, server } = await serve(t, `02ef5819/typescript-calls-${form}-export.jsonl`, options)
  const { order, part, undo } = calls.declareTasks(sdk, app, 'new')
  const jobs = Object.fromEntries((await calls.find(order)).map((job) => [job.singletonKey, order.job(job.id)]))
  const children = await calls.find(part)
  const { error } = (await jobs.retrying.steps()).find(({ name }) => name === 'charge')

  await app.work()
  await part.job(children.find((child) => child.waitingFor).id).sendSignal('approval')
  await jobs['call-failed'].retry()
  await wake(server, jobs.retrying, 'charge')
  await jobs.racing.sendSignal('approval', 'yes')
  await jobs.cancelled.cancel()

  const before = ['RangeError: declined', 'RangeError: lost', 'old quick', 'failed', { key: 'noted', value: 'taken' }]
  const outcomes = {
    calling: ['old quick', 'new slow'],
    'call-failed': ['old quick', 'new broken'],
    // The step threw its idempotency key, and now returns it.
    retrying: error.message,
    racing: { key: 'approved', value: 'yes' }
  }
  for (const [stop, outcome] of Object.entries(outcomes)) {
    assert.deepEqual(await jobs[stop].result(WAIT), { before, outcome })
    assert.deepEqual(await chunksOf(jobs[stop]), ['old opening', 'new ending'])
  }
  assert.equal((await calls.find(part)).length, children.length, 'no child is sent twice')

  await eventually('both failures have a clean-up', async () => (await calls.find(undo)).length === 2)
  const cleanUps = await Promise.all((await calls.find(undo)).map(({ id }) => undo.job(id).result(WAIT)))
  assert.deepEqual(cleanUps.sort(), ['new call-failed: failed', 'new cancelled: cancelled'])
}
