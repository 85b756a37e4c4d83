/* global gate */
// Hosts with `--park-after`.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { describe, test } from 'node:test'

import { checkHealthPath } from '../../dist/app/host/http/server.js'
import { parseParkAfter } from '../../dist/app/host/parking.js'
import { withManifest } from '../../dist/app/manifest.js'
import { Millpond } from '../../dist/index.js'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { moduleOf, summary, TestApp, useApps } from './host-support.mjs'

const newApp = useApps()
const PARK_AFTER_MS = 100
const CRON = '0 0 29 2 *'
const body = async (url) => (await fetch(url)).text()
const state = (url) => body(`${url}/healthz?probe`)
const parked = (url) => eventually('the app is parked', async () => (await state(url)) === 'parked\n')
const loads = (app) => app.stdout.lines.filter((line) => line.startsWith('loads'))
const remove = (app, file) => rmSync(join(app.directory, file))
/** Timers of one delay fire in order, so an idle timer that is running in this process fires before this one. */
const afterIdleTimer = () => new Promise((resolve) => setTimeout(resolve, PARK_AFTER_MS))

const HANDLERS = {
  fetch(_, env) {
    return new Response(env.NAME)
  },
  queue({ messages }, env) {
    for (const message of messages) {
      console.log(`${env.NAME} runs ${message.body}, attempt ${message.attempts}`)
      if (message.body === 'retry' && message.attempts === 1) message.retry({ delaySeconds: 1 })
    }
  },
  scheduled() {
    console.log('runs cron')
  }
}

/** Deploys code whose load waits while the file `slow` exists, and throws if `broken` does. */
function deploy(app, { name = 'v1', handlers = HANDLERS, consumer = {} } = {}) {
  const exists = (file) => `existsSync(${JSON.stringify(join(app.directory, file))})`
  const code = `${moduleOf(handlers)}
console.log('loads ${name}')
while (${exists('slow')}) await new Promise((resolve) => setTimeout(resolve, 10))
if (${exists('broken')}) throw new Error('broken')
//# sourceMappingURL=`
  const bundle = withManifest(code, { crons: [CRON], unsupported: {}, secrets: [] })
  return app.deploy(bundle, { consumer, vars: { NAME: name } })
}

async function startParked(app, deployment) {
  await deploy(app, deployment)
  const host = await app.start(app.connection, { parkAfterMs: PARK_AFTER_MS, healthPath: '/healthz' })
  await parked(host.url)
  return host
}

function waiting(app, name) {
  return eventually(`the server lists the host as waiting for ${name}`, async () => {
    const { workers } = await app.connection.request('GET', '/workers')
    return workers.some(({ queues }) => queues.some(({ queue, waiting }) => queue === name && waiting))
  })
}

/** Sends an occurrence. Returns a function that waits until it has completed on its first attempt. */
async function trigger(t, app) {
  await waiting(app, 'app.crons')
  const millpond = await Millpond.connect({ url: app.server.url, environment: app.environment })
  t.after(() => millpond.close())
  const queue = millpond.jobQueue('app.crons')
  const { id } = await queue.send({ cron: CRON })
  return async () => {
    await queue.result(id)
    assert.equal((await queue.getJob(id)).retryCount, 0)
  }
}

test('invalid values are refused', () => {
  assert.deepEqual(['100ms', '1.5s', '1h 30m', '1d'].map(parseParkAfter), [100, 1500, 5_400_000, 86_400_000])
  for (const text of ['', '300', '0s', '99ms', '25h', '-5m', '5 months', '1m30'])
    assert.throws(() => parseParkAfter(text), new RegExp(`--park-after is "${text}", expected .* 100ms to 24h`))
  for (const path of ['', 'healthz', '/a?b', '/a b'])
    assert.throws(() => checkHealthPath(path), /--health-path is ".*", expected a URL path/)
})

describe('a parked app', { concurrency: 4 }, () => {
  test('wakes for requests, a message, a delayed retry and a cron trigger', async (t) => {
    const app = await newApp(t)
    const { url } = await startParked(app)
    assert.deepEqual(await Promise.all([body(url), body(url), body(url)]), ['v1', 'v1', 'v1'])
    await parked(url)
    await app.send(['retry'])
    assert.deepEqual(await app.stdout.until(/runs/, 2), ['v1 runs retry, attempt 1', 'v1 runs retry, attempt 2'])
    await parked(url)
    const completed = await trigger(t, app)
    await completed()
    await parked(url)
    assert.match(app.stderr.text, /^(millpond: parked version 1\nmillpond: waking version 1\n){3,}.*parked.*\n$/)
  })

  test('counts as a consumer, and is not woken by connections or by a batch that is not due', async (t) => {
    const app = await newApp(t)
    const { url } = await startParked(app, { consumer: { max_batch_size: 2, max_batch_timeout: '60s' } })
    const socket = connect(new URL(url).port, '127.0.0.1')
    t.after(() => socket.destroy())
    await once(socket, 'connect')
    await waiting(app, 'jobs')
    await app.send(['a'])
    assert.equal((await app.api.get()).queues[0].why, 'filling')
    assert.deepEqual([await state(url), loads(app)], ['parked\n', ['loads v1']])

    app.open('slow')
    await app.send(['b'])
    await app.stdout.until(/loads/, 2)
    // Nothing is leased while the code loads.
    assert.deepEqual(await app.depth(), [2, 0, 0])
    assert.equal((await app.api.get()).queues[0].why, 'delivering')
    remove(app, 'slow')
    assert.deepEqual((await app.ended(1)).map(summary), [['ok', 2, 0, 0]])
  })

  test('loses no attempt or occurrence if it fails to load', async (t) => {
    const app = await newApp(t)
    const { url } = await startParked(app, { consumer: { max_retries: 0 } })
    app.open('broken')
    assert.equal((await fetch(url)).status, 500)
    await app.send(['a'])
    assert.deepEqual(summary((await app.ended(1))[0]), ['error', 0, 1, 0])
    const completed = await trigger(t, app)
    await app.stderr.until(/is postponed: the code does not load: Error: broken/)
    remove(app, 'broken')
    assert.equal(await body(url), 'v1')
    await completed()
  })

  test('follows a deploy and a rollback without waking the old version', async (t) => {
    const app = await newApp(t)
    const { url } = await startParked(app)
    await deploy(app, { name: 'v2' })
    await app.stderr.until(/parked version 2/)
    await app.api.rollback(1)
    await app.send(['a'])
    assert.deepEqual(await app.stdout.until(/runs/), ['v1 runs a, attempt 1'])
    assert.deepEqual(loads(app).slice(0, 3), ['loads v1', 'loads v2', 'loads v1'])
    await app.api.remove('app')
    await eventually('the health check fails', async () => (await state(url)) === 'Service Unavailable\n')
  })

  test('serves requests during a server outage, and consumes after it', async (t) => {
    const server = await startServer()
    const app = await TestApp.create(t, server)
    t.after(() => server.stop())
    const { url } = await startParked(app)
    await server.stop('SIGKILL')
    await app.stderr.until(/; retrying$/)
    assert.equal(await body(url), 'v1')
    await parked(url)
    await server.restart()
    await waiting(app, 'jobs')
    assert.equal(loads(app).length, 2)
    await app.send(['a'])
    assert.deepEqual(await app.stdout.until(/runs/), ['v1 runs a, attempt 1'])
  })

  test('leaves its work to the next host if it stops while waking, and exits on SIGTERM', async (t) => {
    const app = await newApp(t)
    const first = await startParked(app)
    app.open('slow')
    await app.send(['a'])
    const completed = await trigger(t, app)
    await app.stdout.until(/loads/, 3)
    await Promise.all([first.stop(), first.stop()])
    remove(app, 'slow')

    const second = app.spawn({ args: ['--park-after', '100ms', '--health-path', '/healthz'] })
    await completed()
    assert.deepEqual((await app.ended(1)).map(summary), [['ok', 1, 0, 0]])
    await parked(await second.url())
    second.child.kill('SIGTERM')
    assert.equal(await second.exited, 0)
  })

  test('has a Node that returns the pages of its threads, in the process that was started', async (t) => {
    const app = await newApp(t)
    await deploy(app)
    const hasFlag = async (args, env) => {
      const { child, url } = app.spawn({ args, env })
      assert.equal(await body(await url()), 'v1')
      return readFileSync(`/proc/${child.pid}/cmdline`, 'utf8').includes('--no-memory-pool-share-memory-on-teardown')
    }
    assert.deepEqual([await hasFlag(['--park-after=1h']), await hasFlag([])], [true, false])
    assert.equal(await hasFlag(['--park-after=1h'], { KEY_FILE: '/dev/fd/3' }), false)
  })

  test('stays loaded for a stream, waitUntil work, a batch and a cron run', async (t) => {
    const app = await newApp(t)
    const handlers = {
      fetch(_, env, ctx) {
        // The work is overdue at once, instead of after 30 s.
        const { setTimeout } = globalThis
        globalThis.setTimeout = (callback, delayMs) => setTimeout(callback, delayMs === 30_000 ? 0 : delayMs)
        ctx.waitUntil(gate(env, 'waitUntil').then(() => env.JOBS.send('a')))
        return new Response(new ReadableStream({ pull: (stream) => gate(env, 'stream').then(() => stream.close()) }))
      },
      queue(_, env, ctx) {
        console.log('runs batch')
        ctx.waitUntil(gate(env, 'batch'))
      },
      scheduled(_, env) {
        console.log('runs cron')
        return gate(env, 'cron')
      }
    }
    const { url } = await startParked(app, { handlers })
    async function staysLoadedUntil(gate) {
      await afterIdleTimer().then(afterIdleTimer)
      assert.equal(await state(url), 'ok\n', gate)
      app.open(gate)
    }
    const response = await fetch(url)
    await staysLoadedUntil('stream')
    await response.text()
    await staysLoadedUntil('waitUntil')
    await app.stdout.until(/runs batch/)
    await staysLoadedUntil('batch')
    const completed = await trigger(t, app)
    await app.stdout.until(/runs cron/)
    await staysLoadedUntil('cron')
    await completed()
    await parked(url)
  })
})

test('a concurrent batch whose thread loads slowly is returned without spending a retry', async (t) => {
  const app = await newApp(t)
  const handlers = {
    queue({ messages: [{ body, attempts }] }, env) {
      console.log(`runs ${body}${attempts}`)
      return gate(env, 'finish')
    }
  }
  await startParked(app, { handlers, consumer: { max_concurrency: 2, max_retries: 0 } })
  await app.send(['a'])
  await app.stdout.until(/runs/)
  app.open('slow')
  await app.send(['b'])
  await app.stdout.until(/loads/, 3)
  const now = performance.now.bind(performance)
  t.mock.method(performance, 'now', () => now() + 2001)
  remove(app, 'slow')
  assert.deepEqual(summary((await app.ended(1))[0]), ['skipped', 0, 1, 0])
  app.open('finish')
  assert.deepEqual(await app.stdout.until(/runs/, 2), ['runs a1', 'runs b1'])
})
