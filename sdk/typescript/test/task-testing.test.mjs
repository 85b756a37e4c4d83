// An application's own tasks on a TestServer.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Millpond } from 'millpond'
import { TestServer } from 'millpond/testing'
import pg from 'pg'

import { query, startPostgres } from './support/postgres.mjs'
import { temporaryDirectory } from './support/server.mjs'

const dataDir = join(temporaryDirectory(), 'production')
const app = new Millpond({ dataDir })
const error = new Error('no such user')
const send = app.task('send', { logFailures: false }, (to) => to ?? Promise.reject(error))
const strict = app.task('strict', { logFailures: false, retryOn: RangeError }, () => Promise.reject(error))
const signUp = app.task('sign-up', async (to) => void (await send.enqueue(to)))

test("drain works the application's tasks, and never on its own store", async (t) => {
  const server = await TestServer.start({ app })
  t.after(() => server.stop())
  assert.deepEqual(await server.enqueued(send), [])
  await signUp.enqueue('ada')
  await server.drain({ queues: ['sign-up'] })
  const [job] = await server.enqueued(send)
  await server.drain({ raiseErrors: true })
  assert.equal(await send.job(job.id).result({ timeoutMs: 0 }), 'ada')

  await send.enqueue(null, { retryLimit: 0 })
  await server.drain()
  await server.drain({ raiseErrors: true })
  await send.enqueue(null)
  await assert.rejects(server.drain({ raiseErrors: true }), (thrown) => thrown === error)
  const handle = await strict.enqueue()
  await assert.rejects(server.drain({ queues: ['strict'], raiseErrors: true }), (thrown) => thrown === error)
  assert.equal((await handle.get()).state, 'failed')

  await assert.rejects(TestServer.start({ app }), { code: 'invalid_state' })
  await server.stop()
  await assert.rejects(send.enqueue('late'), { code: 'closed' })
  assert.ok(!existsSync(dataDir))
})

test("drain emits started for a workflow's first and resumed runs, but not for its replays", async (t) => {
  const server = await TestServer.start()
  t.after(() => server.stop())
  let [runs, starts] = [0, 0]
  const workflow = server.client.workflow('replayed', async (_, job) => {
    runs++
    await job.step('first', () => 1)
    await job.step('second', () => 2)
    await job.receiveSignal('go')
    await job.step('third', () => 3)
  })
  workflow.on('started', () => starts++)
  const handle = await workflow.enqueue()
  await server.drain()
  assert.equal(starts, 1)
  await workflow.queue.sendSignal(handle.id, 'go')
  await server.drain()
  assert.equal((await handle.get()).state, 'completed')
  assert.equal(starts, 2)
  assert.ok(runs > starts)
})

test('on PostgreSQL, jobs follow their transaction, and each schema is dropped', async (t) => {
  const postgres = await startPostgres()
  const db = new pg.Client(postgres.url)
  t.after(() => db.end().then(postgres.stop))
  await db.connect()
  for (let round = 0; round < 2; round++) {
    const server = await TestServer.start({ app, database: postgres.url })
    t.after(() => server.stop())
    for (const end of ['rollback', 'commit']) {
      await db.query('begin')
      assert.equal((await send.enqueue(end, { db })).created, undefined)
      await app.enqueueAll([send.prepare(end)], { db })
      const flow = app.flow()
      flow.add('only', send.prepare(end))
      await flow.enqueue({ db })
      await db.query(end)
    }
    assert.deepEqual(
      (await server.enqueued(send)).map(({ data }) => data),
      ['commit', 'commit', 'commit']
    )
    await server.drain({ raiseErrors: true })
    assert.equal((await send.queue.get()).status.completedCount, 3)
    await server.stop()
  }
  assert.deepEqual(await query(postgres.url, "select from pg_namespace where nspname like 'millpond%'"), [])
})

test('run records every kind of send without middleware, and reaches no server', async () => {
  const own = new Millpond({ dataDir })
  own.use({ send: () => assert.fail('send middleware ran'), attempt: () => assert.fail('attempt middleware ran') })
  const mail = own.task('mail', { retryLimit: 1 })
  const queue = own.jobQueue('plain')
  const task = own.task('everything', async (tag, job) => {
    const handle = await job.step('mail', () => mail.enqueue(tag, { delayMs: 5, db: {} }))
    await own.enqueueAll([mail.prepare(tag)])
    await queue.send(tag)
    await queue.updateJobs({ singletonKey: 'k', upsert: true }, { data: tag })
    const flow = own.flow()
    flow.add('only', mail.prepare(tag))
    await flow.enqueue()
    const batch = await own.sendBatch([mail.prepare(tag)], { final: { queue: 'final', data: tag } })
    await batch.add([mail.prepare(tag)])
    await own.publish('event', tag)
    await own.queue('messages').send(tag)
    await assert.rejects(mail.job(handle.id).result(), { code: 'invalid_state', message: /reaches no server/ })
  })
  const recordings = [[], []]
  await Promise.all(recordings.map((sent, tag) => task.run(tag, { sent })))
  for (const [tag, sent] of recordings.entries()) {
    assert.equal(sent.map((each) => each.queue).join(), 'mail,mail,plain,plain,mail,mail,final,mail,event,messages')
    assert.ok(sent.every(({ data }) => data === tag))
    assert.deepEqual(sent[0].options, { retryLimit: 1, delayMs: 5 })
  }
  assert.ok(!existsSync(dataDir))
})

test('run replaces steps by name', async () => {
  const task = new Millpond({ dataDir }).task('stubbed', (_, job) =>
    Promise.all(['value', 'function', 'toString'].map((name) => job.step(name, () => 'real')))
  )
  const steps = { value: new Date(0), function: ({ idempotencyKey }) => idempotencyKey.length }
  assert.deepEqual(await task.run(null, { steps }), [new Date(0).toJSON(), 32, 'real'])
  await assert.rejects(task.run(null, { steps: { value: () => Promise.reject(error) } }), error)
  for (const field of ['sent', 'steps']) await assert.rejects(task.run(null, { [field]: true }), { field })
})

test('task.run gives a job, and a child, the fields that it has in a worker', async (t) => {
  const server = await TestServer.start()
  t.after(() => server.stop())
  const { client } = server
  const fieldsOf = (job) => {
    const isOwn = (name, value) => value instanceof Date || /^(id|messageId|leaseGeneration|caller)$/.test(name)
    const fields = Object.entries(job).filter(([, value]) => value !== undefined && typeof value !== 'function')
    return Object.fromEntries(
      fields.flatMap(([name, value]) =>
        /^(signal|stepScope)$/.test(name) ? [] : [[name, isOwn(name, value) || value]]
      )
    )
  }
  const limit = client.limit('model', { max: 1000, perMs: 1000 })
  const options = { limit, cost: (text) => text.length, priority: 4, expireInMs: 60_000, heartbeatMs: null }
  const task = client.task('fields', options, (_, job) => fieldsOf(job))
  const given = { cost: 9, priority: 5, singletonKey: 'k', group: { id: 'g' } }
  const caller = client.task('caller', (_, job) => job.call('child', task.prepare('text', given)))
  for (const each of [task, caller]) {
    const handle = await each.enqueue('text')
    await server.drain({ raiseErrors: true })
    assert.deepEqual(await each.run('text', { sent: [] }), await handle.result())
  }
})
