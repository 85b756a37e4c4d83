import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { drizzle } from 'drizzle-orm/node-postgres'
import knex from 'knex'
import { Kysely, PostgresDialect } from 'kysely'
import { Millpond } from 'millpond'
import pg from 'pg'

import { Session } from '../dist/worker/session.js'
import { connect } from '../dist/http/connection.js'
import { JobQueue } from '../dist/queues/job-queue.js'
import { publish, sendFlow } from '../dist/queues/multi-queue.js'
import { collect } from './support/client.mjs'
import { postgres, prismaClient } from './support/orms/index.mjs'
import { startPostgres } from './support/postgres.mjs'
import { startServer, temporaryDirectory, uniqueEnvironment } from './support/server.mjs'
import { DEADLINE_MS } from './support/wait.mjs'

const environment = uniqueEnvironment()
const closers = []
let cluster, server, connection, session, pool
let queues = 0

before(async () => {
  cluster = await startPostgres()
  server = await startServer({ databaseUrl: cluster.url })
  connection = await connect({ url: server.url, environment })
  await connection.ensureEnvironment()
  session = new Session(connection)
  pool = new pg.Pool({ connectionString: cluster.url })
})

after(async () => {
  for (const close of closers) await close()
  await pool.end()
  await connection.close()
  await server.stop()
  await cluster.stop()
})

async function newQueue(options, own = session) {
  const queue = new JobQueue(own, `queue-${++queues}`)
  await queue.create(options)
  return queue
}

/** Commits unless `run` throws, and fails if the transaction was aborted. */
async function inTransaction(run, from = pool) {
  const client = await from.connect()
  try {
    await client.query('begin')
    const result = await run(client)
    assert.equal((await client.query('commit')).command, 'COMMIT')
    return result
  } catch (error) {
    await client.query('rollback')
    throw error
  } finally {
    client.release()
  }
}

function closing(client, method) {
  closers.push(() => client[method]())
  return client
}

const byMethod = (root, method) => [root, (run) => root[method](run)]

/** Each returns a library's root client, and a function that runs a callback in a transaction. */
const LIBRARIES = {
  'node-postgres': () => [pool, inTransaction],
  'postgres.js': () => byMethod(closing(postgres(cluster.url), 'end'), 'begin'),
  'postgres.js with transform': () =>
    byMethod(closing(postgres(cluster.url, { transform: postgres.pascal }), 'end'), 'begin'),
  'Drizzle on node-postgres': () => byMethod(drizzle(pool), 'transaction'),
  'Drizzle on postgres.js': async () => {
    // The driver's entry point imports postgres.js, which is not installed beside Drizzle.
    const { PostgresJsSession } = await import('drizzle-orm/postgres-js/session')
    const { PgDatabase, PgDialect } = await import('drizzle-orm/pg-core')
    const dialect = new PgDialect()
    const client = closing(postgres(cluster.url), 'end')
    return byMethod(new PgDatabase(dialect, new PostgresJsSession(client, dialect)), 'transaction')
  },
  Kysely: () => {
    const dialect = new PostgresDialect({ pool: new pg.Pool({ connectionString: cluster.url }) })
    const root = closing(new Kysely({ dialect }), 'destroy')
    return [root, (run) => root.transaction().execute(run)]
  },
  Knex: () => byMethod(closing(knex({ client: 'pg', connection: cluster.url }), 'destroy'), 'transaction'),
  Prisma: () => {
    const root = closing(prismaClient(cluster.url), '$disconnect')
    return [root, (run) => root.$transaction(run, { maxWait: DEADLINE_MS, timeout: DEADLINE_MS })]
  },
  executeSql: () => {
    const wrap = (client) => ({ executeSql: (text, values) => client.query(text, values) })
    return [wrap(pool), (run) => inTransaction((client) => run(wrap(client)))]
  }
}

for (const [name, open] of Object.entries(LIBRARIES)) {
  test(`${name}: a rollback enqueues nothing, and a commit one job`, async () => {
    const [root, transaction] = await open()
    const queue = await newQueue()
    const data = { text: `it's $1 ? "é😀" \\u0000`, list: [1.5, 1e21, null], date: new Date(0), json: '{"a":1}' }
    const undone = transaction(async (db) => {
      await queue.send(data, { db })
      throw new Error('undo')
    })
    await assert.rejects(undone, /undo/)
    await assert.rejects(queue.send(data, { db: root }), { field: 'db', message: /not in a transaction/ })
    const conflicting = transaction((db) => queue.send(data, { db, dedupWindowMs: 1500 }))
    await assert.rejects(conflicting, {
      code: 'invalid_field',
      field: 'dedupWindowMs',
      message: /^dedupWindowMs requires.*aborted/
    })

    const sent = await transaction((db) => queue.send(data, { db, priority: 3, expireInMs: 61_500 }))
    assert.deepEqual(sent, { id: sent.id, created: undefined })
    await assert.rejects(queue.result(sent.id, { timeoutMs: 0 }), { code: 'result_timeout' })
    const [job, ...others] = await queue.fetch({ maxJobs: 10 })
    assert.deepEqual([job.id, job.priority, job.expireInMs, others], [sent.id, 3, 61_500, []])
    assert.deepEqual(job.data, JSON.parse(JSON.stringify(data)))

    assert.deepEqual(await transaction((db) => queue.complete(job, { db, output: 'done' })), [job.id])
    assert.equal(await queue.result(job.id), 'done')
  })
}

test('a transform of postgres.js that changes text is refused by name', async () => {
  const queue = await newQueue()
  const transform = { value: { from: (value) => (typeof value === 'string' ? value.toUpperCase() : value) } }
  const sending = closing(postgres(cluster.url, { transform }), 'end').begin((db) => queue.send(1, { db }))
  await assert.rejects(sending, { field: 'db', message: /transform\.value/ })
})

test("each library's transaction has the type Db", () => {
  const options = '--ignoreConfig --noEmit --strict --skipLibCheck --module nodenext --types node'.split(' ')
  const args = ['node_modules/typescript/bin/tsc', ...options, 'test/support/orms/types.ts']
  const { status, stdout } = spawnSync(process.execPath, args, { cwd: join(import.meta.dirname, '..') })
  assert.equal(status, 0, `${stdout}`)
})

test('bad input names its field and leaves the transaction usable', async () => {
  const [queue, keyed] = [await newQueue(), await newQueue({ policy: 'key_strict_fifo' })]
  await inTransaction(async (db) => {
    const cases = [
      [() => queue.send(1, { db, prority: 1 }), { code: 'unknown_field', field: 'prority' }],
      [() => queue.send(1, { db, expireInMs: 5 }), { field: 'expireInMs', limit: '1000' }],
      [() => queue.send('\0', { db }), { field: 'data', message: /U\+0000/ }],
      [() => queue.send(1n, { db }), { field: 'data' }],
      [() => queue.sendAll([{}, { id: 'x' }], { db }), { field: 'jobs[1].id' }],
      [() => queue.send(1, { db, deadLetter: 'missing' }), { code: 'queue_not_found' }],
      [() => new JobQueue(session, 'missing').send(1, { db }), { code: 'queue_not_found' }],
      [() => keyed.send(1, { db }), { field: 'singletonKey' }],
      [
        () => sendFlow(session, [{ ref: 'a', queue: queue.name, dependsOn: ['b'] }], { db }),
        { field: 'jobs[0].dependsOn' }
      ],
      [() => queue.complete('some-id', { db }), { field: 'jobs' }],
      [() => queue.sendAll([{ db }]), { code: 'unknown_field', field: 'db' }],
      [() => queue.cancelJobs('some-id', { db }), { code: 'unknown_field', field: 'db' }],
      [() => queue.updateJobs({ singletonKey: 'a', upsert: true }, { db }), { code: 'unknown_field', field: 'db' }],
      ...[null, {}, 'postgres://secret'].map((other) => [
        () => queue.send(1, { db: other }),
        { field: 'db', message: /^db is (null|an unknown \w+), expected .*Drizzle/ }
      ])
    ]
    for (const [call, expected] of cases) await assert.rejects(call, expected)
  })
  const idle = await pool.connect()
  await assert.rejects(queue.send(1, { db: idle }), /not in a transaction/).finally(() => idle.release())
  assert.equal((await queue.get()).status.totalCount, 0)
  assert.equal((await queue.send(1, { db: undefined })).created, true)
})

test('another database and SQLite are named, and leave the transaction usable', async (t) => {
  const queue = await newQueue()
  const other = closing(new pg.Pool({ connectionString: await cluster.createDatabase() }), 'end')
  await inTransaction((db) => assert.rejects(queue.send(1, { db }), /no Millpond schema.*another database/), other)

  const local = await Millpond.connect({ dataDir: temporaryDirectory() })
  t.after(() => local.close())
  const namesake = local.jobQueue(queue.name)
  await namesake.create()
  await inTransaction((db) => assert.rejects(namesake.send(1, { db }), /this one uses SQLite/))
})

test('a transaction sends many jobs, flows and events, also to a queue that was created again', async () => {
  const queue = await newQueue()
  await inTransaction((db) => queue.send(0, { db }))
  await queue.delete()
  await queue.create()
  await queue.subscribe('paid')
  const traceContext = { traceparent: 'kept' }
  const steps = [
    { ref: 'first_step', queue: queue.name, traceContext },
    { ref: 'second', queue: queue.name, dependsOn: ['first_step'] }
  ]
  const { ids } = await inTransaction(async (db) => {
    assert.equal(
      (
        await queue.sendAll(
          Array.from({ length: 1001 }, (_, data) => ({ data })),
          { db }
        )
      ).length,
      1001
    )
    assert.deepEqual(await publish(session, { event: 'paid', taskNames: [] }, 1, { db }), [])
    return sendFlow(session, steps, { db })
  })
  assert.equal((await queue.get()).status.totalCount, 1004)
  assert.deepEqual((await queue.getJob(ids.first_step)).traceContext, traceContext)
  assert.equal((await queue.getJob(ids.second)).blocked, true)
})

test('a completion rolls back with its transaction, and is refused once the attempt has ended', async () => {
  const queue = await newQueue()
  await queue.send(1)
  const [job] = await queue.fetch()
  const undone = inTransaction((db) => queue.complete(job, { db }).then(() => Promise.reject(new Error('undo'))))
  await assert.rejects(undone, /undo/)
  assert.deepEqual(await queue.fail(job), [job.id])
  const [next] = await queue.fetch()
  await assert.rejects(
    inTransaction((db) => queue.complete(job, { db })),
    { code: 'lease_lost' }
  )
  assert.equal((await queue.getJob(next.id)).state, 'active')
})

test("send middleware changes every kind of send, and never the caller's objects", async () => {
  const own = new Session(connection)
  const queue = await newQueue({}, own)
  await queue.subscribe(queue.name)
  own.middleware.use({
    send(jobs, next) {
      for (const job of jobs) {
        assert.deepEqual([job.queue, job.options], [queue.name, { group: { id: 'given' } }])
        if (job.data.refused) throw new Error('refused')
        job.data.user.tenant = 7
        job.options.group.id = 'changed'
      }
      return next()
    }
  })
  const [data, options] = [{ user: {} }, { group: { id: 'given' } }]
  const sendEach = async (db) => {
    await queue.send(data, { ...options, db })
    await queue.sendAll([{ ...options, data }], { db })
    await sendFlow(own, [{ ...options, data, ref: 'a', queue: queue.name }], { db })
    await publish(own, { event: queue.name, taskNames: [] }, data, { ...options, db })
    await assert.rejects(queue.send({ refused: true }, { ...options, db }), /refused/)
  }
  await sendEach(undefined)
  await inTransaction(sendEach)
  await queue.updateJobs({ singletonKey: 'a', upsert: true }, { ...options, data })
  const stored = (await collect(queue.findJobs())).map((job) => [job.data.user.tenant, job.group.id])
  assert.deepEqual(stored, Array(9).fill([7, 'changed']))
  assert.deepEqual([data, options], [{ user: {} }, { group: { id: 'given' } }])
})

test('a role without access is told how to get it', async () => {
  const queue = await newQueue()
  await pool.query('create role app')
  const send = (db) => db.query('set local role app').then(() => queue.send(1, { db }))
  await inTransaction((db) => assert.rejects(send(db), { field: 'db', message: /grant_access/ }))
  await pool.query("select millpond.grant_access('app', $1)", [environment])
  const { id } = await inTransaction(send)
  assert.equal((await queue.getJob(id)).data, 1)
})

test('a debounced send in a transaction gives its payload to the waiting job', async () => {
  const queue = await newQueue()
  const options = { singletonKey: 'page', debounceDelayMs: 3_600_000, debounceDelayMaxMs: 7_200_000 }
  const first = await queue.send(1, options)
  const second = await inTransaction((db) => queue.send(2, { ...options, db }))
  assert.equal((await queue.getJob(first.id)).data, 2)
  await queue.complete(await queue.fetch({ ignoreStartAt: true }), { output: 'done' })
  assert.equal(await queue.result(second.id), 'done')
})
