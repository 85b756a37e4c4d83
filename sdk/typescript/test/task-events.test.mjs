// The event `started`, and the listeners of one task.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { useApps, work } from './support/apps.mjs'
import { eventually } from './support/wait.mjs'

const { fixture, newApp, newName, proxiedApp } = useApps()
const AT_ONCE = { retryDelayMs: 0, retryBackoff: false, logFailures: false }

/** Returns the list to which the events of a client or a task are added. */
function record(source) {
  const seen = []
  for (const name of ['started', 'retried', 'failed', 'completed'])
    source.on(name, ({ job }) => seen.push(`${name} ${job.retryCount}${job.resumed ? ' resumed' : ''}`))
  return seen
}

test("each run starts with an event, and a task's listeners get only its own", async (t) => {
  const app = newApp(t)
  const child = app.task(newName(), AT_ONCE, (_, job) => assert.ok(job.retryCount))
  const parent = app.workflow(newName(), (_, job) => job.call('child', child.prepare()))
  const [ofChild, ofParent, ofApp] = [child, parent, app].map(record)
  const errors = []
  const removed = () => errors.push('removed')
  child.on('started', removed).off('started', removed)
  parent.on('started', () => assert.fail('listener'))
  const job = await parent.enqueue()
  await work(app, { concurrency: 1, drain: true, onError: ({ message }) => errors.push(message) })
  await job.result({ timeoutMs: 0 })
  assert.deepEqual(ofChild, ['started 0', 'retried 0', 'started 1', 'completed 1'])
  assert.deepEqual(ofParent, ['started 0', 'started 0 resumed', 'completed 0 resumed'])
  assert.deepEqual(ofApp.toSorted(), [...ofChild, ...ofParent].sort())
  assert.deepEqual(errors, ['listener', 'listener'])
  assert.throws(() => child.on('active', removed), { field: 'event', message: /started, completed, retried or failed/ })
  assert.throws(() => child.on('started'), { field: 'listener' })
})

test('events keep their order when a retry overtakes the response to its failure', async (t) => {
  const retrying = Promise.withResolvers()
  const { app } = await proxiedApp(t, { delay: ({ verbs }) => verbs.includes('fail') && retrying.promise })
  const task = app.task(newName(), AT_ONCE, (_, job) => (job.retryCount ? retrying.resolve() : assert.fail()))
  const seen = record(task)
  await task.enqueue()
  await work(app)
  await eventually('all events have arrived', () => seen.length === 4)
  assert.deepEqual(seen, ['started 0', 'retried 0', 'started 1', 'completed 1'])
})

test('each job of a batch has the event, and the handler does not wait for its listeners', async (t) => {
  const app = newApp(t)
  const queue = app.jobQueue((await fixture.newQueue()).name)
  await queue.sendAll([{ data: 1 }, { data: 2 }])
  const [handled, seen] = [Promise.withResolvers(), []]
  app.on('started', ({ job }) => handled.promise.then(() => seen.push(job.data)))
  await queue.workBatches(() => handled.resolve(), { batchSize: 2, drain: true })
  assert.deepEqual(seen, [1, 2])
})
