import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { Millpond } from '../../dist/index.js'
import { blocks } from '../support/page.mjs'
import { startProxy } from '../support/proxy.mjs'
import { repository, startServer } from '../support/server.mjs'
import { bundle, startWorkerd } from './runtimes.mjs'
import { messagesOf, runScenarios } from './scenarios.mjs'

test("the edge client is under 50 KB without Node's modules", async (t) => {
  const code = await bundle('edge', '', "export * from 'millpond/edge'")
  t.diagnostic(`${Buffer.byteLength(code)} bytes`)
  assert.ok(Buffer.byteLength(code) < 50_000)
  assert.doesNotMatch(code, /\bBuffer\b|\bsetImmediate\b|\bprocess\.env\b/)
})

for (const client of ['edge', 'main']) {
  test(`the ${client} client on workerd`, (t) => runScenarios(t, client, startWorkerd))
}

test('the main client refuses an attached server on workerd', async (t) => {
  const source = `import { Millpond } from 'millpond/edge'
    export default { fetch: () => Millpond.connect({ dataDir: 'data' }).catch((error) => new Response(error.message)) }`
  const url = await startWorkerd(t, await bundle('main', '', source), 'main')
  assert.match(await (await fetch(url)).text(), /^url must be/)
})

test("the edge client's cancel and retry wait for the server, and are sent once", async (t) => {
  const server = await startServer()
  t.after(() => server.stop())
  const proxy = await startProxy(t, server.url)
  const url = await startWorkerd(t, await bundle('edge', proxy.url), 'edge')
  const call = async (method, id, ...args) =>
    (await fetch(url, { method: 'POST', body: JSON.stringify({ method, id, args, queue: 'q' }) })).json()
  const { id } = (await call('enqueue', null, 1)).value
  for (const [method, value] of Object.entries({ retry: false, cancel: true })) {
    // To workerd, a refused connection is the same as one that closes without a response.
    let failures = 2
    proxy.refuse = () => failures-- > 0 && Promise.reject(new Error('closed'))
    assert.deepEqual(await call(method, id), { value })
  }
  proxy.drop = ({ verbs }) => verbs.includes('retry')
  assert.equal((await call('retry', id)).error.code, 'connection_lost')
  assert.equal(proxy.requests.filter(proxy.drop).length, 2)
})

test("the guide's Worker sends and follows a job", async (t) => {
  const server = await startServer()
  const backend = new Millpond({ url: server.url })
  t.after(() => backend.close().then(() => server.stop()))
  backend.task('summarize', ({ text }) => text.slice(0, 5))
  await backend.work()
  const [source] = blocks(readFileSync(join(repository, 'docs/guides/send-from-the-edge.md'), 'utf8'), 'ts')
  const url = await startWorkerd(t, await bundle('edge', '', source), 'edge', { MILLPOND_URL: server.url })
  const { id } = await (await fetch(url, { method: 'POST', body: 'Hello, world' })).json()
  assert.equal(messagesOf(await (await fetch(`${url}/?job=${id}`)).text()).at(-1).output, 'Hello')
})

test("the guide's encryption works on workerd", async (t) => {
  const server = await startServer()
  const backend = new Millpond({ url: server.url })
  t.after(() => backend.close().then(() => server.stop()))
  const [recipe] = blocks(readFileSync(join(repository, 'docs/guides/encrypt-job-data.md'), 'utf8'), 'ts')
  const source = `${recipe.replace("'millpond'", "'millpond/edge'").replace(/^const millpond.*/m, '')}
    const task = new Millpond({ url: SERVER_URL, codec: encryption('k:${btoa('k'.repeat(32))}') }).task('echo')
    export default { fetch: async (request) => (await task.enqueue('Ada')).eventsResponse(request) }`
  const queue = backend.jobQueue('echo')
  await queue.create()
  const response = fetch(await startWorkerd(t, await bundle('edge', server.url, source), 'edge'))
  const [job] = await queue.fetch({ waitMs: 20_000 })
  assert.match(job.data.$encoded, /^k\./)
  await queue.complete(job, { output: job.data })
  assert.equal(messagesOf(await (await response).text()).at(-1).output, 'Ada')
})
