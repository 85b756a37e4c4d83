// How a call's children reach the server, through middleware, proxies, outages and stops.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Millpond } from 'millpond'

import { useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'
import { pathsOf, registerTelemetry } from './support/telemetry.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const WAIT = { timeoutMs: 120_000 }
const isCall = ({ url }) => url.endsWith(':call')
const problem = (status, fields) => ({ status, body: JSON.stringify({ effect: 'none', ...fields }) })

/** Returns a client behind a proxy, whose task `parent` calls `child` for each item of its input. */
async function setUp(t, name) {
  t.after(() => app.close({ timeoutMs: 0 }))
  const proxy = await startProxy(t, fixture.server.url)
  // The faults are aimed at single calls, so one that happens to be combined is refused and sent again alone.
  proxy.lacks = 'job'
  const warnings = []
  const app = new Millpond({ url: proxy.url, onWarning: (message) => warnings.push(message) })
  const child = app.task(`${name}-child`, { concurrency: 500 }, (item) => item)
  const parent = app.task(name, { retryLimit: 0, logFailures: false }, (items, job) =>
    job.callAll(
      'items',
      items.map((item) => child.prepare(item))
    )
  )
  const work = (tasks) => app.work({ tasks, handleSignals: false, onError: ({ message }) => warnings.push(message) })
  return { proxy, app, child, parent, warnings, work }
}

test('a stop leaves an upload to the next worker, and each child passes middleware once', async (t) => {
  const { proxy, app, child, parent, work } = await setUp(t, 'stopped')
  const items = Array.from({ length: 1002 }, (_, index) => index)
  const workers = await work([parent])
  const sent = []
  app.use({
    send(jobs, next) {
      for (const { queue, data } of jobs) if (queue === child.name) sent.push(data)
      return next()
    }
  })
  const stopped = new Promise((resolve) => (proxy.refuse = (request) => isCall(request) && resolve(workers.stop())))
  const handle = await parent.enqueue(items)
  await stopped
  assert.equal((await handle.steps())[0].call.started, 1000)
  await work()
  assert.deepEqual([await handle.result(WAIT), sent], [items, items])
})

test("a call outlasts a proxy's size limit and lost responses", async (t) => {
  const { proxy, child, parent, work } = await setUp(t, 'lossy')
  const unseen = new Set([':call', '/children'])
  proxy.refuse = (request) => isCall(request) && JSON.parse(request.body).jobs.length > 1 && 413
  proxy.drop = ({ url }) => unseen.delete(/:call|\/children/.exec(url)?.[0])
  await work()
  assert.deepEqual(await (await parent.enqueue([1, 2, 3])).result(WAIT), [1, 2, 3])
  assert.deepEqual([unseen.size, (await child.queue.get()).status.totalCount], [0, 3])
})

test('an upload ends when its handler throws or a step wins its race', async (t) => {
  const { proxy, app, child, work } = await setUp(t, 'abandoned')
  const items = Array(1001).fill(child.prepare())
  let hasWon = false
  const thrower = app.task('thrower', { retryLimit: 0, logFailures: false }, (_, job) =>
    Promise.all([job.callAll('items', items), Promise.reject(new Error('no'))])
  )
  const racer = app.task('racer', async (_, job) => {
    hasWon = await job.race([job.callAll('items', items), job.step('quick', () => true)])
  })
  proxy.delay = (request) => isCall(request) && eventually('the step has won', () => hasWon)
  await work([thrower, racer])
  await (await racer.enqueue()).result(WAIT)
  await assert.rejects((await thrower.enqueue()).result(WAIT), /failed: no/)
  assert.equal((await child.queue.get()).status.totalCount, 2000)
})

test('a key that may not send fails a call by name', async (t) => {
  const { proxy, parent, work } = await setUp(t, 'forbidden')
  proxy.refuse = (request) => isCall(request) && problem(403, { code: 'credential_scope' })
  await work([parent])
  await assert.rejects((await parent.enqueue([1])).result(WAIT), /call "items": credential_scope/)
})

test('a full quota postpones a call without a slot or an attempt', async (t) => {
  const { proxy, parent, warnings, work } = await setUp(t, 'full')
  proxy.refuse = (request) => isCall(request) && problem(429, { code: 'message_limit', retryable: true })
  await work()
  const handle = await parent.enqueue([1])
  await eventually('the job is snoozed', async () => (await parent.queue.get()).status.deferredCount)
  assert.match(warnings[0], /call "items" is postponed/)
  proxy.refuse = () => {}
  proxy.lacks = undefined
  await parent.queue.updateJobs({ id: handle.id }, { delayMs: 0 })
  assert.deepEqual(await handle.result(WAIT), [1])
})

test('an older server fails a call by name, and onFailure at the start', async (t) => {
  const { proxy, app, parent, child, work } = await setUp(t, 'older')
  proxy.refuse = ({ url, body }) => {
    if (/:(call|declare)$/.test(url)) return problem(404, { code: 'not_found' })
    return body.includes('"on_failure') && problem(400, { code: 'unknown_field', field: 'on_failure' })
  }
  await work([parent])
  await assert.rejects((await parent.enqueue([1])).result(WAIT), /call "items": .* does not support calls/)
  await assert.rejects(work([app.task('guarded', { onFailure: child }, () => {})]), /guarded: .* support onFailure/)
})

test("a child continues its caller's trace", async (t) => {
  const telemetry = registerTelemetry(t)
  const { parent, work } = await setUp(t, 'a')
  await work()
  await (await parent.enqueue([1])).result(WAIT)
  assert.ok(pathsOf(telemetry.spans()).includes('send a > process a > call a-child > process a-child'))
  assert.equal(telemetry.spans('call a-child').length, 1)
})

const WAITS = {
  start: ({ done }) => done.result(),
  branch: ({ done }) => Promise.all([1, 2].map(() => setImmediate().then(() => done.result()))),
  step: ({ done, job }) => job.step('wait', () => done.result()),
  later: async ({ done, job }) => {
    await job.step('first', () => {})
    await done.result()
  },
  batch: async ({ app, child }) => (await app.sendBatch([], { final: child.prepare() })).result()
}
for (const [place, wait] of Object.entries(WAITS)) {
  test(`result() warns once inside a handler, and not outside: ${place}`, async (t) => {
    const { app, child, warnings, work } = await setUp(t, place)
    const done = await child.enqueue(1)
    const waiter = app.task(`${place}-waiter`, (_, job) => wait({ app, child, done, job }))
    await work([child, waiter])
    await done.result(WAIT)
    assert.deepEqual(warnings, [])
    await Promise.all([1, 2].map(async () => (await waiter.enqueue()).result(WAIT)))
    assert.match(warnings.join('\n'), /^result\(\) inside a handler .*job\.call.*$/)
  })
}
