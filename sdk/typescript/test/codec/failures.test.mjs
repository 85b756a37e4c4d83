// Values that a codec cannot encode or decode, and the calls that it rules out.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CodecError, Millpond, newJobId } from 'millpond'
import { Millpond as Edge } from 'millpond/edge'

import { collect, untilState, useClient } from '../support/client.mjs'
import { startProxy } from '../support/proxy.mjs'
import { eventually } from '../support/wait.mjs'
import { codecOf, schemaOf, SECRET } from './support.mjs'

const fixture = useClient()

function clientWith(t, key, options) {
  const client = new Millpond({ url: fixture.server.url, codec: key && codecOf(key), ...options })
  t.after(() => client.close())
  return client
}

/** Returns a new queue without retries, through clients with the keys `a` and `b` and one without a codec. */
async function queues(t, options) {
  const plain = await fixture.newQueue({ retryLimit: 0 })
  const [a, b] = ['a', 'b'].map((key) => clientWith(t, key, options).jobQueue(plain.name))
  return { plain, a, b }
}

const failedWithCodecError = (error) => error.cause.name === 'CodecError'

for (const method of ['work', 'workBatches']) {
  test(`${method} fails only the job that it cannot decode`, async (t) => {
    const { plain, a, b } = await queues(t)
    const sent = [await a.send(1), await b.send(2), await plain.send(3)]
    const seen = []
    const handler = (jobs) => void seen.push(...[jobs].flat().map(({ data }) => data))
    await a[method](handler, method === 'work' ? {} : { batchSize: 3 })
    await assert.rejects(a.result(sent[1].id), failedWithCodecError)
    await Promise.all([a.result(sent[0].id), a.result(sent[2].id)])
    assert.deepEqual(seen, [1, 3])
    assert.match((await collect(a.findJobs()))[1].data.$encoded, /^b\./)
  })

  test(`${method} without a codec does not run an encoded job`, async (t) => {
    const { plain, a } = await queues(t)
    const { id } = await a.send(1)
    await plain[method](() => {}, method === 'work' ? {} : { batchSize: 3 })
    await assert.rejects(a.result(id), failedWithCodecError)
  })
}

for (const key of ['b', undefined]) {
  test(`a client with ${key ? 'the wrong' : 'no'} codec leaves a task's job, and cannot read its result`, async (t) => {
    const name = `task-${key}`
    const [sender, other] = [clientWith(t, 'a').task(name), clientWith(t, key)]
    const task = other.task(name, () => assert.fail())
    const { id } = await sender.enqueue(1)
    const errors = []
    const workers = await other.work({ handleSignals: false, onError: (error) => errors.push(error) })
    assert.ok((await eventually('the job is refused', () => errors[0])).cause instanceof CodecError)
    await workers.stop()
    assert.equal((await sender.job(id).get()).attempts?.length ?? 0, 0)
    await sender.queue.complete(id, { output: 2, includeQueued: true })
    await assert.rejects(task.job(id).result(), CodecError)
    await assert.rejects(collect(task.job(id).events()), CodecError)
    await assert.rejects(task.job(id).eventsResponse({ headers: new Headers() }), CodecError)
  })
}

test('a step or signal that cannot be decoded is kept for a worker that can', async (t) => {
  const { plain, a, b } = await queues(t)
  const { id } = await plain.send(null)
  await b.sendSignal(id, 'go', 'signal')
  let runs = 0
  const handler = async (_, job) => [await job.step('once', () => ++runs), await job.receiveSignal('go').catch(String)]
  for (const queue of [a, b]) {
    const worker = await queue.work(handler)
    await assert.rejects(plain.result(id), failedWithCodecError)
    await worker.stop()
    await plain.retryJobs(id)
  }
  const codec = { ...codecOf('a'), decode: (encoded) => codecOf(encoded[0]).decode(encoded) }
  await clientWith(t, 'a', { codec }).jobQueue(plain.name).work(handler)
  assert.deepEqual(await a.result(id), [1, 'signal'])
})

test('a failing encode stores nothing, and affects no other call', async (t) => {
  const { a } = await queues(t)
  const sends = await Promise.allSettled([1, 'unencodable', 3].map((data) => a.send(data)))
  assert.ok(sends[1].reason instanceof CodecError)
  await assert.rejects(a.sendAll([...Array(1000).fill({}), { data: 'unencodable' }]), CodecError)
  assert.deepEqual(
    (await collect(a.findJobs())).map(({ data }) => data),
    [1, 3]
  )
})

test('a codec that hangs fails the call', async (t) => {
  const codec = { ...codecOf('a'), encode: () => new Promise(() => {}) }
  await assert.rejects(clientWith(t, 'a', { codec, requestTimeoutMs: 1 }).publish('event', 1), CodecError)
})

test('a result or step that cannot be encoded is retried', async (t) => {
  const { a } = await queues(t)
  const sent = await a.sendAll(['result', 'step'].map((data) => ({ data, retryLimit: 1, retryDelayMs: 0 })))
  const handler = ({ data, retryCount }, { step }) => {
    const value = retryCount === 0 ? 'unencodable' : 'stored'
    return data === 'step' ? step('step', () => value) : value
  }
  await a.work(handler, { onError() {} })
  for (const { id } of sent) assert.equal(await a.result(id), 'stored')
})

test('progress and chunks that outgrow their limits are dropped alone', async (t) => {
  const warnings = []
  const app = clientWith(t, 'a', { onWarning: (message) => warnings.push(message) })
  const task = app.task('large', (_, job) => {
    job.progress('x'.repeat(4000))
    for (const chunk of ['first', 'x'.repeat(60_000), 'last']) job.emit(chunk)
  })
  await app.work({ handleSignals: false })
  const events = (await collect((await task.enqueue()).events())).filter(({ type }) => /chunk|gap/.test(type))
  assert.deepEqual(
    events.map(({ data, type }) => data ?? type),
    ['first', 'gap', 'last']
  )
  assert.equal(warnings.filter((message) => /bytes once encoded/.test(message)).length, 2)
})

test("a Python task's name stays readable, and the server can replace it", async (t) => {
  const { plain, a } = await queues(t)
  const { id } = await a.send({ task: 'charge', args: [1] }, { onFailure: a.name, onFailureTask: 'refund' })
  await a.fail(await a.fetch())
  assert.deepEqual(Object.keys((await untilState(plain, id, 'failed')).data), ['task', '$encoded'])
  const [copy] = await collect(a.findJobs({ data: { task: 'refund' } }))
  assert.deepEqual(copy.data, { task: 'refund', args: [1] })
})

test('what cannot work with a codec is refused by name', async (t) => {
  const { a } = await queues(t)
  await assert.rejects(a.findJobs({ data: { user: 1 } }).next(), { field: 'data' })
  await assert.rejects(a.findJobs({ text: 'user' }).next(), { field: 'text' })
  await assert.rejects(a.redrive({ data: { user: 1 } }), { field: 'data' })
  await assert.rejects(clientWith(t, 'a').queue('q').send(1, { idempotencyKey: 'k' }), { field: 'idempotencyKey' })
  for (const Client of [Millpond, Edge]) {
    assert.throws(() => new Client({ url: fixture.server.url, codec: { encode: String } }), { field: 'codec.decode' })
  }
})

test("a sender gets a schema's issues, with or without a codec", async () => {
  const schema = schemaOf(() => ({ issues: [{ message: SECRET, path: ['emails', 0] }] }))
  for (const Client of [Millpond, Edge]) {
    for (const codec of [codecOf('a'), undefined]) {
      const client = new Client({ url: fixture.server.url, codec })
      const task = client.task('form', { schema })
      const error = await task.enqueue({}).catch((error) => error)
      await client.close?.()
      assert.deepEqual(error.schemaIssues, [{ field: 'input.emails[0]', message: SECRET }])
      assert.equal(error.message.includes(SECRET), !codec)
    }
  }
})

test('a batch sends no hash of the input of a job with an ID', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const { name: queue } = await fixture.newQueue()
  const members = [1, 2].map((data) => ({ queue, data, id: newJobId() }))
  await clientWith(t, 'a', { url: proxy.url }).sendBatch(members, { final: { queue } })
  assert.equal(new Set(JSON.stringify(proxy.requests).match(/[0-9a-f]{64}/g)).size, 1)
})

test('a failure handler gets the input of a job that was abandoned, was cancelled or expired', async (t) => {
  const app = clientWith(t, 'a')
  const seen = {}
  app.task('mourn', (input, { failure }) => void (seen[failure.reason] = input))
  await app.work({ handleSignals: false })
  const { a } = await queues(t)
  await a.send('abandoned', { onFailure: 'mourn', expireInMs: 1000 })
  await a.fetch()
  await a.cancelJobs((await a.send('unwanted', { onFailure: 'mourn' })).id)
  await a.send('old', { onFailure: 'mourn', retentionMs: 1000 })
  await eventually('each job has ended', () => Object.keys(seen).length === 3)
  assert.deepEqual(seen, { failed: 'abandoned', cancelled: 'unwanted', expired: 'old' })
})
