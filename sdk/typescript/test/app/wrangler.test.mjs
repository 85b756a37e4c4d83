// What Workers projects use around their queues: bindings, env sections, runtime APIs and a proxy.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { get } from 'node:http'
import { json } from 'node:stream/consumers'
import { test } from 'node:test'

import { QUEUES, useProjects } from './workers-project.mjs'

const create = useProjects()

test('deploy names each missing binding, and using one throws an error that names it', async (t) => {
  const config = {
    kv_namespaces: [
      { binding: 'KV', id: '1' },
      { binding: 'CACHE', id: '2' },
      { binding: 'SPARE', id: '3' }
    ],
    d1_databases: [{ binding: 'DB' }],
    durable_objects: { bindings: [{ name: 'ROOMS', class_name: 'Room' }] },
    ai: { binding: 'AI' },
    r2_buckets: [{ binding: 'FILES' }]
  }
  const code = `import { DurableObject } from 'cloudflare:workers'
    export class Room extends DurableObject {}
    const attempt = (use) => { try { use() } catch (error) { return error.message } }
    export default { async fetch(_, env) {
      if (env.SPARE) await env.SPARE.get('a')
      await env.CACHE?.get('a')
      const files = env.FILES
      if (files) await files.get('a')
      const uses = [() => env.KV.get('a'), () => env.DB.prepare(''), () => env.ROOMS.get(), () => env.AI.run()]
      return Response.json(uses.map(attempt))
    } }`
  const project = await create(t, config, code)
  const { stderr } = await project.deploy()
  const named = (effect) =>
    [...stderr.matchAll(new RegExp(`env\\.(\\w+) will not work.*${effect}`, 'g'))].map((m) => m[1])
  assert.deepEqual(
    [named('throws'), named('undefined')],
    [
      ['KV', 'DB', 'ROOMS', 'AI'],
      ['CACHE', 'SPARE', 'FILES']
    ]
  )
  assert.deepEqual(await (await project.start('host')).json(), [
    'env.KV.get is not available: Millpond does not provide kv_namespaces bindings',
    'env.DB.prepare is not available: Millpond does not provide d1_databases bindings',
    'env.ROOMS.get is not available: Millpond does not provide durable_objects bindings',
    'env.AI.run is not available: Millpond does not provide ai bindings'
  ])
})

test('a WorkerEntrypoint class runs, with the env and waitUntil of cloudflare:workers', async (t) => {
  const code = `import { env, waitUntil, WorkerEntrypoint } from 'cloudflare:workers'
    const greeting = env.GREETING
    export default class extends WorkerEntrypoint {
      calls = 0
      fetch = async () => (await this.env.JOBS.send(1), Response.json([greeting, ++this.calls]))
      queue() { waitUntil(Promise.reject(new Error('later'))) }
    }`
  const project = await create(t, { queues: QUEUES, vars: { GREETING: 'hi' } }, code)
  assert.equal((await project.deploy()).stderr, '')
  const host = await project.start('host')
  assert.deepEqual(
    [await host.json(), await host.json()],
    [
      ['hi', 1],
      ['hi', 1]
    ]
  )
  await host.until(/of jobs: failed: waitUntil: Error: later/)
})

test('the globals of the Workers runtime work', async (t) => {
  const code = `const bytes = (text) => new TextEncoder().encode(text)
    const equal = (a, b) => {
      try { return crypto.subtle.timingSafeEqual(bytes(a), bytes(b).buffer) } catch (e) { return e.name }
    }
    const through = (stream) => new Response(new Response('abc').body.pipeThrough(stream)).text().catch((e) => e.name)
    export default { async fetch() {
      await scheduler.wait(1)
      const digest = new crypto.DigestStream('SHA-1')
      await new Response('abc').body.pipeTo(digest)
      const streams = [new IdentityTransformStream(), ...[3, 2, 4].map((length) => new FixedLengthStream(length))]
      return Response.json([
        [equal('a', 'a'), equal('a', 'b'), equal('a', 'ab')],
        [self === globalThis, typeof navigator.userAgent, Buffer.from(await digest.digest).toString('hex', 0, 4)],
        await Promise.all(streams.map(through))
      ])
    } }`
  const project = await create(t, {}, code)
  await project.deploy()
  assert.deepEqual(await (await project.start('host')).json(), [
    [true, false, 'TypeError'],
    [true, 'string', 'a9993e36'],
    ['abc', 'abc', 'TypeError', 'TypeError']
  ])
})

test('--env selects a section, and deploy says when queues are only there', async (t) => {
  const config = { vars: { TOP: 1 }, env: { production: { queues: QUEUES, vars: { OWN: 1 } }, staging: {} } }
  const code = 'export default { fetch: (_, env) => Response.json(Object.keys(env)), queue() {} }'
  const project = await create(t, config, code, { '.dev.vars': 'A=1', '.dev.vars.production': 'B=1' })
  assert.match((await project.deploy('--dry-run')).stderr, /which has no queues; .* pass --env production\n/)
  assert.match((await project.deploy('--dry-run', '--env', 'staging')).stderr, /env.staging.vars is not set/)
  const unknown = await project.run('deploy', '--env', 'prod')
  assert.match(unknown.stderr, /--env is "prod", expected one of production, staging/)
  assert.equal(unknown.code, 2)

  const { stdout, stderr } = await project.deploy('--env', 'production')
  assert.match(stdout + stderr, /consumers: jobs\ndeployed app-production as version 1\n$/)
  assert.match((await project.run('host')).stderr, /pass --env production/)
  assert.deepEqual(await (await project.start('host', ['--env', 'production'])).json(), ['OWN', 'JOBS'])
  assert.deepEqual(await (await project.start('dev', ['--env', 'production'])).json(), ['OWN', 'B', 'JOBS'])
})

test('deploy reports the handlers that the config needs and the code lacks', async (t) => {
  const config = { queues: QUEUES, triggers: { crons: ['0 0 29 2 *'] } }
  const project = await create(t, config, 'export function queue() {}\nexport default { fetch() {} }')
  const { stdout, stderr } = await project.deploy('--json')
  assert.match(stderr, /no queue handler, so the messages of jobs will not be consumed\n.*no scheduled handler/)
  assert.equal(JSON.parse(stdout).warnings.length, 2)
})

test('X-Forwarded-* headers count only with --trust-proxy, and idle connections stay open', async (t) => {
  const code = "export default { fetch: ({ url, headers }) => Response.json([url, headers.get('cf-connecting-ip')]) }"
  const project = await create(t, {}, code)
  await project.deploy()
  const headers = {
    'x-forwarded-proto': 'https',
    'x-forwarded-host': 'client.example, app.example',
    'x-forwarded-for': '192.0.2.1, 192.0.2.2'
  }
  const request = async ({ url }, headers) => (await once(get(`${url}/a?b`, { headers }), 'response'))[0]
  const [plain, trusting] = [await project.start('host'), await project.start('host', ['--trust-proxy'])]
  const response = await request(plain, headers)
  assert.equal(response.headers['keep-alive'], 'timeout=120')
  assert.deepEqual(await json(response), [`${plain.url}/a?b`, null])
  const proxied = await request(trusting, { ...headers, 'CF-Connecting-IP': '192.0.2.3' })
  assert.deepEqual(await json(proxied), ['https://app.example/a?b', '192.0.2.2'])
  assert.deepEqual(await json(await request(trusting, {})), [`${trusting.url}/a?b`, '127.0.0.1'])
  assert.equal((await request(trusting, { 'x-forwarded-host': 'a/b' })).resume().statusCode, 400)
})
