/* global gate */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { QueueLimitError } from 'millpond/app'

import { startMock } from '../support/mock.mjs'
import { eventually } from '../support/wait.mjs'
import { useApps } from './host-support.mjs'

const newApp = useApps()

const EVALUATOR = {
  async fetch(request, env) {
    try {
      return Response.json({ result: await (0, eval)(await request.text())(env) })
    } catch (error) {
      return Response.json({ error: `${error.name}: ${error.message}`, code: error.code })
    }
  },
  async queue({ messages }) {
    const { inspect } = await import('node:util')
    for (const { id, body } of messages) console.log(id, inspect(body, { breakLength: Infinity }))
  }
}

/** Returns a function that runs `action(env)` in the fetch handler and returns its `result` or `error`. */
async function evaluator(app, options, connection) {
  await app.deploy(EVALUATOR, options)
  const { url } = await app.start(connection)
  return async (action) => (await fetch(url, { method: 'POST', body: String(action) })).json()
}

/** Starts a proxy to the app's server. `onSend(request, response)` can end a send after the server stored it. */
async function proxy(t, app, onSend) {
  const mock = await startMock(t, async (request, response) => {
    const { method, url, headers, body } = request
    const key = headers['idempotency-key']
    const disconnected = new AbortController()
    response.once('close', () => disconnected.abort())
    const upstream = await fetch(app.server.url + url, {
      method,
      signal: disconnected.signal,
      headers: { 'content-type': 'application/json', ...(key && { 'idempotency-key': key }) },
      body: body && JSON.stringify(body)
    })
      .then(async (upstream) => ({ status: upstream.status, body: await upstream.json() }))
      .catch(() => ({ status: 502, body: {} }))
    if (url.endsWith(':send')) onSend(request, response)
    response.statusCode = upstream.status
    return upstream.body
  })
  return app.connect(mock.url)
}

test('each content type arrives as it was sent, under the ID that the send returned', async (t) => {
  const app = await newApp(t)
  const run = await evaluator(app, { consumer: {} })
  const { result: ids } = await run(async ({ JOBS }) => [
    await JOBS.send({ at: new Date(0) }),
    await JOBS.send(null),
    ...(await JOBS.sendBatch(
      new Set([
        { body: '', contentType: 'text' },
        { body: '"grüß"\0', contentType: 'text' },
        { body: new Uint8Array([1, 2, 255, 4]).subarray(1, 3), contentType: 'bytes' },
        { body: new ArrayBuffer(0), contentType: 'bytes' },
        { body: new Map([[1n, new Date(0)]]), contentType: 'v8' }
      ])
    ))
  ])

  const bodies = [
    "{ at: '1970-01-01T00:00:00.000Z' }",
    'null',
    "''",
    `'"grüß"\\x00'`,
    'ArrayBuffer { [Uint8Contents]: <02 ff>, byteLength: 2 }',
    'ArrayBuffer { [Uint8Contents]: <>, byteLength: 0 }',
    'Map(1) { 1n => 1970-01-01T00:00:00.000Z }'
  ]
  const lines = (await app.stdout.until(/./, 7)).map((line) => line.replace('[byteLength]', 'byteLength'))
  assert.deepEqual(
    lines,
    bodies.map((body, index) => `${ids[index]} ${body}`)
  )
})

test('invalid arguments are refused by name and send nothing, and the limits are exact', async (t) => {
  const app = await newApp(t)
  const run = await evaluator(app)
  const refusals = {
    'send()': 'body is undefined, expected a value',
    'send(() => {})': 'body is a function, expected a JSON value',
    'send(1n)': 'body cannot be serialized: ',
    'send(new Uint8Array(1))': 'body would lose its content as JSON; pass contentType "bytes"',
    'send(new Map())': 'body would lose its content as JSON; pass contentType "v8"',
    'send(1, { contentType: "text" })': 'body is 1, expected a string for contentType "text"',
    'send("\\ud800", { contentType: "text" })': 'body is "\\ud800", expected text without unpaired surrogates',
    'send("a", { contentType: "bytes" })': 'body is "a", expected an ArrayBuffer or a view',
    'send(() => {}, { contentType: "v8" })': 'body cannot be serialized: ',
    'send(1, { contentType: "toString" })': 'options.contentType is "toString", expected "json", ',
    'send(1, 5)': 'options is 5, expected an object',
    'send(1, { delay: 5 })': 'options.delay is not an option; known options: delaySeconds, contentType',
    'send(1, { delaySeconds: -1 })': 'options.delaySeconds is -1, expected an integer from 0 to 86400',
    'send(1, { delaySeconds: 86401 })': 'options.delaySeconds is 86401, ',
    'send(1, { delaySeconds: 1.5 })': 'options.delaySeconds is 1.5, ',
    'send(1, { delaySeconds: "1" })': 'options.delaySeconds is "1", ',
    'send("é".repeat(65535) + "a")': 'body is 131073 bytes, limit 131072',
    'send(new ArrayBuffer(131073), { contentType: "bytes" })': 'body is 131073 bytes, limit 131072',
    'sendBatch([])': 'messages is empty, expected 1 to 100 entries',
    'sendBatch({ body: 1 })': 'messages is an object, expected an array or another iterable',
    'sendBatch([{ body: 1 }, {}])': 'messages[1].body is undefined, expected a value',
    'sendBatch([{ body: 1 }, "a"])': 'messages[1] is "a", expected an object',
    'sendBatch([{ body: 1, options: {} }])': 'messages[0].options is not an option; ',
    'sendBatch([{ body: 1, delaySeconds: NaN }])': 'messages[0].delaySeconds is NaN, ',
    'sendBatch([{ body: 1 }], { contentType: "text" })': 'options.contentType is not an option; ',
    'sendBatch(Array(101).fill({ body: 1 }))': 'messages has 101 entries, limit 100',
    'sendBatch([{ body: 1 }, ...Array(2).fill({ body: "a".repeat(131070) })])':
      'messages is 262145 bytes in total, limit 262144'
  }
  for (const [call, message] of Object.entries(refusals)) {
    const expected = `TypeError: ${message}`
    assert.equal((await run(`(env) => env.JOBS.${call}`)).error?.slice(0, expected.length), expected, call)
  }
  assert.deepEqual(await app.depth(), [0, 0, 0])

  const { error } = await run(async ({ JOBS }) => {
    await JOBS.send('é'.repeat(65_535), { delaySeconds: 86_400 })
    await JOBS.sendBatch(Array(100).fill({ body: 1 }))
    await JOBS.sendBatch([
      { body: '\x01'.repeat(131_072), contentType: 'text' },
      { body: new ArrayBuffer(131_072), contentType: 'bytes' }
    ])
  })
  assert.equal(error, undefined)
  assert.deepEqual(await app.depth(), [102, 1, 0])
})

test("a message's delay overrides the batch's, which overrides the producer's, even if it is 0", async (t) => {
  const app = await newApp(t)
  const delays = []
  const connection = await proxy(t, app, ({ body }) => delays.push(body.messages.map(({ delay }) => delay)))
  const run = await evaluator(app, { producers: [{ binding: 'JOBS', queue: 'jobs', delay: '600s' }] }, connection)
  await run(async ({ JOBS }) => {
    await JOBS.send(1)
    await JOBS.send(1, { delaySeconds: 0 })
    await JOBS.sendBatch([{ body: 1 }, { body: 1, delaySeconds: 700 }])
    await JOBS.sendBatch([{ body: 1 }, { body: 1, delaySeconds: 0 }], { delaySeconds: 800 })
    await JOBS.sendBatch([{ body: 1 }], { delaySeconds: 0 })
  })
  assert.deepEqual(delays, [['600s'], ['0s'], ['600s', '700s'], ['800s', '0s'], ['0s']])
  assert.deepEqual(await app.depth(), [3, 4, 0])
})

test('a send whose response is lost is stored once', async (t) => {
  const app = await newApp(t)
  let sends = 0
  const run = await evaluator(app, {}, await proxy(t, app, (_, response) => ++sends === 1 && response.destroy()))
  const { result } = await run(({ JOBS }) => JOBS.sendBatch([{ body: 1 }, { body: 1 }]))
  assert.deepEqual([sends, result.length], [2, 2])
  assert.deepEqual(await app.depth(), [2, 0, 0])
})

test('the daily cap stops a consumer that sends to its own queue, and that send is not retried', async (t) => {
  const app = await newApp(t)
  const handlers = {
    async queue({ messages: [{ body }] }, env) {
      await env.JOBS.send(body + 1).catch((error) => console.log(body, error.name, error.code))
    }
  }
  await app.deploy(handlers, { consumer: {} })
  await app.connection.request('PATCH', '/app', { body: { daily_operations_max: 20 } })
  await app.send([1])
  let sends = 0
  await app.start(await proxy(t, app, () => (sends += 1)))

  assert.deepEqual(await app.stdout.until(/./), ['10 QueueLimitError queue_ops_cap'])
  await eventually('the queue is empty', async () => String(await app.depth()) === '0,0,0')
  assert.equal(sends, 10)
})

test('a request in flight can still send with a binding that a deploy has removed', async (t) => {
  const app = await newApp(t)
  const handlers = {
    async fetch(request, env) {
      console.log('started')
      await gate(env, 'deployed')
      return new Response(await env.JOBS.send(1))
    }
  }
  await app.deploy(handlers)
  const host = await app.start()
  const response = fetch(host.url)
  await app.stdout.until(/^started$/)
  await app.deploy(handlers, { producers: [] })
  await host.refresh()
  app.open('deployed')
  assert.equal((await response).status, 200, app.stderr.text)

  await app.api.rollback(1)
  assert.deepEqual(await app.depth(), [1, 0, 0])
})

test('QueueLimitError recognizes the errors of another copy of the class', () => {
  assert.ok(Object.assign(new Error(), { name: 'QueueLimitError' }) instanceof QueueLimitError)
  assert.ok(!(new Error() instanceof QueueLimitError))
})
