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
