// Calls on several queues share a request, and each behaves as if it had its own.

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { test } from 'node:test'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'

import { connect, reachesServer } from '../dist/http/connection.js'
import { useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'
import { startServer } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const numbers = (length) => Array.from({ length }, (_, number) => number)
const isCombined = ({ url }) => url.endsWith('/jobs:combine')
const sendToEach = (queues, data) => Promise.all(queues.map((queue) => queue.send(data)))
const stored = async ({ name }) =>
  (await fixture.millpond.jobQueue(name).fetch({ maxJobs: 1000 })).map(({ data }) => data)
const codesOf = async (calls) => (await Promise.allSettled(calls)).map(({ reason }) => reason?.code ?? 'ok')
/** Returns the sorted verbs of the requests since the last call. */
const takeVerbs = (proxy) =>
  proxy.requests
    .splice(0)
    .flatMap(({ url }) => /:(\w+)$/.exec(url)?.[1] ?? [])
    .sort()

async function setUp(t, count, options) {
  const direct = await Promise.all(numbers(count).map(() => fixture.newQueue(options)))
  const { proxy, client } = await fixture.throughProxy(t, direct[0])
  return { proxy, client, direct, queues: direct.map(({ name }) => client.jobQueue(name)) }
}

test('each call has its own result, and a lone call its own route', async (t) => {
  const {
    proxy,
    client,
    queues: [first, second]
  } = await setUp(t, 2)
  const { id } = await second.send('earlier')
  assert.deepEqual(takeVerbs(proxy), ['send'])
  const calls = [first.send(1), second.fetch(), second.send(2, { retryLimit: -1 }), client.jobQueue('missing').send(3)]
  assert.deepEqual(await codesOf(calls), ['ok', 'ok', 'invalid_field', 'queue_not_found'])
  await assert.rejects(calls[2], { field: 'retryLimit', status: 400, effect: 'none' })
  assert.deepEqual([takeVerbs(proxy), (await calls[1])[0].id, await stored(first)], [['combine'], id, [1]])
})

test('each call has its own permission check', async (t) => {
  const adminKey = 'a'.repeat(32)
  const server = await startServer({ env: { MILLPOND_ADMIN_KEY: adminKey, MILLPOND_LOG: 'off,millpond_audit=off' } })
  t.after(() => server.stop())
  const headers = { authorization: `Bearer ${adminKey}`, 'content-type': 'application/json' }
  const post = async (path, body) =>
    (await fetch(server.url + path, { method: 'POST', headers, body: JSON.stringify(body) })).json()
  await post('/v1/jobQueues?queue_id=q', {})
  const { secret } = await post('/v1/keys', { scopes: ['events:publish'], parent: '*' })
  const proxy = await startProxy(t, server.url)
  const client = await Millpond.connect({ url: proxy.url, apiKey: secret })
  t.after(() => client.close())
  const codes = await codesOf([client.jobQueue('q').send(1), client.jobQueue('q').fetch()])
  assert.deepEqual([codes, takeVerbs(proxy)], [['ok', 'credential_scope'], ['combine']])
})

test('JSON that the server cannot parse fails only its own call', async (t) => {
  const { proxy, queues } = await setUp(t, 2)
  for (const data of ['\ud800', numbers(500).reduce((inner) => [inner], 0)]) {
    const [alone] = await codesOf([queues[0].send(data)])
    assert.notEqual(alone, 'ok')
    assert.deepEqual(await codesOf([queues[0].send(data), queues[1].send(1)]), [alone, 'ok'])
    assert.ok(takeVerbs(proxy).includes('combine'))
  }
  assert.deepEqual(await stored(queues[1]), [1, 1])
})

test('a call that can share a request shows that the server responds, although a proxy refuses reads', async (t) => {
  const { proxy, direct } = await setUp(t, 1)
  const connection = await connect({ url: proxy.url })
  t.after(() => connection.close())
  proxy.refuse = ({ verbs }) => verbs.length === 0 && 403
  const time = performance.now()
  t.mock.method(performance, 'now', () => time)
  assert.equal(await reachesServer(connection), false)
  await connection.request('POST', `/jobQueues/${direct[0].name}:fetch`, { body: {} })
  assert.equal(await reachesServer(connection), true)
})

test('each call has its own deadline', async (t) => {
  const { proxy, queues } = await setUp(t, 2)
  const [hasty, patient] = [queues[0].send(1, { requestTimeoutMs: 1500 }), queues[1].send(2)]
  proxy.delay = () => hasty.catch(() => {})
  await assert.rejects(hasty, { code: 'connection_lost', effect: 'unknown' })
  assert.deepEqual([(await patient).created, takeVerbs(proxy)], [true, ['combine']])
})

test('the sends to each queue are stored once and in order, although a response is lost', async (t) => {
  const { proxy, queues } = await setUp(t, 4)
  let responses = 0
  proxy.drop = (request) => isCombined(request) && ++responses === 5
  const senders = queues.flatMap((queue) => {
    let next = 0
    return numbers(3).map(async () => {
      while (next < 30) assert.ok((await queue.send(next++)).created)
    })
  })
  await Promise.all(senders)
  assert.ok(responses >= 5)
  for (const queue of queues) assert.deepEqual(await stored(queue), numbers(30))
})

test('workers share requests, and a lost response costs no attempt and repeats no job', async (t) => {
  const { proxy, direct, queues } = await setUp(t, 4, { retryLimit: 0 })
  const sent = await Promise.all(direct.map((queue) => queue.sendAll(Array(6).fill({}))))
  let responses = 0
  proxy.drop = (request) => isCombined(request) && request.body.includes('"complete"') && ++responses === 2
  const [handled, errors] = [[], []]
  const work = (queue) => queue.work(({ id }) => void handled.push(id), { onError: (error) => errors.push(error) })
  const workers = await Promise.all(queues.map(work))
  for (const queue of direct)
    await eventually('all complete', async () => (await queue.get()).status.completedCount === 6)
  await Promise.all(workers.map((worker) => worker.stop()))
  assert.ok(responses >= 2)
  assert.deepEqual(
    [handled.sort(), errors],
    [
      sent
        .flat()
        .map(({ id }) => id)
        .sort(),
      []
    ]
  )
})

for (const status of [403, 404, 413, 501]) {
  test(`calls go separately once an older server or a proxy has returned ${status}`, async (t) => {
    const { proxy, queues } = await setUp(t, 2)
    proxy.refuse = (request) => isCombined(request) && status
    for (const data of [1, 2]) await sendToEach(queues, data)
    assert.deepEqual(takeVerbs(proxy), ['combine', 'send', 'send', 'send', 'send'])
    for (const queue of queues) assert.deepEqual(await stored(queue), [1, 2])
  })
}

test('large sends, fetches of large jobs and heartbeats stay apart from other calls', async (t) => {
  const {
    proxy,
    queues: [large, ...small]
  } = await setUp(t, 3)
  await Promise.all([large.send('x'.repeat(200_000)), sendToEach(small, 1)])
  assert.deepEqual(takeVerbs(proxy), ['combine', 'send'])
  const [jobs] = await Promise.all([large.fetch(), sendToEach(small, 2)])
  assert.deepEqual(takeVerbs(proxy), ['combine'])
  await Promise.all([large.fetch(), large.touch(jobs), sendToEach(small, 3)])
  assert.deepEqual(takeVerbs(proxy), ['combine', 'fetch', 'touch'])
})

test('many calls get two requests, or more of at most 100 calls', async (t) => {
  const { proxy, client } = await setUp(t, 1)
  for (const [count, sizes] of [
    [32, [16, 16]],
    [202, [2, 100, 100]]
  ]) {
    const codes = await codesOf(numbers(count).map((number) => client.jobQueue(`missing-${number}`).send(1)))
    assert.deepEqual([...new Set(codes)], ['queue_not_found'])
    assert.deepEqual(
      proxy.requests
        .splice(0)
        .filter(isCombined)
        .map(({ verbs }) => verbs.length)
        .sort((a, b) => a - b),
      sizes
    )
  }
})

test('a client that has kept to one queue combines again once it uses another', async (t) => {
  const { proxy, queues } = await setUp(t, 2)
  for (const data of numbers(10)) await queues[0].send(data)
  for (const data of [10, 11]) await sendToEach(queues, data)
  assert.deepEqual(takeVerbs(proxy), ['combine', ...Array(12).fill('send')])
})

test('a request is created in the async context of its first caller', async (t) => {
  const { queues } = await setUp(t, 3)
  const [storage, seen] = [new AsyncLocalStorage(), []]
  const record = () => seen.push(storage.getStore())
  subscribe('undici:request:create', record)
  t.after(() => unsubscribe('undici:request:create', record))
  await Promise.all([1, 'x'.repeat(50_000), 2].map((data, index) => storage.run(index, () => queues[index].send(data))))
  assert.deepEqual(seen, [0, 1])
})

test('tasks and the pg-boss adapter share requests too', async (t) => {
  const { proxy, client } = await setUp(t, 1)
  const boss = await new PgBoss({ url: proxy.url }).start()
  const names = ['mail/welcome', 'Reports']
  for (const name of names) await boss.createQueue(name)
  const tasks = ['resize', 'index'].map((name) => client.task(name, () => {}))
  for (const task of tasks) await task.enqueue()
  takeVerbs(proxy)
  await Promise.all(names.map((name) => boss.send(name)))
  await Promise.all(tasks.map((task) => task.enqueue()))
  const verbs = takeVerbs(proxy)
  await boss.stop()
  assert.deepEqual(verbs, ['combine', 'combine'])
})
