// `deleteFailedAfterMs`, and the search by `dedupKey`.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { useApps, work } from './support/apps.mjs'
import { collect } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const { fixture, newApp, newName, proxiedApp } = useApps()
const DAY_MS = 86_400_000

test('a task deletes its completed jobs, and keeps the failed and cancelled ones for a search', async (t) => {
  const app = newApp(t)
  const options = { deleteAfterMs: 1, deleteFailedAfterMs: DAY_MS, retryLimit: 0, logFailures: false }
  const task = app.task(newName(), options, (passes) => assert.ok(passes))
  const cancelled = await task.enqueue(true, { dedupKey: 'order' })
  await cancelled.cancel()
  const failed = await task.enqueue(false, { dedupKey: 'order' })
  await task.enqueue(false, { dedupKey: 'other' })
  const completed = await task.enqueue(true)
  await work(app, { drain: true })
  await eventually('the completed job is deleted', async () => {
    await app.supervise()
    return !(await task.queue.getJob(completed.id))
  })
  const found = await collect(task.queue.findJobs({ dedupKey: 'order' }))
  assert.deepEqual(
    found.map(({ id, deleteFailedAfterMs }) => [id, deleteFailedAfterMs]),
    [cancelled, failed].map(({ id }) => [id, DAY_MS])
  )
  assert.equal(await app.task(newName(), options, (_, job) => job.deleteFailedAfterMs).run(), DAY_MS)
})

test('a queue, a send and an update set and remove it', async () => {
  const queue = await fixture.newQueue({ deleteFailedAfterMs: DAY_MS })
  const stored = async (options) => (await queue.getJob((await queue.send(1, options)).id)).deleteFailedAfterMs
  assert.equal(await stored(), DAY_MS)
  assert.equal(await stored({ deleteFailedAfterMs: 0 }), 0)
  assert.equal(await stored({ deleteFailedAfterMs: null }), undefined)
  assert.equal((await queue.update({ deleteFailedAfterMs: null })).spec.deleteFailedAfterMs, undefined)
  await assert.rejects(stored({ deleteFailedAfterMs: -1 }), { field: 'deleteFailedAfterMs' })
})

test('an older server refuses it by name, and only if it is given', async (t) => {
  const { app } = await proxiedApp(t, { lacks: 'delete_failed_after' })
  await app.task(newName()).enqueue()
  await assert.rejects(app.task(newName(), { deleteFailedAfterMs: 0 }).enqueue(), {
    field: 'deleteFailedAfterMs',
    message: /does not support deleteFailedAfterMs; upgrade it$/
  })
})

test('a send, an update and a search say that an older server needs an upgrade, unless the option is misplaced', async (t) => {
  const { app, proxy } = await proxiedApp(t)
  const queue = app.jobQueue((await fixture.newQueue()).name)
  // An unknown option gets the real list of fields, and the response then names the newer one instead.
  for (const [field, key, call] of [
    ['deleteFailedAfterMs', 'delete_failed_after', (options) => queue.send(1, options)],
    ['deleteFailedAfterMs', 'delete_failed_after', (options) => queue.update(options)],
    ['dedupKey', 'dedup_key', (options) => collect(queue.findJobs(options))]
  ]) {
    proxy.rewrite = (text) => text.replace(`, ${key}`, '').replaceAll('newer', key)
    const message = `this Millpond server does not support ${field}; upgrade it`
    await assert.rejects(call({ newer: 1 }), { code: 'unknown_field', field, message })
  }
  proxy.rewrite = undefined
  await assert.rejects(queue.update({ dedupKey: 'key' }), { message: /^dedupKey is not a field/ })
  await assert.rejects(collect(queue.findJobs({ deleteFailedAfterMs: 1 })), { message: /is not a field/ })
})
