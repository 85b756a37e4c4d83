import assert from 'node:assert/strict'
import { existsSync, readdirSync } from 'node:fs'
import { dirname } from 'node:path'
import { test } from 'node:test'

import { Millpond, RetryAfterError, SnoozeError } from '../dist/index.js'
import { TestServer } from '../dist/testing.js'
import { startMock } from './support/mock.mjs'
import { temporaryDirectory } from './support/server.mjs'

const delayMs = 86_400_000

async function start(t, ...names) {
  const server = await TestServer.start()
  t.after(() => server.stop())
  const queues = names.map((name) => server.client.jobQueue(name))
  for (const queue of queues) await queue.create()
  return [server, ...queues]
}

function setVariables(t, variables) {
  const before = { ...process.env }
  Object.assign(process.env, variables)
  t.after(() => {
    for (const name of Object.keys(variables)) delete process.env[name]
    Object.assign(process.env, before)
  })
}

test('ignores the variables that select a server, a store, a key or a quota', async (t) => {
  const production = await startMock(t, () => ({}))
  const directory = temporaryDirectory()
  setVariables(t, {
    MILLPOND_URL: production.url,
    MILLPOND_DATABASE_URL: production.url.replace('http', 'postgres'),
    MILLPOND_DATA_DIR: directory,
    MILLPOND_SOCKET_DIR: directory,
    MILLPOND_API_KEY: 'not a key',
    MILLPOND_MAX_BYTES: 'not a number'
  })
  const [server, queue] = await start(t, 'a')
  await queue.send(1)
  assert.equal((await server.enqueued('a')).length, 1)
  assert.deepEqual([production.requests, readdirSync(directory)], [[], []])
})

test('each server has its own data, which other clients reach and stop deletes', async (t) => {
  const [[first], [second]] = await Promise.all([start(t, 'a'), start(t)])
  const other = await Millpond.connect({ url: first.url })
  await other.jobQueue('a').send(1)
  await Promise.all([other.close(), first.client.close()])
  assert.equal((await first.enqueued('a')).length, 1)
  await assert.rejects(second.enqueued('a'), { code: 'queue_not_found' })
  await first.stop()
  assert.ok(!existsSync(dirname(first.url.slice('unix:'.length))))
})

test('drain waits for retries and for the jobs that handlers send', async (t) => {
  const [server, a, b] = await start(t, 'a', 'b')
  await a.work(() => Promise.reject(new Error('broken')))
  await b.work(({ data }) => (data > 0 ? b.send(data - 1) : a.send(null)))
  await b.send(3)
  await server.drain()
  assert.deepEqual([(await a.get()).status.failedCount, (await b.get()).status.completedCount], [1, 4])
})

test('runDeferred skips one delay, snooze or retry delay of the selected queues', async (t) => {
  const [server, a, b] = await start(t, 'a', 'b')
  const errors = [new SnoozeError({ delayMs, holdQueue: true }), new RetryAfterError('later', { delayMs })]
  let calls = 0
  await a.work(() => {
    const error = errors[calls++]
    if (error) throw error
  })
  for (const queue of [a, b]) await queue.send(null, { delayMs })
  for (const expected of [0, 1, 2, 3]) {
    await server.drain()
    assert.equal(calls, expected)
    await server.runDeferred({ queues: ['a'] })
  }
  assert.deepEqual([await server.enqueued('a'), (await b.get()).status.deferredCount], [[], 1])
})

test('names the queue that does not drain, and an invalid option', async (t) => {
  const [server, a] = await start(t, 'a', 'b')
  await a.send(null)
  await server.drain({ queues: ['b'], timeoutMs: 0 })
  await assert.rejects(server.drain({ timeoutMs: 0 }), { code: 'drain_timeout', message: /a has 1 ready/ })
  await a.pause()
  await assert.rejects(server.drain({ timeoutMs: 0 }), { code: 'drain_timeout', message: /paused/ })
  await assert.rejects(server.drain({ queues: 'a' }), { field: 'queues' })
  await assert.rejects(server.drain({ queues: ['c'] }), { code: 'queue_not_found' })
  await assert.rejects(server.runDeferred({ queue: 'a' }), { field: 'queue' })
  await assert.rejects(TestServer.start({ dataDir: 'data' }), { field: 'dataDir' })
})

test('reports a binary that cannot run', async (t) => {
  setVariables(t, { MILLPOND_BINARY: `${temporaryDirectory()}/missing` })
  await assert.rejects(TestServer.start(), { code: 'attach_failed', message: /missing did not start/ })
})
