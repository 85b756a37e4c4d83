// A task's default delay.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond as EdgeMillpond } from 'millpond/edge'

import { useApps, work } from './support/apps.mjs'
import { collect } from './support/client.mjs'

const { fixture, newApp, newName } = useApps()
const HOUR_MS = 3_600_000

/** Returns the delay of each job in hours, by its input. */
async function delaysOf(queue) {
  const jobs = await collect(queue.findJobs())
  return Object.fromEntries(jobs.map((job) => [job.data, Math.round(Math.abs(job.startAt - job.createTime) / HOUR_MS)]))
}

test("a task's own sends have its delay, unless they say when they start", async (t) => {
  const app = newApp(t)
  const task = app.task(newName(), { delayMs: HOUR_MS })
  await task.enqueue('enqueue')
  await app.enqueueAll([task.prepare('all')])
  await app.sendBatch([task.prepare('member')], { final: task.prepare('final') })
  const flow = app.flow()
  flow.add('only', task.prepare('flow'))
  await flow.enqueue()
  await new EdgeMillpond({ url: fixture.server.url }).task(task.name, { delayMs: HOUR_MS }).enqueue('edge')
  await task.enqueue('throttled', { throttleMs: 1000, debounce: true })
  await task.enqueue('now', { delayMs: 0 })
  await task.enqueue('startAt', { startAt: new Date(Date.now() + 2 * HOUR_MS) })
  await task.enqueue('debounced', { singletonKey: 'key', debounceDelayMs: 3 * HOUR_MS })
  await task.queue.send('queue')
  const failing = app.task(newName(), { retryLimit: 0, logFailures: false, onFailure: task }, () => assert.fail())
  await failing.enqueue('onFailure')
  await app.workflow(newName(), (_, job) => job.call('child', task.prepare('call'))).enqueue()
  await work(app, { drain: true })
  assert.deepEqual(await delaysOf(task.queue), {
    ...{ enqueue: 1, all: 1, member: 1, final: 1, flow: 1, edge: 1, throttled: 1, call: 1 },
    ...{ now: 0, startAt: 2, debounced: 3, queue: 0, onFailure: 0 }
  })
})

test('a bad delay fails the declaration', (t) => {
  const app = newApp(t)
  for (const delayMs of [-1, '5s', null, Infinity])
    assert.throws(() => app.task(newName(), { delayMs }), { field: 'delayMs', message: /from 0 to 3155760000000$/ })
  assert.throws(() => app.task(newName()).implement({ delayMs: 1 }, () => {}), { code: 'unknown_field' })
})
