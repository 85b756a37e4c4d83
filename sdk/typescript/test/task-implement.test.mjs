// `task.implement`, and tasks that are declared twice.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Millpond } from 'millpond'
import { z } from 'zod'

import { collect, useClient } from './support/client.mjs'

const fixture = useClient()

/** Returns a client, and a function that takes the warnings so far. */
function newApp(t) {
  const app = new Millpond({ url: fixture.server.url })
  t.after(() => app.close({ timeoutMs: 0 }))
  const { mock } = t.mock.method(process, 'emitWarning', () => {})
  const warnings = () => {
    const text = mock.calls.map((call) => call.arguments[0]).join('\n')
    mock.resetCalls()
    return text
  }
  return { app, warnings }
}

test('an implemented task keeps its declared options, and adds those of its worker', async (t) => {
  const { app, warnings } = newApp(t)
  const erase = app.task('erase', { retryLimit: 9, schema: z.coerce.number() })
  const schedule = { expression: '0 0 29 2 *', input: 1 }
  erase.implement({ concurrency: 2, schedule }, (id, job) => [id, job.retryLimit])
  await app.work()
  assert.deepEqual(await (await erase.enqueue('7')).result(), [7, 9])
  const [worker] = await collect(app.workers('erase'))
  assert.equal(worker.queues[0].slots, 2)
  assert.equal((await collect(app.schedules('erase'))).length, 1)
  assert.equal(warnings(), '')
})

test('an implemented workflow is still a workflow', async (t) => {
  const { app } = newApp(t)
  const order = app.workflow('order', { version: 3 })
  assert.throws(() => order.implement({ errors: [Error] }, () => {}), { field: 'errors' })
  order.implement(async (_, job) => [job.version, (await job.step('at', () => new Date(5))).getTime()])
  await app.work()
  assert.deepEqual(await (await order.enqueue()).result(), [3, 5])
})

test('implement refuses what it cannot apply, and then changes nothing', async (t) => {
  const { app } = newApp(t)
  const task = app.task('refusing', { concurrency: 2 })
  for (const [field, ...args] of [
    ['retryLimit', { retryLimit: 1 }, () => {}],
    ['concurrency', { concurrency: 3 }, () => {}],
    ['timeoutMs', { timeoutMs: 0 }, () => {}],
    ['handler', {}],
    ['options', () => {}, {}]
  ])
    assert.throws(() => task.implement(...args), { field })
  app.task('other', () => {})
  await app.work()
  assert.throws(() => task.implement(() => {}), { code: 'invalid_state', message: /after work\(\)/ })
  await assert.rejects(task.run(), /has no handler/)
})

test('every replaced handler is reported, even if its source is the same', async (t) => {
  const { app, warnings } = newApp(t)
  const returning = (value) => () => value
  const task = app.task('twice', returning(1))
  await nextTurn()
  for (const [value, replace] of [
    [2, (handler) => app.task('twice', handler)],
    [3, (handler) => task.implement(handler)],
    [4, (handler) => task.implement(handler)]
  ]) {
    replace(returning(value))
    assert.match(warnings(), /^task twice was declared again, and its new handler/)
    assert.equal(await task.run(), value)
  }
})

test('a second declaration names the options that are discarded', async (t) => {
  const { app, warnings } = newApp(t)
  const task = app.task('shared', { retryLimit: 9, priority: 1 })
  for (const [args, expected] of [
    [[{ retryLimit: 9, priority: 1 }], /^$/],
    [[{ priority: 1 }, (_, job) => job.retryLimit], /discards retryLimit of the earlier declaration/],
    [[{ retryLimit: 5 }], /discards retryLimit of the later declaration/],
    [[], /^$/]
  ]) {
    await nextTurn()
    app.task('shared', ...args)
    assert.match(warnings(), expected)
  }
  assert.equal(await task.run(), 3)
})

test('a reload of the declaring module and of the implementing one reaches a running worker', async (t) => {
  const { app } = newApp(t)
  app.task('reloading', { retryLimit: 1 }).implement((_, job) => `old ${job.retryLimit}`)
  await app.work()
  const task = app.task('reloading', { retryLimit: 2 })
  assert.equal(await (await task.enqueue()).result(), 'old 2')
  task.implement((_, job) => `new ${job.retryLimit}`)
  assert.equal(await (await task.enqueue()).result(), 'new 2')
})
