// A retry or a redrive keeps the options that a send has given, and takes the others from the running release.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond as EdgeMillpond } from 'millpond/edge'

import { useApps, work } from './support/apps.mjs'
import { collect } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const { proxiedApp, newApp, newName } = useApps()
const OLD = { expireInMs: 60_000, retentionMs: 60_000, priority: 1 }
const NEW = { expireInMs: 120_000, retentionMs: 120_000, priority: 2 }
const GIVEN = { retentionMs: 60_000 }

/** Each sends one job of `task`. */
const SENDS = {
  enqueue: ({ task }) => task.enqueue(1, GIVEN),
  middleware: ({ app, task }) => {
    const send = ([{ options }], next) => {
      assert.deepEqual(options, OLD)
      options.retentionMs = 90_000
      return next()
    }
    app.use({ send })
    return task.enqueue(1)
  },
  enqueueAll: ({ app, task }) => app.enqueueAll([task.prepare(1, GIVEN)]),
  'a flow': ({ app, task }) => {
    const flow = app.flow()
    flow.add('only', task.prepare(1, GIVEN))
    return flow.enqueue()
  },
  "a batch's member": ({ app, task }) =>
    app.sendBatch([task.prepare(1, GIVEN)], { final: app.task(newName()).prepare() }),
  "a batch's final job": ({ app, task }) => app.sendBatch([], { final: task.prepare(1, GIVEN) }),
  'a call': async ({ app, task }) => {
    const caller = app.task(newName(), { logFailures: false }, (_, job) =>
      job.call('child', task.prepare(1, GIVEN), { detached: true })
    )
    await caller.enqueue()
    await work(app)
  },
  'the edge': ({ proxy, task }) => new EdgeMillpond({ url: proxy.url }).task(task.name, OLD).enqueue(1, GIVEN)
}

async function fetchSent(t, send, faults) {
  const { app, proxy } = await proxiedApp(t, faults)
  const task = app.task(newName(), OLD)
  await task.queue.create()
  await send({ app, proxy, task })
  return { task, job: await eventually('the job is sent', async () => (await task.queue.fetch())[0]) }
}

/** Declares a task's options, and works none of its jobs. */
async function deploy(t, name, options) {
  const app = newApp(t)
  app.task(name, { ...options, minPriority: 100 }, () => {})
  await (await work(app)).stop()
}

for (const [name, send] of Object.entries(SENDS)) {
  test(`a retry takes only the declared options from a deploy: ${name}`, async (t) => {
    const { task, job } = await fetchSent(t, send)
    await task.queue.fail(job, { terminal: true })
    await deploy(t, task.name, NEW)
    await task.queue.retryJobs(job.id)
    const [{ expireInMs, retentionMs, priority }] = await task.queue.fetch()
    assert.deepEqual({ expireInMs, retentionMs, priority }, { ...NEW, retentionMs: job.retentionMs })
  })

  test(`a server without declared_options gets the options: ${name}`, async (t) => {
    const { job } = await fetchSent(t, send, { lacks: 'declared_options' })
    assert.equal(job.expireInMs, OLD.expireInMs)
  })
}

for (const lacks of [undefined, 'declared_options']) {
  test(`a schedule's priority is declared${lacks ? ', unless the server lacks that field' : ''}`, async (t) => {
    const { app, proxy } = await proxiedApp(t, { lacks })
    const task = app.task(newName(), { priority: 3, schedule: '0 0 1 1 *' }, () => {})
    await work(app)
    const { job } = JSON.parse(proxy.requests.findLast(({ verbs }) => verbs.includes('schedule')).body)
    assert.deepEqual(job.declared_options, lacks ? undefined : ['priority'])
    assert.equal((await collect(app.schedules(task.name)))[0].job.priority, 3)
  })
}

for (const resetOptions of [false, true]) {
  test(`a redrive ${resetOptions ? 'with resetOptions drops' : 'keeps'} the options of the send`, async (t) => {
    const app = newApp(t)
    const [task, dead, alert] = [app.task(newName()), app.task(newName()), app.task(newName())]
    await task.enqueue(1, { retryLimit: 0, deadLetter: dead.name, onFailure: alert.name, cost: 7 })
    await task.queue.fail(await task.queue.fetch())
    assert.equal((await dead.queue.redrive({ resetOptions })).redrivenCount, 1)
    const [{ retryLimit, deadLetter, onFailure }] = await task.queue.fetch()
    const expected = resetOptions ? [3, undefined, undefined] : [0, dead.name, alert.name]
    assert.deepEqual([retryLimit, deadLetter, onFailure], expected)
  })
}
