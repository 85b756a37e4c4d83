import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { createSecureServer } from 'node:http2'
import { createServer as createTlsServer } from 'node:https'
import { test } from 'node:test'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'

import { JobBatcher } from '../dist/send/batching.js'
import { connect } from '../dist/http/connection.js'
import { Transport } from '../dist/http/transport.js'
import { now } from '../dist/base/clock.js'
import { newJobId } from '../dist/base/ids.js'
import { MessageBatcher } from '../dist/send/message-batching.js'
import { problem, startMock } from './support/mock.mjs'
import { beforeTimers, DEADLINE_MS, eventually } from './support/wait.mjs'

async function connectToMock(t, respond, options) {
  const mock = await startMock(t, respond)
  const connection = await connect({ url: mock.url, ...options })
  t.after(() => connection.close())
  return { ...mock, connection, batcher: new JobBatcher(connection) }
}

const created = ({ body }) => ({ results: body.jobs.map(({ id }) => ({ id, created: true })) })
const batches = (requests) => requests.map(({ body }) => body.jobs.map((job) => job.data))

test('job IDs are ascending UUIDv7s, even if the clock stands still or steps back', (t) => {
  const now = Date.now()
  let calls = 0
  t.mock.method(Date, 'now', () => (calls++ < 5000 ? now : now - 1000))
  const ids = Array.from({ length: 10_000 }, newJobId)
  assert.deepEqual([...new Set(ids)].sort(), ids)
  for (const id of ids) assert.match(id, /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/)
  assert.equal(parseInt(ids[0].replace('-', '').slice(0, 12), 16), now)
})

test('a request carries the key, the environment and an encoded query', async (t) => {
  const environment = 'orgs/o/projects/p/envs/e'
  const { connection, requests } = await connectToMock(t, () => ({ job_queues: [] }), { apiKey: 'secret', environment })
  await connection.request('GET', '/jobQueues', { query: { page_token: 'a&b=c', page_size: undefined } })
  assert.equal(requests[0].url, `/v1/${environment}/jobQueues?page_token=a%26b%3Dc`)
  assert.equal(requests[0].headers.authorization, 'Bearer secret')
  assert.match(requests[0].headers['user-agent'], /^millpond-typescript\/\d+\.\d+\.\d+/)
})

test('invalid settings are refused by name, without showing a password', async (t) => {
  const { url } = await startMock(t, () => ({}))
  await assert.rejects(connect({ url: 'postgres://app:hunter2@127.0.0.1/shop' }), (error) => {
    return error.field === 'url' && !error.message.includes('hunter2')
  })
  await assert.rejects(connect({ url, environment: 'orgs/../x' }), {
    code: 'invalid_field',
    field: 'environment'
  })
  await assert.rejects(connect({ url, apiKey: 'a\r\nb' }), { code: 'invalid_field', field: 'apiKey' })
})

test('an unreachable url fails the connect and does not fall back to an attached server', async (t) => {
  const { url, server } = await startMock(t, () => ({}))
  await once(server.close(), 'close')
  await assert.rejects(connect({ url, dataDir: '/dev/null/data' }), {
    code: 'unreachable',
    message: /millpond serve/
  })
})

test('connect retries for 3 s, or for the request timeout', async (t) => {
  let tries = 0
  t.mock.method(performance, 'now', () => tries * 1000)
  const server = createServer((_, response) => (++tries % 6 === 0 ? response.end() : response.destroy()))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  const url = `http://127.0.0.1:${server.address().port}`
  await assert.rejects(Millpond.connect({ url }), { code: 'unreachable' })
  assert.equal(tries, 3)
  await assert.rejects(new PgBoss({ url }).start(), { code: 'unreachable' })
  assert.equal(tries, 4)
  tries = 0
  await (await Millpond.connect({ url, requestTimeoutMs: 60_000 })).close()
  assert.equal(tries, 6)
})

test('connect does not retry a certificate that it does not trust', async (t) => {
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout -'
  const pem = execFileSync('openssl', request.split(' '), { stdio: 'pipe' })
  let tries = 0
  const server = createTlsServer({ key: pem, cert: pem }).on('connection', () => tries++)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  const connecting = Millpond.connect({ url: `https://127.0.0.1:${server.address().port}`, requestTimeoutMs: 60_000 })
  await assert.rejects(connecting, { code: 'unreachable', message: /self.signed certificate/ })
  assert.equal(tries, 1)
})

test('requests use HTTP/1.1 although a proxy prefers HTTP/2', async (t) => {
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout -'
  const extension = ['-addext', 'subjectAltName=IP:127.0.0.1']
  const pem = execFileSync('openssl', [...request.split(' '), ...extension], { stdio: 'pipe', encoding: 'utf8' })
  const respond = ({ httpVersion }, response) => response.end(httpVersion)
  const server = createSecureServer({ key: pem, cert: pem, allowHTTP1: true }, respond)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const transport = new Transport(`https://127.0.0.1:${server.address().port}`, undefined, pem)
  t.after(() => {
    transport.close()
    server.close()
  })
  for (const signal of [undefined, t.signal]) {
    const { body } = await transport.send({ method: 'GET', path: '/', headers: {} }, now() + DEADLINE_MS, signal)
    assert.equal(String(body), '1.1')
  }
})

test('any call is retried after a failure that stored nothing', async (t) => {
  const failures = [
    [503, 'shutting_down'],
    [503, 'region_unavailable'],
    [429, 'server_overloaded'],
    [503, 'storage_unavailable']
  ]
  const { connection, requests } = await connectToMock(t, (_, response) =>
    failures.length > 0 ? problem(response, ...failures.shift()) : { done: true }
  )
  assert.deepEqual(await connection.request('POST', '/jobs:publish', { body: {} }), { done: true })
  assert.equal(requests.length, 5)
})

for (const [code, fail] of Object.entries({
  connection_lost: (response) => void response.destroy(),
  outcome_unknown: (response) => problem(response, 503, 'outcome_unknown', { effect: 'unknown' }),
  unexpected_response: (response) => void response.writeHead(502).end('<html>')
})) {
  test(`after ${code}, only an idempotent call is repeated`, async (t) => {
    const { connection, requests } = await connectToMock(t, (_, response) =>
      requests.length < 3 ? fail(response) : {}
    )
    await assert.rejects(connection.request('POST', '/x', { body: {} }), { code, effect: 'unknown' })
    assert.equal(requests.length, 1)
    await connection.request('POST', '/x', { body: {}, idempotent: true })
    assert.equal(requests.length, 3)
  })
}

test("any call is retried after a proxy's 429, and only an idempotent one after a 522", async (t) => {
  const pages = [
    [429, '<html>'],
    [429, '{"code":"THROTTLED"}'],
    [522, '<html>'],
    [522, '<html>']
  ]
  const { connection, batcher, requests } = await connectToMock(t, (request, response) => {
    const [status, page] = pages.shift() ?? []
    return status ? void response.writeHead(status).end(page) : created(request)
  })
  await assert.rejects(connection.request('POST', '/jobs:publish', { body: {} }), { status: 522, effect: 'unknown' })
  assert.equal(requests.length, 3)
  assert.equal((await batcher.send('q', {})).created, true)
  assert.deepEqual(requests[4].body, requests[3].body)
})

test("a proxy's Retry-After is read as seconds or a date", async (t) => {
  const { connection } = await connectToMock(
    t,
    ({ body }, response) => void response.writeHead(429, { 'Retry-After': body }).end()
  )
  t.mock.method(Date, 'now', () => 0)
  for (const [body, retryAfterMs] of [['7', 7000], [new Date(9000).toUTCString(), 9000], ['0'], ['soon']]) {
    const expected = { retryable: true, effect: 'none', retryAfterMs }
    await assert.rejects(connection.request('POST', '/x', { body, retry: false }), expected)
  }
})

test("a call fails without waiting if a proxy's Retry-After exceeds its timeout", async (t) => {
  const respond = (_, response) => void response.writeHead(429, { 'Retry-After': 7200 }).end()
  const { batcher, requests } = await connectToMock(t, respond, { requestTimeoutMs: 3_600_000 })
  const sending = beforeTimers(batcher.send('q', {}), 60_000)
  await assert.rejects(sending, { status: 429, retryAfterMs: 7_200_000, effect: 'none' })
  assert.equal(requests.length, 1)
})

test('a redirect is not followed, and the error names its target', async (t) => {
  const { batcher, requests } = await connectToMock(
    t,
    (_, response) => void response.writeHead(308, { Location: '/moved' }).end()
  )
  await assert.rejects(batcher.send('q', {}), { status: 308, effect: 'none', message: /redirected to "\/moved"/ })
  assert.equal(requests.length, 1)
})

test('retries end after 30 s, and an earlier unknown outcome is not reported as no effect', async (t) => {
  const { connection, requests } = await connectToMock(t, (_, response) =>
    requests.length === 1 ? void response.destroy() : problem(response, 503, 'storage_unavailable')
  )
  t.mock.method(performance, 'now', () => requests.length * 10_000)
  await assert.rejects(connection.request('GET', '/x'), { code: 'storage_unavailable', effect: 'unknown' })
  assert.equal(requests.length, 3)
})

test('a quota error reaches the caller at once, with its fields', async (t) => {
  const fields = { field: 'jobs', value: '11', limit: '10' }
  const { connection, requests } = await connectToMock(t, (_, response) =>
    problem(response, 429, 'message_limit', fields)
  )
  await assert.rejects(connection.request('GET', '/x'), {
    code: 'message_limit',
    status: 429,
    retryable: true,
    ...fields
  })
  assert.equal(requests.length, 1)
})

test('a cancelled call rejects with the reason, unless the server had already responded', async (t) => {
  let controller
  const { connection } = await connectToMock(t, ({ body }, response) => {
    if (body.respond) response.end('{"jobs":[1]}')
    // In the same tick, so the client cannot have read the response yet.
    process.nextTick(() => controller.abort(new Error('stop')))
  })
  const call = (body) => connection.request('POST', '/x', { body, signal: (controller = new AbortController()).signal })
  await assert.rejects(call({ respond: false }), { message: 'stop' })
  assert.deepEqual(await call({ respond: true }), { jobs: [1] })
})

test('closing fails the calls in flight and later ones', async (t) => {
  const { connection, requests } = await connectToMock(t, () => undefined)
  const inFlight = assert.rejects(connection.request('GET', '/x'), { code: 'closed', effect: 'unknown' })
  await eventually('the request arrives', () => requests.length === 1)
  await connection.close()
  await inFlight
  await assert.rejects(connection.request('GET', '/x'), { code: 'closed', effect: 'none' })
})

test('sends of one tick share a request, and so do those made while it is in flight', async (t) => {
  let respond
  const gate = new Promise((resolve) => (respond = resolve))
  const { batcher, requests } = await connectToMock(t, (request) => gate.then(() => created(request)))
  const sends = [1, 2].map((data) => batcher.send('q', { data }))
  await eventually('the first request arrives', () => requests.length === 1)
  sends.push(batcher.send('q', { data: 3 }))
  await new Promise(setImmediate)
  sends.push(batcher.send('q', { data: 4 }))
  respond()
  await batcher.drain()
  assert.deepEqual(batches(requests), [
    [1, 2],
    [3, 4]
  ])
  const ids = requests.flatMap(({ body }) => body.jobs.map((job) => job.id))
  assert.deepEqual(
    (await Promise.all(sends)).map((result) => result.id),
    ids
  )
})

test('a request holds at most 1,000 jobs and 16 MiB', async (t) => {
  const { batcher, requests } = await connectToMock(t, created)
  await Promise.all(Array.from({ length: 1001 }, () => batcher.send('q', {})))
  await batcher.sendAll('q', Array(5).fill({ data: 'é'.repeat(1_900_000) }))
  assert.deepEqual(
    requests.map(({ body }) => body.jobs.length),
    [1000, 1, 4, 1]
  )
})

test('a send uses the data as it was at the call', async (t) => {
  const { batcher, requests } = await connectToMock(t, created)
  const data = { step: 1 }
  const sent = batcher.send('q', { data })
  data.step = 2
  await sent
  assert.deepEqual(batches(requests), [[{ step: 1 }]])
})

test('a send whose response was lost is repeated with the same ID and reported as created', async (t) => {
  const { batcher, requests } = await connectToMock(
    t,
    (
      {
        body: {
          jobs: [{ id }]
        }
      },
      response
    ) => {
      if (requests.length > 1) return { results: [{ id, created: false, reason: 'duplicate_id', existing_id: id }] }
      response.destroy()
    }
  )
  assert.deepEqual(await batcher.send('q', {}), { id: requests[0].body.jobs[0].id, created: true })
  assert.deepEqual(requests[1].body, requests[0].body)
})

test('two completions of one job get separate results', async (t) => {
  const { batcher } = await connectToMock(t, ({ body }) => ({
    ids: body.jobs.filter((job) => job.lease_generation === '1').map((job) => job.id)
  }))
  const id = newJobId()
  const results = ['0', '1'].map((lease_generation) => batcher.settle('complete', 'q', { id, lease_generation }))
  assert.deepEqual(await Promise.all(results), ['stale', 'stored'])
})

test('plain sends fill requests, and a retry repeats the key of its request', async (t) => {
  const { connection, requests } = await connectToMock(t, ({ body }, response) => {
    if (requests.length === 1) return void response.destroy()
    return { message_ids: body.events.map((event) => event.id) }
  })
  const batcher = new MessageBatcher(connection)
  const ids = Array.from({ length: 150 }, (_, index) => String(index))
  assert.deepEqual(await Promise.all(ids.map((id) => batcher.send('/queues/q', {}, { id }))), ids)
  assert.deepEqual(
    requests.map(({ body }) => body.events.length),
    [100, 100, 50]
  )
  const [lost, repeated, next] = requests.map(({ headers }) => headers['idempotency-key'])
  assert.deepEqual([lost === repeated, lost === next], [true, false])
})

test('a send behind a failing one fails 30 s after its own start, and until then is tried again', async (t) => {
  let time = 0
  t.mock.method(performance, 'now', () => time)
  const { batcher, requests } = await connectToMock(t, (request, response) =>
    time < 40_000 ? problem(response, 503, 'storage_unavailable') : created(request)
  )
  const results = []
  const send = (data) =>
    batcher.send('q', { data }).then(
      () => results.push(`${data} sent at ${time}`),
      (error) => results.push(`${data} ${error.code} at ${time}`)
    )
  send('first')
  await eventually('the first request arrives', () => requests.length > 0)
  time = 200
  send('second')
  time = 20_000
  send('third')
  time = 30_200
  await eventually('two sends fail', () => results.length === 2)
  time = 40_000
  await batcher.drain()
  assert.deepEqual(results.sort(), [
    'first storage_unavailable at 30200',
    'second storage_unavailable at 30200',
    'third sent at 40000'
  ])
})

test('MILLPOND_URL overrides a data directory or database only with a warning', async (t) => {
  const { url } = await startMock(t, () => ({}))
  process.env.MILLPOND_URL = url
  t.after(() => delete process.env.MILLPOND_URL)
  const warnings = []
  t.mock.method(process, 'emitWarning', (message) => warnings.push(message.split(',')[0]))
  for (const options of [{ dataDir: '/unused' }, { database: 'postgres://unused' }, { url, dataDir: '/unused' }, {}])
    await (await Millpond.connect(options)).close()
  await (await new PgBoss({ dataDir: '/unused' }).start()).stop()
  assert.deepEqual(warnings, ['dataDir is not used', 'database is not used', 'dataDir is not used'])
})

test('after a long poll fails, the next one uses no connection that was idle', async (t) => {
  const sockets = new Set()
  let isDropped = false
  const mock = await startMock(t, (_, { socket }) => {
    if (isDropped && sockets.has(socket)) return void socket.destroy()
    sockets.add(socket)
    return {}
  })
  mock.server.keepAliveTimeout = 600_000
  const connection = await connect({ url: mock.url })
  t.after(() => connection.close())
  const poll = () => connection.request('GET', '/poll', { signal: new AbortController().signal, retry: false })
  await Promise.all([poll(), poll(), poll()])
  isDropped = true
  await assert.rejects(poll(), { code: 'connection_lost' })
  assert.deepEqual(await poll(), {})
})

test("a proxy's JSON page is not taken for the response to a worker's request", async (t) => {
  const mock = await startMock(t, () => ({ status: 'maintenance' }))
  const connection = await connect({ url: mock.url, environment: 'orgs/o/projects/p/envs/e' })
  t.after(() => connection.close())
  const routes = {
    GET: ['/jobQueues?page_size=1', '/jobQueues/q', '/jobQueues/q/jobs/j', '/jobSchedules'],
    POST: ['/workers:abandon', '/jobQueues/q:hold', '/jobQueues/q:schedule', '/app/queues/q/batches/1:settle']
  }
  for (const [method, paths] of Object.entries(routes)) {
    for (const path of paths)
      await assert.rejects(connection.request(method, path), { code: 'unexpected_response' }, path)
  }
})
