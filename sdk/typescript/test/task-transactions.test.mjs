// Handles and batches of tasks that are sent in a transaction.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { Millpond, newJobId } from 'millpond'
import pg from 'pg'

import { startPostgres } from './support/postgres.mjs'
import { startProxy } from './support/proxy.mjs'
import { startServer } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

let cluster, server, app, db

before(async () => {
  cluster = await startPostgres()
  server = await startServer({ databaseUrl: cluster.url })
  app = new Millpond({ url: server.url })
  db = new pg.Client(cluster.url)
  await db.connect()
})

after(async () => {
  await Promise.all([db.end(), app.close()])
  await server.stop()
  await cluster.stop()
})

async function transact(run, end = 'commit') {
  await db.query('begin')
  return run().finally(() => db.query(end))
}

for (const [reason, options, declared] of [
  ['debounced', { singletonKey: 'k', debounceDelayMs: 0 }],
  ['duplicate_key', { dedupKey: 'k' }],
  ['policy', { singletonKey: 'k' }, { policy: 'exclusive' }],
  ['throttled', { throttleMs: 3e12 }]
]) {
  test(`every call of a handle follows a send that was refused as ${reason}`, async () => {
    const task = app.task(reason, { retryLimit: 0, ...declared })
    const { queue } = task
    const { id } = await task.enqueue(1, options)
    const handle = await transact(() => task.enqueue(2, { ...options, db }))
    assert.equal((await queue.getJob(handle.id)).output.reason, reason)
    assert.equal((await (await app.findJob(handle.id)).get()).id, id)
    assert.doesNotMatch(await handle.why(), /cancelled/)
    assert.equal((await handle.sendSignal('go')).id, id)
    assert.equal((await handle.steps())[0].name, 'go')
    await queue.fail(await queue.fetch({ ignoreStartAt: true }))
    await assert.rejects(handle.result(), { code: 'job_failed', value: id })
    assert.deepEqual([await handle.retry(), await handle.cancel(), await handle.cancel()], [true, true, false])
    await assert.rejects(handle.result(), { code: 'job_cancelled', value: id })
    await queue.resumeJobs(id)
    await queue.complete(await queue.fetch({ ignoreStartAt: true }), { output: 'done' })
    assert.equal(await task.job(handle.id).result(), 'done')
    await queue.deleteJobs(id)
    assert.equal((await handle.get()).state, 'cancelled')
  })
}

test('a singletonKey without an effect is reported without a further request', async (t) => {
  const proxy = await startProxy(t, server.url)
  const warned = []
  const own = new Millpond({ url: proxy.url, onWarning: (_, { type }) => warned.push(type) })
  t.after(() => own.close())
  const task = own.task('lone')
  await transact(() => task.enqueue(1, { db }))
  const count = proxy.requests.length
  await transact(() => task.enqueue(2, { singletonKey: 'k', db }))
  assert.deepEqual([warned, proxy.requests.length], [['singleton_key'], count])
})

test('a handle follows a chain of a debounced and a superseded job', async () => {
  const task = app.task('chain')
  const options = { singletonKey: 'k', debounceDelayMs: 0 }
  await task.enqueue(1, options)
  const handle = await transact(() => task.enqueue(2, { ...options, db }))
  const running = await task.queue.fetch({ ignoreStartAt: true })
  await task.enqueue(3, options)
  await task.queue.fail(running)
  assert.equal((await handle.get()).data, 3)
  await task.queue.complete(await task.queue.fetch({ ignoreStartAt: true }), { output: 'newest' })
  assert.equal(await handle.result(), 'newest')
})

test('the other jobs of a refused flow do not follow the conflict', async () => {
  const task = app.task('flow')
  const existing = await task.enqueue(1, { dedupKey: 'k' })
  const flow = app.flow()
  const refused = flow.add('refused', task.prepare(2, { dedupKey: 'k' }))
  const others = [flow.add('same', task.prepare(3)), flow.add('other', app.task('flow-other').prepare())]
  await transact(() => flow.enqueue({ db }))
  for (const other of others) {
    assert.equal(await other.cancel(), false)
    await assert.rejects(other.result(), { code: 'job_cancelled', value: other.id })
  }
  assert.equal((await refused.get()).id, existing.id)
})

test('findJob returns nothing for an unknown ID, and names the queues that share one', async () => {
  const id = newJobId()
  assert.equal(await app.findJob(id), undefined)
  await assert.rejects(app.findJob(undefined), { field: 'id' })
  for (const name of ['twin-a', 'twin-b']) await app.task(name).enqueue(1, { id })
  await assert.rejects(app.findJob(id), { code: 'invalid_state', message: /twin-a, twin-b/ })
})

test('a batch of several pages commits or rolls back whole, and counts what it skips', async () => {
  const task = app.task('rows')
  const jobs = [...Array(1000).fill(task.prepare(1)), ...Array(2).fill(task.prepare(2, { dedupKey: 'k' }))]
  const send = () => app.sendBatch(jobs, { final: task.prepare(), name: 'rows', db })
  await assert.rejects((await transact(send, 'rollback')).status(), { code: 'job_not_found' })
  const batch = await transact(send)
  const { name, state, counts } = await batch.status()
  assert.deepEqual([name, state, counts.total, counts.skipped], ['rows', 'running', 1001, 1])
  assert.equal(batch.skippedCount, 0)
})

test('a final ID names one batch, in transactions and over HTTP, until its job is deleted', async () => {
  const task = app.task('repeated')
  const id = newJobId()
  const jobs = [1, 1, 2].map((row) => task.prepare({ row, at: 'é' }))
  const send = (members, options) => app.sendBatch(members, { final: task.prepare(0, { id }), ...options })
  for (const stored of [5, 9]) {
    const members = [...jobs, task.prepare({ row: 3 }, { id: newJobId() })]
    const batches = await transact(async () => [await send(members, { db }), await send(members, { db })])
    batches.push(await send(members), await transact(() => send(members, { db })))
    assert.equal(new Set(batches.map((batch) => batch.id)).size, 1)
    const { counts } = await batches[0].status()
    assert.deepEqual([counts.total, counts.skipped ?? 0], [4, 0])
    assert.equal((await task.queue.get()).status.totalCount, stored)
    await task.queue.deleteJobs(id)
  }
})

test('a batch is created, filled and sealed in separate transactions', async () => {
  const task = app.task('parts', (_, { batch }) => batch.counts?.failed ?? batch.add([], { db }))
  const batch = await transact(() => app.createBatch({ final: task.prepare(), db }))
  const add = (to) => transact(() => to.add([task.prepare(1, { retryLimit: 0 })], { db }))
  await add(batch)
  await transact(() => batch.seal({ db }))
  const failures = []
  await app.on('failed', ({ error }) => failures.push(error.field)).work({ tasks: [task], handleSignals: false })
  assert.equal(await batch.result(), 1)
  assert.equal(await eventually("the member's add is refused", () => failures[0]), 'db')
  await assert.rejects(add(batch), { code: 'invalid_state' })
  const missing = await add(app.jobBatch(newJobId())).catch((error) => error)
  assert.deepEqual([missing.code, missing.cause.column], ['job_not_found', 'batch'])
})

test('a batch that fails partway cannot commit, and bad input in its first page leaves the transaction open', async () => {
  const task = app.task('partial')
  const page = Array(1000).fill(task.prepare(1))
  const [bad, badInSql] = [task.prepare(1, { expireInMs: 1 }), task.prepare(1, { dedupWindowMs: 1000 })]
  function* cutOff() {
    yield* page
    throw new RangeError('cannot read')
  }
  for (const [jobs, final, error, end] of [
    [[bad], page[0], { field: 'jobs[0].expireInMs' }, 'COMMIT'],
    [[], bad, { field: 'final.expireInMs' }, 'COMMIT'],
    [[], badInSql, { field: 'final.dedupWindowMs' }, 'ROLLBACK'],
    [[...page, bad], page[0], { field: 'jobs[1000].expireInMs', message: /transaction is aborted$/ }, 'ROLLBACK'],
    [cutOff(), page[0], RangeError, 'ROLLBACK']
  ]) {
    await db.query('begin')
    await assert.rejects(app.sendBatch(jobs, { final, db }), error)
    assert.equal((await db.query('commit')).command, end)
  }
  assert.equal((await task.queue.get()).status.totalCount, 0)
})

for (const [name, send] of Object.entries({
  enqueue: (task) => task.enqueue(1, { retentionMs: 60_000, db }),
  flow: (task) => {
    const flow = app.flow()
    flow.add('only', task.prepare(1, { retentionMs: 60_000 }))
    return flow.enqueue({ db })
  },
  batch: (task) => app.sendBatch([], { final: task.prepare(1, { retentionMs: 60_000 }), db })
})) {
  test(`a retry takes only the declared options from a deploy: ${name}`, async (t) => {
    const task = app.task(`declared-${name}`, { expireInMs: 60_000, retentionMs: 60_000 })
    await transact(() => send(task))
    const job = await eventually('the job is ready', async () => (await task.queue.fetch())[0])
    await task.queue.fail(job, { terminal: true })
    const next = new Millpond({ url: server.url })
    t.after(() => next.close())
    next.task(task.name, { expireInMs: 120_000, retentionMs: 120_000 }, (_, own) => [own.expireInMs, own.retentionMs])
    await next.work({ handleSignals: false })
    await task.queue.retryJobs(job.id)
    assert.deepEqual(await task.job(job.id).result(), [120_000, 60_000])
  })
}

test('a schema before version 20 gets none of the options that would abort the transaction', async (t) => {
  const older = new Millpond({ url: server.url })
  t.after(() => older.close())
  const task = older.task('older-schema', { retryLimit: 1 })
  await task.enqueue()
  const jobs = await task.queue.fetch()
  const statements = t.mock.method(db, 'query')
  const use = async () => {
    await db.query('create or replace function millpond.schema_version() returns integer language sql return 19')
    await task.enqueue(1, { db })
    await task.queue.complete(jobs, { db, output: null })
  }
  await transact(use, 'rollback')
  const sent = JSON.stringify(statements.mock.calls.map((call) => call.arguments))
  assert.match(sent, /retry_limit.*complete_job/)
  assert.doesNotMatch(sent, /declared_options|null_output|confirmed/)
})

test("a job has its task's delay and its retention for failures", async () => {
  const task = app.task('kept', { delayMs: 3_600_000, deleteFailedAfterMs: 5000 })
  const handle = await transact(() => task.enqueue(undefined, { db, deleteFailedAfterMs: 7000 }))
  const { status, deleteFailedAfterMs } = await handle.get()
  assert.deepEqual([status, deleteFailedAfterMs], ['deferred', 7000])
})
