// What a task declares to the server, and what a worker does with input that its schema refuses.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond } from 'millpond'
import { TestServer } from 'millpond/testing'
import { z } from 'zod'

import { useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const HOUR_MS = 3_600_000

function newApp(t, options) {
  const app = new Millpond({ url: fixture.server.url, ...options })
  t.after(() => app.close({ timeoutMs: 0 }))
  return app
}

/** Starts a release that works one task, whose handler returns its job. */
async function release(t, name, options, url = fixture.server.url) {
  const [warnings, errors] = [[], []]
  const app = newApp(t, { url, onWarning: (message) => warnings.push(message) })
  const task = app.task(name, { logFailures: false, ...options }, (_, job) => ({ ...job }))
  const workers = await app.work({ handleSignals: false, onError: (error) => errors.push(error) })
  return { task, workers, warnings, errors }
}

test('a job that was sent before any worker gets the declaration, except what its sender gave', async (t) => {
  const handle = await newApp(t)
    .task('early')
    .enqueue(1, { group: { id: 'a' }, expireInMs: HOUR_MS })
  const { task } = await release(t, 'early', { fair: true, retryLimit: 0, priority: 4, expireInMs: 2 * HOUR_MS })
  const { retryLimit, priority, expireInMs } = await handle.result()
  assert.deepEqual([retryLimit, priority, expireInMs, (await task.queue.get()).spec.fair], [0, 4, HOUR_MS, true])
})

test('a retry delay above the default cap is kept', async (t) => {
  const task = newApp(t).task('patient', { retryDelayMs: 6 * HOUR_MS })
  assert.equal((await (await task.enqueue()).get()).retryDelayMaxMs, 6 * HOUR_MS)
  assert.equal((await (await task.enqueue(1, { retryDelayMs: 9 * HOUR_MS })).get()).retryDelayMaxMs, 9 * HOUR_MS)
})

test("an operator's change outlasts a restart, until it is reset or its declaration changes", async (t) => {
  const options = { concurrencyMax: 2, expireInMs: HOUR_MS }
  const { task, workers } = await release(t, 'tuned', options)
  await task.queue.update({ concurrencyMax: 9, expireInMs: 5000 })
  await workers.stop()
  const restarted = await release(t, 'tuned', { ...options, concurrencyMax: 3 })
  assert.match(restarted.warnings.join(), /^task tuned: .*expire_in/)
  const { spec, declaration } = await task.queue.get()
  assert.deepEqual([spec.concurrencyMax, spec.expireInMs], [3, 5000])
  assert.deepEqual(declaration, { options: { ...options, concurrencyMax: 3 }, tasks: {}, overrides: ['expireInMs'] })
  assert.equal((await task.queue.update({ reset: declaration.overrides })).spec.expireInMs, HOUR_MS)
})

test("a declaration keeps the names of another SDK's tasks", async () => {
  const queues = [{ queue: 'python', tasks: { start_time: { retry_delay: '2s' } } }]
  const request = { headers: { 'content-type': 'application/json' }, body: JSON.stringify({ mode: 'apply', queues }) }
  await fetch(`${fixture.server.url}/v1/jobs:declare`, { method: 'POST', ...request })
  const { declaration } = await fixture.millpond.jobQueue('python').get()
  assert.deepEqual(declaration.tasks, { start_time: { retryDelayMs: 2000 } })
})

test("the surviving release's declaration returns, even if a proxy refused the route at its start", async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  proxy.refuse = ({ url }) => url.endsWith(':declare') && 404
  const { task } = await release(t, 'rolled', { retryLimit: 7 }, proxy.url)
  const limit = async () => (await task.queue.get()).spec.retryLimit
  assert.equal(await limit(), 7)
  await (await release(t, 'rolled', { retryLimit: 1 })).workers.stop()
  assert.equal(await limit(), 1)
  proxy.refuse = () => false
  await eventually('the declaration is renewed', async () => (await limit()) === 7)
})

test("a linked queue is created with its own task's options, and a bad option names its queue", async (t) => {
  const app = newApp(t)
  const linked = app.task('linked', { retryLimit: 8 })
  await app.task('linking', { deadLetter: 'linked' }).enqueue()
  assert.equal((await linked.queue.get()).spec.retryLimit, 8)
  await assert.rejects(release(t, 'brief', { expireInMs: 1 }), { field: 'expireInMs', message: /job queue brief/ })
})

test('a key that may only send uses an existing queue, and is told which one is missing', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const refusal = { status: 403, body: JSON.stringify({ code: 'credential_scope', effect: 'none' }) }
  proxy.refuse = ({ url }) => url.endsWith(':declare') && refusal
  const app = newApp(t, { url: proxy.url })
  assert.equal((await app.task((await fixture.newQueue()).name).enqueue()).created, true)
  await assert.rejects(app.task('absent').enqueue(), { code: 'credential_scope', message: /job queue absent/ })
})

test('refused input waits for a newer worker without using an attempt', async (t) => {
  const old = await release(t, 'widened', { schema: z.number(), retryLimit: 0, retryOn: RangeError })
  const handle = await newApp(t).task('widened').enqueue('text')
  const { logs } = await eventually('the job has a log', () => handle.get().then((job) => job.logs && job))
  assert.match(logs[0].text, /^a worker refused this input, so the job waits up to 10 minutes .*expected number/)
  await old.workers.stop()
  await assert.rejects(handle.result({ timeoutMs: 0 }), { code: 'result_timeout', message: /expected number/ })
  assert.deepEqual([old.errors[0].code, old.errors[0].value], ['input_refused', handle.id])
  await release(t, 'widened', { schema: z.string() })
  assert.equal((await handle.result()).retryCount, 0)
})

for (const field of ['time', 'create_time']) {
  const start = field === 'time' ? 'its first refusal' : 'its send, if the worker may not read its log'
  test(`a job with refused input fails ten minutes after ${start}`, async (t) => {
    const proxy = await startProxy(t, fixture.server.url)
    const earlier = (time) => new Date(Date.parse(time) - 600_000).toISOString()
    proxy.rewrite = (body) => body.replace(new RegExp(`(?<="${field}":")[^"]+`, 'g'), earlier)
    proxy.refuse = ({ url }) => field !== 'time' && url.includes('/jobs/') && 403
    await release(t, field, { schema: z.number() }, proxy.url)
    const handle = await newApp(t).task(field).enqueue('text')
    await assert.rejects(handle.result(), { code: 'job_failed', message: /expected number/ })
    assert.equal((await handle.get()).retryCount, 0)
  })
}

test('on a test server, refused input fails at once', async (t) => {
  const server = await TestServer.start()
  t.after(() => server.stop())
  const task = server.client.task('strict', { schema: z.number(), logFailures: false }, () => {})
  await task.enqueue(1)
  await task.queue.send('text')
  await assert.rejects(server.drain({ raiseErrors: true }), { name: 'TerminalError', field: 'input' })
})
