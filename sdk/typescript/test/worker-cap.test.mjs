// `work({ concurrency })` on a real server.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'

import { useApps, work } from './support/apps.mjs'
import { eventually } from './support/wait.mjs'

const { newApp, newName, proxiedApp } = useApps()
const lastWatch = (proxy) => JSON.parse(proxy.requests.findLast(({ verbs }) => verbs.includes('watch'))?.body ?? '{}')

test('a full worker starts, neither leases nor watches, and resumes when a slot is free', async (t) => {
  const { app, proxy } = await proxiedApp(t)
  const gate = Promise.withResolvers()
  const tasks = [1, 2, 3].map(() => app.task(newName(), () => gate.promise))
  const jobs = await app.enqueueAll([0, 0, 0, 1, 1, 1].map((index) => tasks[index].prepare()))
  const activeCount = async () =>
    (await Promise.all(jobs.map((job) => job.get()))).filter((job) => job.startTime).length
  await work(app, { concurrency: 2 })
  await eventually('the cap is reached', async () => (await activeCount()) === 2)
  await eventually('no queue is watched', () => lastWatch(proxy).queues?.filter((each) => !each.max_jobs).length === 3)
  jobs.push(await tasks[2].enqueue())
  assert.equal(await activeCount(), 2)
  gate.resolve()
  for (const job of jobs) await job.result()
})

for (const [name, refuse] of Object.entries({
  'with watches': () => {},
  'behind a proxy that refuses watches': ({ verbs }) => verbs.includes('watch') && 404
})) {
  test(`an endless backlog does not starve a task that was idle, ${name}`, async (t) => {
    const { app } = await proxiedApp(t, { refuse })
    const busy = app.task(newName(), async () => void (await busy.enqueue()))
    const rare = app.task(newName(), () => 'ran')
    const first = await app.enqueueAll([busy.prepare(), busy.prepare(), busy.prepare()])
    await work(app, { concurrency: 1 })
    await first.at(-1).result()
    assert.equal(await (await rare.enqueue()).result(), 'ran')
  })
}

test('a drain under a cap of one finishes workflows that call tasks', async (t) => {
  const app = newApp(t)
  let calls = 0
  async function alone(result) {
    assert.equal(++calls, 1)
    await double.queue.get()
    calls -= 1
    return result
  }
  const double = app.task(newName(), { retryLimit: 0 }, (n) => alone(n * 2))
  const twice = app.workflow(newName(), { retryLimit: 0 }, async (n, job) => {
    const first = await job.call('first', double.prepare(n))
    await job.step('resumed', alone, { discardResult: true })
    return job.call('second', double.prepare(first))
  })
  const jobs = await app.enqueueAll([twice.prepare(1), twice.prepare(2)])
  await work(app, { concurrency: 1, drain: true })
  assert.deepEqual(await Promise.all(jobs.map((job) => job.result({ timeoutMs: 0 }))), [4, 8])
})

for (const ending of ['times out', 'is cancelled']) {
  test(`a workflow that ${ending} keeps its slot until its handler returns`, async (t) => {
    const app = newApp(t)
    const [started, aborted, gate] = [1, 2, 3].map(() => Promise.withResolvers())
    const options = { retryLimit: 0, logFailures: false, timeoutMs: ending === 'times out' ? 50 : undefined }
    let isRunning = false
    const slow = app.workflow(newName(), options, async (_, job) => {
      isRunning = true
      started.resolve()
      await once(job.signal, 'abort').then(aborted.resolve)
      await gate.promise
      isRunning = false
      await job.sleepFor('never', 3_600_000)
    })
    const next = app.task(newName(), () => isRunning)
    const job = await slow.enqueue()
    await work(app, { concurrency: 1 })
    await started.promise
    const waiting = await next.enqueue()
    if (ending === 'is cancelled') await job.cancel()
    await aborted.promise
    await assert.rejects(job.result())
    assert.equal((await waiting.get()).state, 'created')
    gate.resolve()
    assert.equal(await waiting.result(), false)
  })
}

test('a bad concurrency or filter fails the start', async (t) => {
  const app = newApp(t)
  app.task(newName(), { minPriority: 2, maxPriority: 1 }, () => {})
  for (const concurrency of [0, 1.5, 10_001, null, '2'])
    await assert.rejects(work(app, { concurrency }), { field: 'concurrency', message: /from 1 to 10000$/ })
  await assert.rejects(work(app, { concurrency: 1 }), { field: 'minPriority' })
})
