// Vercel's Node client against a server that requires credentials and serves TLS from a private CA.

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { fork } from 'node:child_process'
import { createHmac, randomUUID } from 'node:crypto'
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { ForbiddenError, UnauthorizedError } from '@vercel/queue'
import { entrances } from './apps.mjs'
import { directory } from './millpond.mjs'
import {
  Issuer, SecureServer, authority, createAuthority, inherited, jwt, rsaKeys, run, serveHttps
} from './secure-support.mjs'
import { Seen } from './seen.mjs'

const GROUP = 'workers'
// The group that `millpond deploy` derives from the path api/orders.js.
const DEPLOYED_GROUP = 'api_Sorders_Djs'
const WORKER = 'events:publish,events:write'
const HERE = fileURLToPath(new URL('.', import.meta.url))
const PRELOAD = new URL('../../../../../../sdk/vercel-preload/millpond-vercel.mjs', import.meta.url).href

// Vercel's runtime exposes the current request's headers here, and the client reads its token from them.
const requestContext = new AsyncLocalStorage()
globalThis[Symbol.for('@vercel/request-context')] = { get: () => requestContext.getStore() }

const newTopic = () => `t-${randomUUID()}`

/** Polls once and returns the payloads, which the client acknowledges. */
async function poll (poller, topic) {
  const payloads = []
  await poller.receive(topic, GROUP, (payload) => { payloads.push(payload) })
  return payloads
}

async function assertAcknowledged (poller, topic, messageId, group = GROUP) {
  const { reason } = await poller.receive(topic, group, () => assert.fail('delivered again'), { messageId })
  assert.equal(reason, 'already_processed')
}

async function assertRoundTrip (poller) {
  const topic = newTopic()
  const { messageId } = await poller.send(topic, { order: 7 })
  assert.deepEqual(await poll(poller, topic), [{ order: 7 }])
  await assertAcknowledged(poller, topic, messageId)
}

/** Asserts the client's error class and the server's reason. */
function assertRefused (call, type, reason) {
  return assert.rejects(call, (error) => {
    assert.ok(error instanceof type, error.stack)
    assert.match(error.message, reason)
    return true
  })
}

async function assertUnauthorized (poller, reason) {
  await assertRefused(poller.send(newTopic(), {}), UnauthorizedError, reason)
  await assertRefused(poll(poller, newTopic()), UnauthorizedError, reason)
}

/** Creates a project with one function that is triggered by `topic`. */
function project (topic) {
  const path = directory()
  mkdirSync(join(path, 'api'))
  writeFileSync(join(path, 'api/orders.js'), 'export const POST = () => {}\n')
  const functions = { 'api/orders.js': { experimentalTriggers: [{ type: 'queue/v2beta', topic }] } }
  writeFileSync(join(path, 'vercel.json'), JSON.stringify({ functions }))
  return path
}

describe('access keys over TLS', () => {
  const server = new SecureServer()
  let key
  before(async () => {
    await server.start()
    key = (await server.createKey(WORKER)).secret
  })
  after(() => server.stop())

  /** Starts an HTTPS app. `handled` records the payloads, and `tokens` the push tokens. */
  async function httpsApp (t, client, { entrance = 'web', handler, certificate } = {}) {
    const [handled, tokens] = [[], []]
    const callback = entrances[entrance](client, (payload) => {
      handled.push(payload)
      return handler?.(payload)
    })
    const app = await serveHttps((request, response, body) => {
      tokens.push(request.headers['x-vercel-oidc-token'])
      return requestContext.run({ headers: request.headers }, callback, request, response, body)
    }, certificate)
    t.after(app.close)
    return { ...app, handled, tokens }
  }

  /** Creates a trigger for a new topic and sends one message to it. */
  async function push (app, payload) {
    const topic = newTopic()
    await server.createTrigger(topic, GROUP, app.url)
    return { topic, ...await server.client(key).send(topic, payload) }
  }

  async function assertPushSettles (app, payload) {
    const { topic, messageId } = await push(app, payload)
    await app.statuses.count(1)
    assert.deepEqual([...app.statuses], [200])
    assert.deepEqual(app.handled, [payload])
    await assertAcknowledged(server.poller(key), topic, messageId)
  }

  const deploy = (secret, topic, url, deployment) =>
    server.command(secret, 'deploy', project(topic), '--app', url, '--deployment', deployment, '--yes')

  describe('polling', () => {
    test('a key sends, polls and acknowledges', () => assertRoundTrip(server.poller(key)))

    test('an unknown key is unauthorized', () => assertUnauthorized(server.poller(`${key}x`), /key is unknown/))

    // The client refuses to send without a token, so this test cannot use it.
    test('a request without a key is unauthorized', async () => {
      const response = await fetch(`${server.url}/api/v3/topic/orders`, { method: 'POST', body: '{}' })
      assert.match(await response.text(), /requires an access key/)
      assert.equal(response.status, 401)
    })

    test('a revoked key is unauthorized', async () => {
      const { secret, key_id: id } = await server.createKey(WORKER)
      await assertRoundTrip(server.poller(secret))
      await server.command(server.adminKey, 'key', 'revoke', id)
      await assertUnauthorized(server.poller(secret), /was revoked/)
    })

    test('sending needs events:publish and polling needs events:write', async () => {
      const producer = server.poller((await server.createKey('events:publish')).secret)
      const consumer = server.poller((await server.createKey('events:write')).secret)
      const topic = newTopic()
      await assertRefused(consumer.send(topic, 'refused'), ForbiddenError, /needs the scope events:publish/)
      await producer.send(topic, 'accepted')
      await assertRefused(poll(producer, topic), ForbiddenError, /needs the scope events:write/)
      assert.deepEqual(await poll(consumer, topic), ['accepted'])
      assert.deepEqual(await poll(consumer, topic), [])
    })
  })

  describe('pushes to an HTTPS target', () => {
    for (const entrance of Object.keys(entrances)) {
      test(`a ${entrance} handler settles with its own key`, async (t) => {
        await assertPushSettles(await httpsApp(t, server.client(key), { entrance }), { order: 7 })
      })
    }

    test('an app without a key settles and sends with the push token', async (t) => {
      const [client, topic] = [server.client(), newTopic()]
      const app = await httpsApp(t, client, { handler: (payload) => client.send(topic, payload) })
      await assertPushSettles(app, { order: 7 })
      assert.deepEqual(await poll(server.poller(key), topic), [{ order: 7 }])
    })

    test('an app without a key fetches a payload that is too large to push inline', async (t) => {
      await assertPushSettles(await httpsApp(t, server.client()), 'x'.repeat(300 << 10))
    })

    test('a push token cannot poll or use the native API', async (t) => {
      const app = await httpsApp(t, server.client())
      await assertPushSettles(app, {})
      const [token] = app.tokens
      await assertRefused(poll(server.poller(token), newTopic()), ForbiddenError, /push token may only/)
      await assert.rejects(server.command(token, 'queue', 'list'), { stderr: /push token may only/ })
    })

    test('a push token with another signature is unauthorized', async (t) => {
      const app = await httpsApp(t, server.client())
      await assertPushSettles(app, {})
      const altered = app.tokens[0].replace(/[^.]+$/, (signature) => 'A'.repeat(signature.length))
      await assertUnauthorized(server.poller(altered), /not signed by this server/)
    })

    test('a target with a certificate from another CA receives nothing', async (t) => {
      const app = await httpsApp(t, server.client(key), { certificate: createAuthority('Another CA').issue() })
      await push(app, {})
      await app.handshakeErrors.count(1)
      assert.deepEqual(app.tokens, [])
    })
  })

  describe('millpond deploy', () => {
    test('a key deploys an app, which then receives pushes', async (t) => {
      const [client, topic] = [server.client(key, { deploymentId: 'dpl_key' }), newTopic()]
      const app = await httpsApp(t, client)
      const { secret } = await server.createKey(`${WORKER},events:read`)
      await deploy(secret, topic, app.url, 'dpl_key')
      const { messageId } = await client.send(topic, { order: 7 })
      await app.statuses.count(1)
      assert.deepEqual([[...app.statuses], app.handled], [[200], [{ order: 7 }]])
      await assertAcknowledged(server.poller(key, { deploymentId: 'dpl_key' }), topic, messageId, DEPLOYED_GROUP)
    })

    test('a key for another environment deploys there, and the push token settles there', async (t) => {
      const environment = 'orgs/acme/projects/shop/envs/staging'
      await server.createEnvironment(environment)
      const { secret } = await server.createKey(`${WORKER},events:read`, '--parent', environment)
      const [app, topic] = [await httpsApp(t, server.client(undefined, { deploymentId: 'dpl_staging' })), newTopic()]
      await deploy(secret, topic, app.url, 'dpl_staging')
      const poller = server.poller(secret, { deploymentId: 'dpl_staging' })
      const { messageId } = await poller.send(topic, { order: 7 })
      await app.statuses.count(1)
      assert.deepEqual([[...app.statuses], app.handled], [[200], [{ order: 7 }]])
      await assertAcknowledged(poller, topic, messageId, DEPLOYED_GROUP)
    })

    test('deploying fails without a key or without events:publish', async (t) => {
      const { url } = await httpsApp(t, server.client(key))
      const { secret } = await server.createKey('events:write,events:read')
      await assert.rejects(deploy(undefined, newTopic(), url, 'dpl_refused'), { stderr: /requires an access key/ })
      await assert.rejects(deploy(secret, newTopic(), url, 'dpl_refused'), { stderr: /scope .*events:publish/ })
    })
  })

  describe('an unmodified app with the preload', () => {
    const environment = (variables) => ({
      ...inherited, MILLPOND_VERCEL_URL: server.url, NODE_EXTRA_CA_CERTS: authority.certFile, ...variables
    })

    test('MILLPOND_API_KEY lets it settle pushes and send', async (t) => {
      const env = environment({ MILLPOND_API_KEY: key, VERCEL_DEPLOYMENT_ID: 'dpl_preload' })
      const child = fork(join(HERE, 'unmodified.mjs'), [], { execArgv: ['--import', PRELOAD], env })
      t.after(() => child.kill('SIGKILL'))
      const events = new Seen()
      child.on('message', (event) => events.push(event))
      const { port } = await events.until(() => events.find((event) => event.port))
      await deploy(server.adminKey, 'orders', `http://127.0.0.1:${port}`, 'dpl_preload')

      // The app sends the next lower number until it reaches 0.
      await server.client(key, { deploymentId: 'dpl_preload' }).send('orders', { number: 2 })
      const field = (name) => events.map((event) => event[name]).filter(Boolean)
      await events.until(() => field('replied').length >= 3)
      assert.deepEqual(field('replied'), [200, 200, 200])
      assert.deepEqual(field('order').map(({ number }) => number), [2, 1, 0])
      const poller = server.poller(key, { deploymentId: 'dpl_preload' })
      for (const messageId of field('messageId')) await assertAcknowledged(poller, 'orders', messageId, DEPLOYED_GROUP)
    })

    test('without MILLPOND_API_KEY it is unauthorized', async () => {
      const script = "import { send } from '@vercel/queue'; await send('refused', {})"
      const args = ['--import', PRELOAD, '--input-type=module', '--eval', script]
      const sent = run(process.execPath, args, { cwd: HERE, env: environment() })
      await assert.rejects(sent, { stderr: /^UnauthorizedError: /m })
    })
  })
})

describe('OIDC', () => {
  const AUDIENCE = 'https://millpond.test'
  const [issuer, server] = [new Issuer(), new SecureServer()]
  before(async () => {
    await issuer.start()
    await server.start(
      '--oidc-issuer', issuer.url, '--oidc-audience', AUDIENCE,
      '--oidc-environment', 'orgs/acme/projects/{project}/envs/{environment}',
      '--oidc-require', 'owner=acme', '--oidc-scope-claim', 'scope'
    )
    for (const name of ['shop/envs/production', 'shop/envs/preview', 'blog/envs/production']) {
      await server.createEnvironment(`orgs/acme/projects/${name}`)
    }
  })
  after(() => {
    issuer.close()
    return server.stop()
  })

  const hoursFromNow = (hours) => Math.floor(Date.now() / 1000) + hours * 3600
  const claims = (overrides) => ({
    iss: issuer.url,
    aud: AUDIENCE,
    sub: 'owner:acme:project:shop:environment:production',
    exp: hoursFromNow(1),
    owner: 'acme',
    project: 'shop',
    environment: 'production',
    scope: 'events:publish events:write',
    ...overrides
  })
  const token = (overrides) => issuer.sign(claims(overrides))

  test('a valid token sends, polls and acknowledges, with signing keys from discovery', async () => {
    await assertRoundTrip(server.poller(token()))
    assert.deepEqual(issuer.requested.slice(0, 2), ['/.well-known/openid-configuration', '/keys'])
  })

  test('the client finds the token in VERCEL_OIDC_TOKEN', async (t) => {
    process.env.VERCEL_OIDC_TOKEN = token()
    t.after(() => delete process.env.VERCEL_OIDC_TOKEN)
    await assertRoundTrip(server.poller())
  })

  test('a token polls only the environment that its claims map to', async () => {
    const { secret } = await server.createKey(WORKER, '--parent', 'orgs/acme/projects/shop/envs/production')
    const topic = newTopic()
    await server.poller(secret).send(topic, { order: 7 })
    assert.deepEqual(await poll(server.poller(token({ environment: 'preview' })), topic), [])
    assert.deepEqual(await poll(server.poller(token({ project: 'blog' })), topic), [])
    assert.deepEqual(await poll(server.poller(token()), topic), [{ order: 7 }])
  })

  // The classic algorithm confusion: the issuer's public key serves as the HMAC secret.
  const hmac = (input) =>
    createHmac('sha256', issuer.keys.publicKey.export({ type: 'spki', format: 'pem' })).update(input).digest()

  const refused = [
    ['another issuer', () => token({ iss: `${issuer.url}/other` }), /iss claim/],
    ['another audience', () => token({ aud: 'https://other.test' }), /aud claim/],
    ['an expiry in the past', () => token({ exp: hoursFromNow(-1) }), /expired/],
    ['no expiry', () => token({ exp: undefined }), /no exp claim/],
    ['a start in the future', () => token({ nbf: hoursFromNow(1), exp: hoursFromNow(2) }), /not valid yet/],
    ['a signature from another key', () => issuer.sign(claims(), rsaKeys().privateKey), /signature is invalid/],
    ['alg none', () => jwt({ alg: 'none', kid: issuer.kid }, claims(), () => Buffer.alloc(0)), /not a signed JWT/],
    ['alg HS256', () => jwt({ alg: 'HS256', kid: issuer.kid }, claims(), hmac), /public-key algorithm/],
    ['another value for a required claim', () => token({ owner: 'other' }), /owner claim/],
    ['a missing required claim', () => token({ owner: undefined }), /owner claim/],
    ['a missing environment claim', () => token({ environment: undefined }), /no environment claim/]
  ]
  for (const [fault, create, reason] of refused) {
    test(`a token with ${fault} is unauthorized`, () => assertUnauthorized(server.poller(create()), reason))
  }

  test('a scope that the scope claim omits is forbidden', async () => {
    const [producer, topic] = [server.poller(token({ scope: ['events:publish'] })), newTopic()]
    await producer.send(topic, {})
    await assertRefused(poll(producer, topic), ForbiddenError, /needs the scope events:write/)
  })

  test('the scope claim cannot add a scope', async () => {
    await assertRefused(server.poller(token({ scope: 'admin' })).send(newTopic(), {}), ForbiddenError, /has none/)
  })

  test('signing keys can come from a JWKS file', async (t) => {
    const [file, iss] = [join(directory(), 'jwks.json'), `${issuer.url}/offline`]
    writeFileSync(file, JSON.stringify(issuer.jwks))
    const own = await new SecureServer().start('--oidc-issuer', iss, '--oidc-audience', AUDIENCE, '--oidc-jwks', file)
    t.after(() => own.stop())
    await assertRoundTrip(own.poller(token({ iss })))
    await assertUnauthorized(own.poller(issuer.sign(claims({ iss }), rsaKeys().privateKey)), /signature is invalid/)
    assert.deepEqual(issuer.requested.filter((path) => path.startsWith('/offline')), [])
  })
})

describe('certificate reload', { concurrency: true }, () => {
  async function start (t) {
    const server = await new SecureServer().start()
    t.after(() => server.stop())
    assert.equal(await server.fingerprint(), server.certificate.fingerprint)
    return server
  }

  /** Replaces a file atomically, so that the server never reads it half written. */
  function replace (file, contents) {
    writeFileSync(`${file}.new`, contents)
    renameSync(`${file}.new`, file)
  }

  async function assertRenews (server) {
    const renewed = authority.issue()
    replace(server.certificate.certFile, renewed.cert)
    replace(server.certificate.keyFile, renewed.key)
    const deadline = Date.now() + 60_000
    while (await server.fingerprint() !== renewed.fingerprint) {
      assert.ok(Date.now() < deadline, 'new connections still see the old certificate')
      await setTimeout(50)
    }
    await assertRoundTrip(server.poller(server.adminKey))
  }

  test('new connections see a replaced certificate', async (t) => assertRenews(await start(t)))

  const faults = [
    ['a broken certificate file', 'certFile', () => 'not a certificate'],
    ['a key that does not match', 'keyFile', () => authority.issue().key]
  ]
  for (const [fault, file, contents] of faults) {
    test(`${fault} leaves the old certificate in use until it is fixed`, async (t) => {
      const server = await start(t)
      replace(server.certificate[file], contents())
      await server.log.until((lines) => lines.some((line) => line.includes('cannot reload the TLS certificate')))
      assert.equal(await server.fingerprint(), server.certificate.fingerprint)
      await assertRoundTrip(server.poller(server.adminKey))
      await assertRenews(server)
    })
  }
})
