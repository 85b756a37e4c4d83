import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Millpond, newJobId } from 'millpond/edge'
import { z } from 'zod'

import { Millpond as MainClient } from '../../dist/index.js'
import { startMock } from '../support/mock.mjs'
import { startServer, uniqueEnvironment } from '../support/server.mjs'

test('generated sends store the same jobs and throw the same errors as in the main client', async (t) => {
  const server = await startServer()
  const [ours, theirs] = [0, 1].map(() => ({ url: server.url, environment: uniqueEnvironment() }))
  const [reader, main] = [new MainClient(ours), new MainClient(theirs)]
  t.after(() => Promise.all([reader.close(), main.close()]).then(() => server.stop()))
  await Promise.all([reader.ensureEnvironment(), main.ensureEnvironment()])
  const schema = z.object({ to: z.string().trim() })
  const declared = { schema, priority: 2, retryLimit: 7, concurrencyMax: 3, onFailure: { name: 'refund' } }
  const [edgeTask, mainTask] = [new Millpond(ours), main].map((app) =>
    app.task('mail', { ...declared, limit: app.limit('post', { max: 9, perMs: 1000 }), cost: ({ to }) => to.length })
  )
  const outcome = (task, args) =>
    task.enqueue(...args).then(
      async (handle) => {
        const fields = Object.entries({ ...handle, ...(await handle.get()), id: null, messageId: null })
        return fields.filter(([, value]) => !(value instanceof Date))
      },
      (error) => ({ ...error, message: error.message })
    )
  const input = fc.oneof(
    { arbitrary: fc.record({ to: fc.string() }), weight: 4 },
    fc.constantFrom(undefined, { to: 1 }, { to: '', map: new Map() })
  )
  const option = fc.constantFrom(
    ...[{ id: newJobId() }, { dedupKey: 'a' }, { priority: 9 }, { priority: undefined }, { deadLetter: 'dead' }],
    ...[{ cost: 0 }, { cost: 10 }],
    ...[{ delayMs: 3_600_000 }, { delay: 1 }, { retryLimit: -1 }, { typo: 1 }, { data: 1 }, { requestTimeoutMs: 0 }]
  )
  const options = fc.array(option, { maxLength: 2 }).map((parts) => Object.assign({}, ...parts))
  const agree = async (...args) => assert.deepEqual(await outcome(edgeTask, args), await outcome(mainTask, args))
  await fc.assert(fc.property(input, options, agree), { seed: 1, numRuns: 80, endOnFailure: true })
  assert.deepEqual((await reader.jobQueue('mail').get()).spec, (await mainTask.queue.get()).spec)
})

test('unsupported options fail by name, without a request', async (t) => {
  const { url, requests } = await startMock(t, () => ({}))
  for (const field of ['dataDir', 'database', 'databaseSchema', 'directDatabaseUrl', 'tracing']) {
    assert.throws(() => new Millpond({ url, [field]: 'x' }), { code: 'unknown_field', field })
  }
  for (const options of [undefined, {}, { url: 'unix:socket' }])
    assert.throws(() => new Millpond(options), { field: 'url' })
  const app = new Millpond({ url })
  for (const field of ['concurrency', 'timeoutMs', 'schedule', 'retryOn', 'errors']) {
    assert.throws(() => app.task('mail', { [field]: 1 }), { code: 'unknown_field', field })
  }
  assert.throws(() => app.task('mail', () => {}), { field: 'handler' })
  assert.throws(() => app.task('mail', {}, () => {}), { field: 'handler' })
  const mail = app.task('mail', { signals: { go: z.number() } })
  await assert.rejects(mail.enqueue(1, { db: {} }), { code: 'unknown_field', field: 'db' })
  await assert.rejects(mail.job(newJobId()).sendSignal('go', 'text'), { field: 'data' })
  assert.deepEqual(requests, [])
})

test('a request has the key and the base path, and follows no redirect', async (t) => {
  const { url, requests } = await startMock(t, (_, response) => void response.writeHead(307, { location: '/b' }).end())
  const mail = new Millpond({ url: `${url}/a/`, apiKey: 'key' }).task('mail')
  await assert.rejects(mail.enqueue(), { code: 'unexpected_response', message: /redirected/ })
  assert.deepEqual(
    requests.map(({ url, headers }) => [url, headers.authorization]),
    [['/a/v1/jobs:declare', 'Bearer key']]
  )
})

test('a call without a response ends at its timeout or its signal', async (t) => {
  const stop = new AbortController()
  const { url } = await startMock(t, () => stop.abort(new Error('stopped')))
  const job = new Millpond({ url, requestTimeoutMs: 50 }).task('mail').job(newJobId())
  await assert.rejects(job.result({ signal: stop.signal }), { message: 'stopped' })
  await assert.rejects(job.cancel(), { code: 'connection_lost', effect: 'unknown', message: /timed out/ })
})

test("a refused connection is retried, but not the runtime's limit on requests", async (t) => {
  const { url } = await startMock(t, () => ({ ids: ['a'] }))
  const job = new Millpond({ url }).task('mail').job(newJobId())
  const { mock } = t.mock.method(globalThis, 'fetch')
  mock.mockImplementationOnce(() => Promise.reject(new TypeError('fetch failed', { cause: { code: 'ECONNREFUSED' } })))
  assert.equal(await job.cancel(), true)
  mock.mockImplementation(() => Promise.reject(new Error('Too many subrequests.')))
  await assert.rejects(job.result(), { code: 'unreachable', retryable: false, message: /subrequests/ })
  // The end of the body makes a browser reconnect, in a request with a new allowance.
  mock.mockImplementationOnce(async () => Response.json({ jobs: [] }))
  assert.match(await (await job.eventsResponse(new Request(url))).text(), /^retry: \d+\n\n$/)
})
