import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond, newJobId, TerminalError } from 'millpond'
import { TestServer } from 'millpond/testing'
import { z } from 'zod'

import { collect, useClient } from './support/client.mjs'
import { registerTelemetry, traceparentOf } from './support/telemetry.mjs'

const fixture = useClient()
const NONE = { total: 0, pending: 0, completed: 0, failed: 0, cancelled: 0, deleted: 0 }

/** Returns a new queue, a client behind a proxy, and a function that returns a job for that queue. */
async function setUp(t) {
  const queue = await fixture.newQueue({ retryLimit: 0 })
  const job = (data, options) => ({ queue: queue.name, data, ...options })
  return { queue, job, final: job('final'), ...(await fixture.throughProxy(t, queue)) }
}

const payloads = async (jobs) => (await collect(jobs)).map(({ data }) => data)
const newest = async () => (await fixture.millpond.jobBatches().next()).value
const uploads = ({ requests }) => requests.filter(({ url }) => /(jobBatches|:add)$/.test(url))

test('a batch of tasks creates their queues, and its final job gets the counts and the outputs', async (t) => {
  const app = new Millpond()
  const server = await TestServer.start({ app })
  t.after(() => server.stop())
  const double = app.task('double', { logFailures: false }, (n) =>
    n < 0 ? Promise.reject(new TerminalError()) : n * 2
  )
  const report = app.task('report', async (_, { batch }) => {
    const members = await collect(batch.members({ states: ['completed'] }))
    return [batch.counts, members.map(({ output }) => output)]
  })
  const batch = await app.sendBatch(
    [1, -1, 2].map((n) => double.prepare(n)),
    { final: report.prepare() }
  )
  await assert.rejects(batch.result({ timeoutMs: 0 }), { message: /waits for its batch/ })
  const empty = await app.sendBatch([], { final: report.prepare() })
  await server.drain()
  assert.deepEqual(await batch.result({ timeoutMs: 0 }), [{ ...NONE, total: 3, completed: 2, failed: 1 }, [2, 4]])
  assert.deepEqual(await empty.result(), [NONE, []])
  assert.deepEqual(await report.run(null, { batch: { counts: NONE, members: () => [] } }), [NONE, []])
})

test('jobs are read a page at a time, and lost responses add none twice', async (t) => {
  const { client, proxy, job, final } = await setUp(t)
  proxy.drop = () => uploads(proxy).length % 2 === 1
  async function* jobs() {
    for (const reused = job({ n: 0 }); reused.data.n < 1002; reused.data.n++) {
      assert.equal(uploads(proxy).length, reused.data.n < 1000 ? 0 : 2)
      yield reused
    }
  }
  const batch = await client.sendBatch(jobs(), { final, name: 'paged' })
  const { name, state, counts } = await batch.status()
  assert.deepEqual([name, state, counts.total, uploads(proxy).length], ['paged', 'running', 1002, 4])
  assert.deepEqual(
    await payloads(batch.members()),
    Array.from({ length: 1002 }, (_, n) => ({ n }))
  )
})

test('large payloads end a page early, and a request that a proxy refuses is split', async (t) => {
  const { client, proxy, job, final } = await setUp(t)
  const sizes = () => uploads(proxy).map(({ body }) => JSON.parse(body).jobs.length)
  proxy.refuse = ({ body }) => body && JSON.parse(body).jobs.length > 2 && 413
  const large = job('x'.repeat(3 << 20))
  const batch = await client.sendBatch([large, large, large, job(1)], { final })
  assert.deepEqual([sizes(), (await batch.status()).counts.total], [[3, 1, 2, 1], 4])
})

test('an error in a later page cancels the batch, and names the job by its position', async (t) => {
  const { client, queue, job, final } = await setUp(t)
  const sending = client.sendBatch([...Array(1001).fill(job(1)), job(2, { expireInMs: 1 })], { final })
  await assert.rejects(sending, { field: 'jobs[1001].expireInMs', sentCount: 1000, effect: 'unknown' })
  const { id, state } = await newest()
  assert.deepEqual([state, await queue.fetch()], ['cancelled', []])
  await assert.rejects(client.jobBatch(id).result(), { code: 'job_cancelled' })
})

test('with an ID on the final job, the same call resumes a batch of equal jobs', async (t) => {
  const { client, job } = await setUp(t)
  const options = { final: job('final', { id: newJobId() }) }
  function* jobs(fails) {
    yield* Array(1000).fill(job('same'))
    if (fails) throw new RangeError('cannot read')
    yield* ['same', null, undefined, { a: 1, b: 2 }, { b: 2, a: 1 }].map((data) => job(data))
  }
  await assert.rejects(client.sendBatch(jobs(true), options), RangeError)
  const open = await newest()
  assert.deepEqual([open.state, open.counts.total], ['open', 1000])
  for (const run of ['resumes', 'repeats']) {
    const { id, state, counts } = await (await client.sendBatch(jobs(), options)).status()
    assert.deepEqual([id, state, counts.total], [open.id, 'running', 1005], run)
  }
})

for (const method of ['work', 'workBatches']) {
  test(`under ${method}, a member adds to its sealed batch, and its retry adds nothing twice`, async (t) => {
    registerTelemetry(t)
    const { client, proxied, job, final } = await setUp(t)
    let stale
    async function handle({ data, retryCount }, batchOf) {
      if (data !== 'parent') return batchOf().counts
      await batchOf().add([job('child'), job('child')])
      await batchOf().add([job('child')])
      stale ??= batchOf()
      if (retryCount === 0) throw new Error('crashed')
      await assert.rejects(stale.add([job('late')]), { code: 'lease_stale' })
    }
    const batch = await client.sendBatch([job('parent', { retryLimit: 1 })], { final })
    const each = (jobs, { batchOf }) => Promise.allSettled(jobs.map((own) => handle(own, () => batchOf(own))))
    if (method === 'work') await proxied.work((own, context) => handle(own, () => context.batch))
    else await proxied.workBatches(each, { batchSize: 5 })
    assert.deepEqual(await batch.result(), { ...NONE, total: 4, completed: 4 })
  })
}

test('an open batch is filled, sealed and retried, and its result outlasts an outage', async (t) => {
  const { client, proxy, queue, job, final } = await setUp(t)
  const batch = client.jobBatch((await client.createBatch({ final, onParentFailure: 'block' })).id)
  await batch.add([job(1, { dedupKey: 'k' }), job(2, { dedupKey: 'k' }), job(3)])
  await batch.seal()
  await assert.rejects(batch.add([job(4)]), { code: 'invalid_state', effect: 'none' })
  await queue.fail(await queue.fetch({ maxJobs: 9 }))
  assert.deepEqual([await queue.fetch(), await batch.retry()], [[], 2])
  await queue.complete(await queue.fetch({ maxJobs: 9 }))
  await queue.complete(await queue.fetch(), { output: 'done' })

  let refusals = 2
  proxy.refuse = () => refusals-- > 0 && 503
  await assert.rejects(batch.result({ timeoutMs: 0 }), { code: 'result_timeout' })
  assert.equal(await batch.result(), 'done')
  await assert.rejects(client.jobBatch(newJobId()).result(), { code: 'job_not_found' })
})

test('middleware and tracing apply to the members and the final job', async (t) => {
  const { spans } = registerTelemetry(t)
  const { client, queue, job } = await setUp(t)
  client.use({
    send(jobs, next) {
      for (const outgoing of jobs) outgoing.data = String(outgoing.data)
      return next()
    }
  })
  await client.sendBatch([job(1n)], { final: job(2n) })
  const parent = traceparentOf(spans(`batch ${queue.name}`)[0])
  const stored = (await collect(queue.findJobs())).map(({ data, traceContext }) => [data, traceContext.traceparent])
  assert.deepEqual(stored.sort(), [
    ['1', parent],
    ['2', parent]
  ])
})

test('bad input is refused by name and stores nothing', async (t) => {
  const { client, queue, job, final } = await setUp(t)
  const typed = client.task('typed', { schema: z.number() })
  for (const [field, jobs, options] of [
    ['db', [], { db: {} }],
    ['db', [job(1, { db: {} })]],
    ['jobs', undefined],
    ['jobs[1]', [job(1), { data: 1 }]],
    ['jobs[0]', [fixture.millpond.task('foreign').prepare()]],
    ['jobs[1].input', [job(1), typed.prepare('one')]],
    ['debounceDelayMs', [job(1, { singletonKey: 'k', debounceDelayMs: 1000 })]],
    ['final', [], { final: undefined }],
    ['final.input', [], { final: typed.prepare('one') }],
    ['final.expireInMs', [], { final: job(1, { expireInMs: 1 }) }],
    ['onParentFailure', [], { onParentFailure: 'ignore' }]
  ]) {
    await assert.rejects(client.sendBatch(jobs, { final, ...options }), { field, effect: 'none' })
  }
  await assert.rejects(client.jobBatch(newJobId()).add([job(1)], { db: {} }), { field: 'db' })
  assert.deepEqual(await payloads(queue.findJobs()), [])
})

test('the result is that of a redriven final job', async (t) => {
  const [{ client, queue, job }, dead] = [await setUp(t), await fixture.newQueue()]
  const batch = await client.sendBatch([], { final: job('final', { deadLetter: dead.name }) })
  await queue.fail(await queue.fetch())
  await dead.redrive()
  await queue.complete(await queue.fetch(), { output: 'done' })
  assert.equal(await batch.result(), 'done')
})

test('a failed upload of jobs with IDs can be repeated', async (t) => {
  const { client, job, final } = await setUp(t)
  const jobs = Array.from({ length: 1002 }, (_, n) => job(n, { id: newJobId() }))
  await assert.rejects(client.sendBatch([...jobs, undefined], { final }), { sentCount: 1000 })
  const batch = await client.sendBatch(jobs, { final })
  assert.deepEqual([batch.skippedCount, (await batch.status()).counts], [0, { ...NONE, total: 1002, pending: 1002 }])
})

test('skipped jobs are reported and counted once, even after a lost response', async (t) => {
  const { client, proxy, queue, job, final } = await setUp(t)
  const warnings = t.mock.method(process, 'emitWarning', () => {}).mock
  const { id } = await queue.send(0, { dedupKey: 'k' })
  const taken = job(1, { dedupKey: 'k' })
  proxy.drop = () => uploads(proxy).length % 2 === 1
  const sent = await client.sendBatch([job(1), ...Array(1001).fill(taken)], { final })
  assert.deepEqual([sent.skippedCount, sent.skipped.length, (await sent.status()).counts.skipped], [1001, 1000, 1001])
  assert.deepEqual(sent.skipped.at(-1), { index: 1000, queue: queue.name, reason: 'duplicate_key', existingId: id })
  assert.match(warnings.calls[0].arguments[0], /skipped 1001 .*jobs\[1\]/)

  const open = await client.createBatch({ final })
  assert.deepEqual([await open.add([taken]), open.skippedCount, warnings.callCount()], [undefined, 1, 1])
  await open.add([job(1, { id })])
  assert.deepEqual([open.skippedCount, open.skipped[1].reason, warnings.callCount()], [2, 'duplicate_id', 2])
  await assert.rejects(open.add([...Array(1002).fill(taken), undefined]), { sentCount: 1000 })
  assert.deepEqual([open.skippedCount, open.skipped.length], [1002, 1000])
  assert.equal(JSON.stringify(sent), JSON.stringify({ id: sent.id }), 'the output of a handler that returns it')
})

for (const lacks of [undefined, 'digest']) {
  test(`a resumed batch distinguishes payloads that only middleware encodes${lacks ? ', on an older server' : ''}`, async (t) => {
    const { client, proxy, job } = await setUp(t)
    proxy.lacks = lacks
    client.use({
      send(jobs, next) {
        for (const outgoing of jobs) outgoing.data = [...outgoing.data].join()
        return next()
      }
    })
    const options = { final: job([], { id: newJobId() }) }
    proxy.refuse = ({ url, body }) => body.includes('"seal":true') && (url.endsWith(':add') ? 400 : 413)
    const [one, two] = [job(new Set([1n])), job(new Set([2n]))]
    await assert.rejects(client.sendBatch([one, two], options), { sentCount: 1 })
    proxy.refuse = () => false
    assert.deepEqual(await payloads((await client.sendBatch([two, one], options)).members()), ['1', '2'])
  })
}

test('a repeated member with an ID is not skipped although middleware changes it each time', async (t) => {
  const { client, proxy, job, final } = await setUp(t)
  client.use({
    send(jobs, next) {
      for (const outgoing of jobs) outgoing.data = [outgoing.data, newJobId()]
      return next()
    }
  })
  const batch = await client.createBatch({ final })
  const member = job(1, { id: newJobId() })
  await batch.add([member])
  await batch.add([member])
  proxy.lacks = 'digest'
  await batch.add([job(2, { id: newJobId() })])
  assert.deepEqual([batch.skippedCount, (await batch.status()).counts.total], [0, 2])
})

test('a batch handler that returns its add completes its jobs', async (t) => {
  const { client, proxied, job, final } = await setUp(t)
  const batch = await client.sendBatch([job('parent')], { final })
  await proxied.workBatches(([own], { batchOf }) => batchOf(own).add([]), { batchSize: 1 })
  await batch.result()
  assert.deepEqual((await batch.status()).counts, { ...NONE, total: 1, completed: 1 })
})
