// Jobs whose journals the SDK of 0.4.0 wrote resume with this one, and repeat no step.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import * as sdk from 'millpond'

import { declareTasks } from '../../../testing/compat/fixtures/record/typescript-steps.mjs'
import { repository, startServer } from './support/server.mjs'

const EXPORT = join(repository, 'testing/compat/fixtures/9cddc695/typescript-steps-export.jsonl')
const WAIT = { timeoutMs: 60_000 }
const FIRST = { run: 'old', at: '1970-01-01T00:00:00.000Z' }
const BEFORE = [FIRST, 'undefined', 'old 1', 'old 2', ['old slow', 'old fast'], 'timed out', 'taken']

async function serve(t) {
  assert.ok(!readFileSync(EXPORT, 'utf8').match(/https?:\/\//), 'the server would deliver to an address in the export')
  const server = await startServer({ from: EXPORT })
  const app = new sdk.Millpond({ url: server.url })
  t.after(async () => {
    await app.close()
    await server.stop()
  })
  return { app, server }
}

async function endSleep(server, { id }) {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"name": "pause"}' }
  const response = await fetch(`${server.url}/v1/jobQueues/order/jobs/${id}:wake`, request)
  assert.equal(response.status, 200, await response.text())
}

test('jobs that 0.4.0 suspended resume and finish', async (t) => {
  const { app, server } = await serve(t)
  const { order, page } = declareTasks(sdk, app, 'new')
  const stored = {}
  for await (const job of order.queue.findJobs()) stored[job.singletonKey] = job
  const { value: member } = await page.queue.findJobs().next()
  const handle = (stop) => order.job(stored[stop].id)
  for (const job of [stored.sleeping, stored.waiting, stored.parallel, member]) assert.ok(job.waitingFor)

  await app.work()
  for (const stop of ['timed-out', 'failed']) {
    assert.equal(stored[stop].state, 'failed')
    await handle(stop).retry()
  }
  for (const stop of ['waiting', 'timed-out', 'parallel']) await handle(stop).sendSignal('approval', 'yes')
  for (const stop of ['sleeping', 'parallel']) await endSleep(server, stored[stop])
  await page.job(member.id).sendSignal('approval')

  // The step that failed threw its idempotency key, and now returns it.
  const failed = stored.failed.output.message
  const outcomes = { sleeping: null, waiting: 'yes', parallel: [null, 'yes'], 'timed-out': 'yes', failed }
  for (const [stop, outcome] of Object.entries(outcomes)) {
    assert.deepEqual(await handle(stop).result(WAIT), { before: BEFORE, outcome, after: ['pending', 'new 3'] })
  }
  assert.equal(await app.jobBatch(member.batchId).result(WAIT), 3, 'the member adds its two jobs once')
})
