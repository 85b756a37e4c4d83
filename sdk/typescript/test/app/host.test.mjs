/* global gate */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { startHost } from '../../dist/app/host/host.js'
import { startProxy } from '../support/proxy.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { controlTimers, projectDirectory, summary, TestApp, useApps } from './host-support.mjs'

const newApp = useApps()

/** Both handlers print the version's `NAME`, and wait for the gate that the path or the first body names. */
const GATED = {
  async fetch(request, env) {
    const name = new URL(request.url).pathname.slice(1)
    if (name) console.log(`${env.NAME} serves ${name}`)
    if (name) await gate(env, name)
    return new Response(env.NAME)
  },
  async queue({ messages: [{ body, attempts }] }, env) {
    console.log(`${env.NAME} runs ${body}, attempt ${attempts}`)
    await gate(env, body)
  }
}

function deployGated(app, NAME, consumer) {
  return app.deploy(GATED, { vars: { NAME }, consumer: { max_batch_size: 1, max_retries: 0, ...consumer } })
}

const body = async (url) => (await fetch(url)).text()

test('the host refuses to start without its own app or a usable address', async (t) => {
  const app = await newApp(t)
  assert.equal(await app.spawn().exited, 1)
  assert.match(app.stderr.text, /nothing is deployed; run `npx millpond deploy /)
  assert.equal(await app.spawn({ listen: '127.0.0.1:65536' }).exited, 2)
  assert.match(app.stderr.text, /--listen is "127.0.0.1:65536", expected HOST:PORT/)
  assert.equal(app.stdout.text, '')

  await app.deploy(GATED)
  const options = { connection: app.connection, directory: app.directory, listen: '127.0.0.1:0' }
  const otherName = startHost({ ...options, directory: projectDirectory('other') })
  await assert.rejects(otherName, /the deployed app is "app", not "other"; .*--shared` or .*--replace`$/)
  const usedPort = startHost({ ...options, listen: new URL(app.server.url).host })
  await assert.rejects(usedPort, /EADDRINUSE.*choose another address with --listen$/)
})

test('work in flight finishes on the old code after a deploy, and a rollback is followed', async (t) => {
  const app = await newApp(t)
  await deployGated(app, 'old')
  const host = await app.start()
  await app.send(['first', 'second'])
  const slow = body(`${host.url}/slow`)
  await app.stdout.until(/^old (runs first|serves slow)/, 2)

  await deployGated(app, 'new')
  await host.refresh()
  assert.equal(await body(host.url), 'new')
  for (const name of ['slow', 'first', 'second']) app.open(name)
  assert.equal(await slow, 'old')
  const batches = (await app.ended(2)).map((batch) => [batch.version, ...summary(batch)])
  assert.deepEqual(batches, [
    [1, 'ok', 1, 0, 0],
    [2, 'ok', 1, 0, 0]
  ])
  assert.deepEqual(await app.stdout.until(/runs/), ['old runs first, attempt 1', 'new runs second, attempt 1'])

  await app.api.rollback(1)
  await eventually('the rollback is followed', async () => (await body(host.url)) === 'old')
  assert.deepEqual(app.stderr.lines, ['millpond: switched to version 2', 'millpond: switched to version 1'])
})

test('the host is suspended while an app with another name is deployed', async (t) => {
  const app = await newApp(t)
  await deployGated(app, 'own')
  const host = await app.start()

  await app.deploy(GATED, { name: 'other', replace: true })
  await app.stderr.until(/^millpond: suspended: the deployed app is "other", not "app"/)
  assert.equal((await fetch(host.url)).status, 503)
  await app.deploy(GATED, { replace: true, vars: { NAME: 'back' } })
  await host.refresh()
  assert.equal(await body(host.url), 'back')
})

test('a stop loses the batches that outlast its grace period, and a second stop ends that period', async (t) => {
  const app = await newApp(t)
  await deployGated(app, 'v1', { max_concurrency: 2 })
  const host = await app.start()
  await app.send(['quick', 'stuck', 'waiting'])
  await app.stdout.until(/runs/, 2)

  const fire = controlTimers(t, 5000)
  const stopped = host.stop()
  app.open('quick')
  await app.ended(1)
  await fire()
  await stopped
  assert.deepEqual(
    (await app.ended(2)).map(({ outcome }) => outcome),
    ['ok', 'lost']
  )
  assert.deepEqual(await app.depth(), [2, 0, 0])
  await assert.rejects(fetch(host.url))

  const next = await app.start()
  await app.stdout.until(/runs/, 4)
  await Promise.all([next.stop(), next.stop()])
  assert.deepEqual(await app.depth(), [2, 0, 0])
})

test('signals end the command with code 0, and the next host gets the first attempt again', async (t) => {
  const app = await newApp(t)
  await deployGated(app, 'v1')
  await app.send(['stuck'])
  const first = app.spawn()
  const pending = fetch(`${await first.url()}/never`).then(
    ({ status }) => status,
    () => 500
  )
  await app.stdout.until(/runs|serves/, 2)

  first.child.kill('SIGTERM')
  await app.stderr.until(/stopping; send the signal again/)
  // A signal right after the first counts as a duplicate from npx.
  await sleep(100)
  first.child.kill('SIGINT')
  await app.stderr.until(/of jobs: lost: the host stopped$/)
  assert.equal(await first.exited, 0)
  assert.equal(await pending, 500)

  app.open('stuck')
  const second = app.spawn()
  assert.deepEqual(
    (await app.ended(2)).map(({ outcome }) => outcome),
    ['lost', 'ok']
  )
  assert.deepEqual(await app.stdout.until(/runs/, 2), Array(2).fill('v1 runs stuck, attempt 1'))
  await app.stdout.until(/^listening on/, 2)
  second.child.kill('SIGINT')
  assert.equal(await second.exited, 0)
})

test('a batch that ends during a server outage is settled afterwards, and the outage is logged once', async (t) => {
  const server = await startServer()
  const app = await TestApp.create(t, server)
  t.after(() => server.stop())
  await deployGated(app, 'v1', { max_concurrency: 2 })
  const host = await app.start()
  await app.send(['first'])
  await app.stdout.until(/runs first/)

  await server.stop('SIGKILL')
  app.open('first')
  await app.stderr.until(/Millpond server at .*; retrying$/)
  assert.equal(await body(host.url), 'v1')
  await server.restart()
  app.open('second')
  await app.send(['second'])

  assert.deepEqual((await app.ended(2)).map(summary), Array(2).fill(['ok', 1, 0, 0]))
  await app.stderr.until(/reconnected to the server$/)
  // The kill can interrupt a lease call.
  const lines = app.stderr.lines.filter((line) => !line.includes('unknown outcome'))
  assert.equal(lines.length, 2, app.stderr.text)
})

test('a host waits without leasing, so one that is cut off behind a proxy takes no batch', async (t) => {
  const app = await newApp(t)
  await deployGated(app, 'v1')
  const proxy = await startProxy(t, app.server.url)
  await app.start(await app.connect(proxy.url))
  await eventually('the host is waiting', async () => {
    const { workers } = await app.connection.request('GET', '/workers')
    return workers[0]?.queues[0].waiting
  })
  proxy.refuse = () => 503
  app.open('first')
  await app.send(['first'])
  await eventually('the host is woken', () => proxy.requests.some(({ url }) => url.endsWith(':lease')))
  assert.deepEqual(await app.depth(), [1, 0, 0])
  proxy.refuse = () => {}
  assert.deepEqual((await app.ended(1)).map(summary), [['ok', 1, 0, 0]])
})
