/* global gate */

import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'

import { build } from '../../dist/app/bundle.js'
import { startMock } from '../support/mock.mjs'
import { temporaryDirectory } from '../support/server.mjs'
import { controlTimers, useApps } from './host-support.mjs'

const newApp = useApps()

async function serve(t, code, options) {
  const app = await newApp(t)
  await app.deploy(code, options)
  const { url } = await app.start()
  return { app, url, get: (path, init) => fetch(url + path, init) }
}

/** Writes `request` to a socket and returns all that the host sends before it closes the connection. */
function exchange(url, request) {
  const socket = connect(new URL(url).port, '127.0.0.1')
  socket.write(request)
  return text(socket)
}

test('a handler gets a standard request and vars, and its response is sent whole', async (t) => {
  const handlers = {
    async fetch(request, env, ctx) {
      ctx.passThroughOnException()
      if (request.method === 'DELETE') return new Response(null, { status: 204 })
      const { method, url } = request
      const headers = [
        ['set-cookie', 'a=1; Path=/'],
        ['set-cookie', 'b=2']
      ]
      const seen = { method, url, header: request.headers.get('x-a'), body: await request.text(), v: env.V }
      return Response.json(seen, { status: 201, statusText: 'Stored', headers })
    }
  }
  const { url, get } = await serve(t, handlers, { vars: { V: { n: [1] } } })

  const response = await get('//a/b?c=d', { method: 'PUT', headers: { 'x-a': '1' }, body: 'grüß' })
  assert.deepEqual([response.status, response.statusText], [201, 'Stored'])
  assert.deepEqual(response.headers.getSetCookie(), ['a=1; Path=/', 'b=2'])
  const expected = { method: 'PUT', url: `${url}//a/b?c=d`, header: '1', body: 'grüß', v: { n: [1] } }
  assert.deepEqual(await response.json(), expected)
  assert.equal((await get('/', { method: 'DELETE' })).status, 204)
  assert.equal((await get('/', { method: 'HEAD' })).status, 201)
  assert.match(await exchange(url, 'GET / HTTP/1.0\r\nHost: a/b\r\n\r\n'), /^HTTP\/1.1 400 /)
  assert.match(await exchange(url, 'TRACE / HTTP/1.0\r\n\r\n'), /^HTTP\/1.1 405 /)
})

test('bodies are streamed in both directions, and a disconnect cancels the response', async (t) => {
  const { app, url, get } = await serve(t, {
    async fetch(request) {
      const { pathname } = new URL(request.url)
      if (pathname === '/echo') return new Response(request.body)
      if (pathname === '/partly') return new Response(String((await request.body.getReader().read()).done))
      request.signal.addEventListener('abort', () => console.log('aborted'))
      const start = (controller) => controller.enqueue(new TextEncoder().encode('first'))
      return new Response(new ReadableStream({ start, cancel: () => console.log('cancelled') }))
    }
  })

  const body = randomBytes(4 << 20)
  const digest = (bytes) => createHash('sha256').update(bytes).digest('hex')
  const echo = await get('/echo', { method: 'POST', body })
  assert.equal(digest(Buffer.from(await echo.arrayBuffer())), digest(body))

  const unread = `POST /partly HTTP/1.1\r\nHost: a\r\nContent-Length: ${1 << 20}\r\n\r\n${'x'.repeat(1 << 20)}`
  const next = 'POST /echo HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 4\r\n\r\nnext'
  assert.match(await exchange(url, unread + next), /false.*HTTP\/1.1 200 .*next/s)

  const reader = (await get('/endless')).body.getReader()
  assert.equal(Buffer.from((await reader.read()).value).toString(), 'first')
  await reader.cancel()
  await app.stdout.until(/^(aborted|cancelled)$/, 2)
  assert.equal(app.stderr.text, '')
})

test('a compressed response of another server can be passed through', async (t) => {
  const compressed = gzipSync('upstream')
  const upstream = await startMock(t, (_, response) => {
    response.writeHead(200, { 'content-encoding': 'gzip', 'content-length': compressed.length }).end(compressed)
  })
  const handlers = {
    async fetch(request, env) {
      const response = await fetch(env.UPSTREAM)
      return new Response(response.body, response)
    }
  }
  const { get } = await serve(t, handlers, { vars: { UPSTREAM: upstream.url } })
  assert.equal(await (await get('/')).text(), 'upstream')
})

test('a failing handler gives a 500 or a broken body, and is logged', async (t) => {
  const { app, get } = await serve(t, {
    async fetch(request, env, ctx) {
      const { pathname } = new URL(request.url)
      if (pathname === '/throw') throw new Error('thrown')
      if (pathname === '/string') return 'text'
      if (pathname === '/length') return new Response('long', { headers: { 'content-length': '2' } })
      if (pathname === '/stream') return new Response(new ReadableStream({ pull: (c) => c.error(new Error('cut')) }))
      ctx.waitUntil(gate(env, 'later').then(() => Promise.reject(new Error('later'))))
      Promise.reject(new Error('floating'))
      return new Response('ok')
    }
  })

  for (const path of ['/throw?secret', '/string']) {
    const response = await get(path)
    assert.deepEqual([response.status, await response.text()], [500, 'Internal Server Error\n'])
  }
  for (const path of ['/stream', '/length']) await assert.rejects(get(path).then((response) => response.text()))
  assert.equal(await (await get('/')).text(), 'ok')
  app.open('later')
  await app.stderr.until(/^millpond: waitUntil failed: Error: later/)
  await app.stderr.until(/^millpond: GET \/throw failed: Error: thrown/)
  await app.stderr.until(/^millpond: GET \/string failed: TypeError: .* did not return a Response/)
  await app.stderr.until(/^millpond: GET \/stream failed: Error: cut/)
  await app.stderr.until(/^millpond: GET \/length failed: .*content-length/)
  await app.stderr.until(/^millpond: unhandled rejection: Error: floating/)
  assert.doesNotMatch(app.stderr.text, /replacing/)
})

test('the request that follows the 500 of an exit goes to a new thread', async (t) => {
  const { get } = await serve(t, {
    fetch(request) {
      // A large heap makes the thread slow to exit.
      globalThis.kept = Array.from({ length: 200_000 }, (_, index) => ({ index }))
      if (request.url.endsWith('/exit')) process.exit(3)
      return new Response(null, { status: 204 })
    }
  })
  for (let round = 0; round < 5; round++) {
    assert.equal((await get('/exit')).status, 500)
    assert.equal((await get('/')).status, 204)
  }
})

test('a fetch thread that exits or blocks is replaced', async (t) => {
  const fire = controlTimers(t, 30_000)
  const { app, get } = await serve(t, {
    fetch(request) {
      const { pathname } = new URL(request.url)
      console.log(pathname)
      if (pathname === '/exit') process.exit(3)
      while (pathname === '/block');
      return new Response('ok')
    }
  })

  assert.equal((await get('/exit')).status, 500)
  await app.stderr.until(/replacing the fetch thread: the thread exited with code 3$/)
  const blocked = get('/block')
  await app.stdout.until(/^\/block$/)
  await fire()
  assert.equal((await blocked).status, 500)
  await app.stderr.until(/replacing the fetch thread: the thread was blocked for 30 s$/)
  assert.equal(await (await get('/')).text(), 'ok')
})

test('an app without a fetch handler responds 404, and one that does not load 500', async (t) => {
  const app = await newApp(t)
  await app.deploy({ queue() {} })
  const host = await app.start()
  assert.equal((await fetch(host.url)).status, 404)

  await app.deploy('throw new RangeError("at the top")')
  await host.refresh()
  assert.match(app.stderr.text, /version 2: the code does not load: RangeError: at the top/)
  assert.equal((await fetch(host.url)).status, 500)
})

test('stack traces show TypeScript lines, and the bundle is private and temporary', async (t) => {
  const app = await newApp(t)
  const source = `import { statSync } from 'node:fs'
    interface Unused { lines: 'that the bundle does not have' }
    const mode: number = statSync(new URL('.', import.meta.url)).mode & 0o777
    let optional = 'missing'
    try { optional = require('planted') } catch {}
    export default {
      fetch: (): Response => Response.json({ mode, optional }),
      queue(): void { throw new Error('on line 8') }
    }`
  writeFileSync(join(app.directory, 'index.ts'), source)
  await app.deploy((await build(app.directory)).bundle, { consumer: {} })
  const TMPDIR = temporaryDirectory()
  mkdirSync(join(TMPDIR, 'node_modules'))
  writeFileSync(join(TMPDIR, 'node_modules/planted.js'), 'module.exports = "loaded"')
  const host = app.spawn({ env: { TMPDIR } })

  assert.deepEqual(await (await fetch(await host.url())).json(), { mode: 0o700, optional: 'missing' })
  await app.send([1])
  const [line] = await app.stderr.until(/batch \d+ of jobs: failed: Error: on line 8 at /)
  assert.ok(line.includes(`${join(app.directory, 'index.ts')}:8:`), line)
  host.child.kill('SIGKILL')
  await once(host.child, 'exit')
  assert.deepEqual(readdirSync(TMPDIR), ['node_modules'])
})
