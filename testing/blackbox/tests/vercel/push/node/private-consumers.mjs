// Tests that the preload lets only signed pushes reach real @vercel/queue handlers. signatures.test.mjs runs them.

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync } from 'node:fs'
import { request } from 'node:http'
import { connect } from 'node:http2'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, before, describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import { Webhook } from 'standardwebhooks'
import { directory, Millpond } from './millpond.mjs'

const ROUTES = ['/older/web', '/older/node', '/newer/web', '/newer/node']
const OTHER_SECRET = `whsec_${Buffer.alloc(32, 1).toString('base64')}`
const STRUCTURED = { 'content-type': 'application/cloudevents+json' }
const BODY = '{"order":7}'
const UNSIGNED = {
  'content-type': 'application/json',
  'ce-type': 'com.vercel.queue.v2beta',
  'ce-vqsqueuename': 'orders',
  'ce-vqsconsumergroup': 'workers',
  'ce-vqsmessageid': 'm1',
  'ce-vqsreceipthandle': 'h1',
  'ce-vqsdeliverycount': '1',
  'ce-vqscreatedat': new Date().toISOString()
}

// Users copy the file alone.
const preload = join(directory(), 'millpond-vercel.mjs')
copyFileSync(new URL('../../../../../../sdk/vercel-preload/millpond-vercel.mjs', import.meta.url), preload)

function signed (secret, { body = BODY, ageSeconds = 0 } = {}) {
  const time = new Date(Date.now() - ageSeconds * 1000)
  return {
    ...UNSIGNED,
    'webhook-id': 'm1',
    'webhook-timestamp': String(Math.floor(time / 1000)),
    'webhook-signature': new Webhook(secret).sign('m1', time, body)
  }
}

/** Posts a body, with chunked encoding if it is an array. */
async function post (url, headers, body = BODY) {
  const outgoing = request(url, { method: 'POST', headers })
  if (Array.isArray(body)) for (const chunk of body) outgoing.write(chunk)
  outgoing.end(Array.isArray(body) ? undefined : body)
  const [response] = await once(outgoing, 'response')
  return { status: response.statusCode, text: await text(response) }
}

async function eventually (condition) {
  const deadline = Date.now() + 120_000
  while (!await condition()) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${condition}`)
    await setTimeout(20)
  }
}

describe('private consumers', () => {
  const millpond = new Millpond()
  let topics = 0
  before(() => millpond.start())
  after(() => millpond.stop())

  const secret = async (...words) => (await millpond.command('signing-secret', ...words)).trim()

  async function start (t, variables) {
    const inherited = Object.entries(process.env).filter(([name]) => !/^(VERCEL|MILLPOND|NODE|PUSH)_/.test(name))
    const env = { ...Object.fromEntries(inherited), MILLPOND_VERCEL_URL: millpond.url, ...variables }
    const options = { execArgv: ['--import', preload], env, silent: true }
    const child = fork(new URL('private-app.mjs', import.meta.url), [], options)
    const log = Promise.all([text(child.stdout), text(child.stderr)])
    t.after(async () => {
      child.kill('SIGKILL')
      assert.doesNotMatch((await log).join(''), /whsec_/)
    })
    const [[url, http2Url]] = await once(child, 'message')
    return { url, http2Url, handled: async () => (await fetch(`${url}/handled`)).json() }
  }

  /** Has the server push a payload to a route, and returns the outcome once the push has ended. */
  async function push (target, payload) {
    const topic = `topic-${topics++}`
    await millpond.trigger(topic, { topic, group: 'workers', target, retry_after: '1h' })
    await millpond.client().send(topic, payload)
    const status = () => millpond.call('GET', `/v1/triggers/${topic}/pushes`)
    await eventually(async () => (await status()).pushes.total > 0)
    const { succeeded, last_error: error } = (await status()).pushes
    return { succeeded: Number(succeeded), error }
  }

  /** Sends a message, and returns a structured callback for it. */
  async function structuredCallback () {
    const queueName = `topic-${topics++}`
    const { messageId } = await millpond.client().send(queueName, 'structured')
    const data = { queueName, consumerGroup: 'workers', messageId }
    return JSON.stringify({ type: 'com.vercel.queue.v1beta', source: '/topic', id: messageId, data })
  }

  test('run inline and header-only pushes in every kind of handler', async (t) => {
    const app = await start(t, { MILLPOND_SIGNING_SECRET: await secret('show') })
    const payloads = ['žluťoučký kůň 🐎', 'x'.repeat(256 * 1024 - 2), 'y'.repeat(300 * 1024)]
    for (const route of ROUTES) {
      for (const payload of payloads) assert.equal((await push(app.url + route, payload)).succeeded, 1)
    }
    assert.deepEqual(await app.handled(), ROUTES.flatMap(() => payloads))
  })

  test('reject unsigned, forged and late pushes', async (t) => {
    const own = await secret('show')
    const app = await start(t, { MILLPOND_SIGNING_SECRET: own })
    const cases = {
      unsigned: UNSIGNED,
      'another secret': signed(OTHER_SECRET),
      'another body': signed(own, { body: '{"order":8}' }),
      'another message': { ...signed(own), 'ce-vqsmessageid': 'm2' },
      late: signed(own, { ageSeconds: 301 }),
      'late with a new timestamp': { ...signed(own, { ageSeconds: 301 }), 'webhook-timestamp': Math.floor(Date.now() / 1000) },
      'from the future': signed(own, { ageSeconds: -3600 }),
      'malformed timestamp': { ...signed(own), 'webhook-timestamp': 'NaN' },
      'malformed signature': { ...signed(own), 'webhook-signature': 'v1, é v1' },
      'repeated type': { ...UNSIGNED, 'ce-type': ['other', UNSIGNED['ce-type']] },
      'expecting 100 Continue': { ...signed(OTHER_SECRET), expect: '100-continue' }
    }
    for (const route of ROUTES) {
      for (const [name, headers] of Object.entries(cases)) {
        const response = await post(app.url + route, headers)
        assert.equal(response.status, 401, `${route}: ${name}`)
        assert.doesNotMatch(response.text, /whsec_|v1,/)
      }
    }
    await assert.rejects(post(app.url, { ...UNSIGNED, connection: 'upgrade', upgrade: 'websocket' }, ''))
    assert.deepEqual(await app.handled(), [])
  })

  test('reject unsigned structured callbacks, however they are encoded', async (t) => {
    const app = await start(t, { MILLPOND_SIGNING_SECRET: await secret('show') })
    const body = await structuredCallback()
    const cases = [
      [STRUCTURED, body],
      [STRUCTURED, `\ufeff${body}`],
      [STRUCTURED, body.replace('vercel', '\\u0076ercel')],
      [STRUCTURED, body.replace('{', '{"type":"other",')],
      [{ ...STRUCTURED, 'ce-type': 'other' }, body],
      [{ ...STRUCTURED, 'content-encoding': 'gzip' }, gzipSync(body)],
      [{ 'content-type': 'application/json; x=application/cloudevents+json' }, body],
      [{ 'content-type': ['application/json', 'application/cloudevents+json'] }, body],
      [{ 'content-type': 'application/cloudevents+json; charset=utf-7' }, body.replace('vercel', '+AHY-ercel')]
    ]
    for (const route of ROUTES) {
      for (const [headers, encoded] of cases) assert.equal((await post(app.url + route, headers, encoded)).status, 401)
    }
    assert.deepEqual(await app.handled(), [])
  })

  test('leave other requests alone', async (t) => {
    const app = await start(t, { MILLPOND_SIGNING_SECRET: await secret('show') })
    const event = JSON.stringify({ type: 'com.example.paid', source: '/shop', id: '1' })
    const cases = [
      [{}, 'x'.repeat(2 * 1024 * 1024)],
      [{ 'ce-type': 'com.example.paid' }, BODY],
      [{ 'webhook-id': '1', 'webhook-timestamp': '1', 'webhook-signature': 'v1,another-sender' }, BODY],
      [STRUCTURED, event],
      [STRUCTURED, ''],
      [{ 'content-type': 'application/cloudevents+json; charset=UTF-8' }, event]
    ]
    for (const [headers, body] of cases) assert.deepEqual(await post(app.url, headers, body), { status: 200, text: body })
    assert.equal((await post(app.url, { connection: 'upgrade', upgrade: 'websocket' }, '')).status, 200)
  })

  test('receive a signed body unchanged, up to a size limit', async (t) => {
    const own = await secret('show')
    const app = await start(t, { MILLPOND_SIGNING_SECRET: own })
    const echoed = { status: 200, text: BODY }
    assert.deepEqual(await post(app.url, signed(own), [...BODY]), echoed)
    assert.deepEqual(await post(app.url, { ...signed(own), expect: '100-continue' }), echoed)
    const largest = 'x'.repeat(1024 * 1024)
    assert.equal((await post(app.url, signed(own, { body: largest }), [largest])).status, 200)
    for (const headers of [signed(own, { body: `${largest}x` }), STRUCTURED]) {
      for (const body of [`${largest}x`, [largest, 'x']]) assert.equal((await post(app.url, headers, body)).status, 413)
    }
  })

  test('are verified over HTTP/2', async (t) => {
    const own = await secret('show')
    const app = await start(t, { MILLPOND_SIGNING_SECRET: own })
    const session = connect(app.http2Url).on('error', () => {})
    t.after(() => session.destroy())
    const open = (headers) => session.request({ ':method': 'POST', ...headers })
    const cancelled = open(signed(own)).on('error', () => {})
    await new Promise((resolve) => cancelled.write('{', resolve))
    cancelled.destroy()
    for (const [headers, status] of [[UNSIGNED, 401], [signed(OTHER_SECRET), 401], [signed(own), 200]]) {
      const stream = open(headers).end(BODY)
      const [response] = await once(stream, 'response')
      assert.equal(response[':status'], status)
      assert.equal(await text(stream) === BODY, status === 200)
    }
  })

  test('accept unsigned callbacks in both modes without the secret', async (t) => {
    const app = await start(t, {})
    await post(`${app.url}/newer/web`, UNSIGNED)
    await post(`${app.url}/newer/web`, STRUCTURED, await structuredCallback())
    assert.deepEqual(await app.handled(), [{ order: 7 }, 'structured'])
  })

  test('use a secret that is set after the preload has run', async (t) => {
    const app = await start(t, { LATE_SECRET: await secret('show') })
    assert.equal((await post(`${app.url}/newer/web`, UNSIGNED)).status, 401)
    assert.equal((await push(`${app.url}/newer/web`, 1)).succeeded, 1)
  })

  test('reject every push if the secret is empty or malformed', async (t) => {
    for (const MILLPOND_SIGNING_SECRET of ['', 'whsec_', `${await secret('show')}!`]) {
      const app = await start(t, { MILLPOND_SIGNING_SECRET })
      const { error } = await push(`${app.url}/newer/web`, 1)
      assert.match(error, /^HTTP 500.*MILLPOND_SIGNING_SECRET is invalid/)
      assert.doesNotMatch(error, /whsec_/)
      assert.deepEqual(await app.handled(), [])
    }
  })

  test('accept either secret during a rotation, and only the new one after it', async (t) => {
    const previous = await secret('show')
    const current = await secret('rotate', '--yes')
    const apps = []
    for (const MILLPOND_SIGNING_SECRET of [previous, current, `${OTHER_SECRET}, ${current}\n`]) apps.push(await start(t, { MILLPOND_SIGNING_SECRET }))
    const successes = () => Promise.all(apps.map(async ({ url }) => (await push(`${url}/newer/web`, 1)).succeeded))
    assert.deepEqual(await successes(), [1, 1, 1])
    await secret('rotate', '--yes')
    assert.deepEqual(await successes(), [0, 1, 1])
  })
})
