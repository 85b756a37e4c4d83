// The `db` option, the ORM adapters and transactional workers, on PostgreSQL.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, before, test } from 'node:test'
import { sql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import knex from 'knex'
import { Kysely, PostgresDialect } from 'kysely'
import { fromBunSql, fromDrizzle, fromKnex, fromKysely, fromPrisma } from 'millpond/pg-boss'
import pg from 'pg'

import { query, startPostgres } from '../support/postgres.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { fetchIds, gate, HOUR, jobIn, like, startBoss, stateOf } from './support.mjs'

let postgres, server, pool
before(async () => {
  postgres = await startPostgres()
  server = await startServer({ databaseUrl: postgres.url })
  pool = new pg.Pool({ connectionString: postgres.url })
  await pool.query('create table effects (job uuid)')
})
after(async () => {
  await pool.end()
  await server.stop()
  await postgres.stop()
})

const start = (t, queues, options) =>
  startBoss(t, { url: server.url, connectionString: postgres.url, ...options }, queues)
const writeEffect = (db, job) => db.executeSql('insert into effects values ($1)', [job.id])
const effectsOf = async (id) => (await pool.query('select from effects where job = $1', [id])).rowCount

/** Runs `body` in a transaction and ends that with `end`. */
async function transaction(end, body) {
  const client = await pool.connect()
  try {
    await client.query('begin')
    return await body({ executeSql: (text, values) => client.query(text, values) })
  } finally {
    await client.query(end)
    client.release()
  }
}

test('sends of every kind take effect at the commit, and not after a rollback', async (t) => {
  const boss = await start(t, { 'a/1': {} })
  await boss.subscribe("it's $1?", 'a/1')
  const sendAll = async (db) => {
    const options = { db, priority: 9, retryLimit: 7, singletonKey: "'; --", group: { id: 'g' }, startAfter: '1 hour' }
    const ids = [await boss.send('a/1', { n: 1 }, options)]
    ids.push(...(await boss.insert('a/1', [{ data: { n: 2 } }, { data: { n: 3 } }], { db, returnId: true })))
    const steps = [
      { ref: 'a', name: 'a/1', data: { n: 4 } },
      { ref: 'b', name: 'a/1', data: { n: 5 }, dependsOn: ['a'] }
    ]
    ids.push(...Object.values(await boss.flow(steps, { db })))
    await boss.publish("it's $1?", { n: 6 }, { db })
    assert.deepEqual(await boss.findJobs('a/1'), [])
    return ids
  }
  await transaction('rollback', sendAll)
  const ids = await transaction('commit', sendAll)
  await eventually('the jobs arrive', async () => (await boss.findJobs('a/1')).length === 6)
  const jobs = await boss.findJobs('a/1')
  assert.deepEqual(
    jobs.map((job) => job.data.n),
    [1, 2, 3, 4, 5, 6]
  )
  assert.deepEqual(
    jobs.slice(0, 5).map((job) => job.id),
    ids
  )
  assert.deepEqual(...like(jobs[0], { priority: 9, retryLimit: 7, singletonKey: "'; --", groupId: 'g' }))
  assert.deepEqual(...like(await boss.getQueue('a/1'), { deferredCount: 1, blockedCount: 1, readyCount: 4 }))
})

test('an insert may exceed the job count and size of one SQL call', async (t) => {
  const boss = await start(t)
  const jobs = [...Array(1100).fill({}), ...Array(6).fill({ data: { text: 'x'.repeat(3 << 20) } })]
  await transaction('commit', (db) => boss.insert('q', jobs, { db }))
  await eventually('the jobs arrive', async () => (await boss.getQueue('q')).queuedCount === jobs.length)
})

test('a send that the policy refuses returns an ID and shows up as cancelled', async (t) => {
  const boss = await start(t, { q: { policy: 'exclusive' } })
  await boss.send('q')
  await jobIn(boss, 'q', await transaction('commit', (db) => boss.send('q', null, { db })), 'cancelled')
})

test('fetched jobs are settled at the commit, by attempt or by bare ID', async (t) => {
  const boss = await start(t, { q: { retryDelay: HOUR } })
  await boss.insert('q', Array(5).fill({}))
  const jobs = await boss.fetch('q', { batchSize: 5 })
  const settleAll = async (db) => [
    await boss.touch('q', jobs[0], { db }),
    await boss.complete('q', jobs[0], { n: 1 }, { db }),
    await boss.complete('q', jobs[1].id, null, { db }),
    await boss.fail('q', jobs[2], new Error('no'), { db }),
    await boss.cancel('q', jobs[3], { db }),
    await boss.deleteJob('q', jobs[4].id, { db })
  ]
  await transaction('rollback', settleAll)
  assert.equal((await boss.getQueue('q')).activeCount, 5)
  assert.deepEqual(
    (await transaction('commit', settleAll)).map((response) => response.affected),
    [1, 1, 1, 1, 1, 1]
  )
  await eventually('the settlements arrive', async () => (await boss.getQueue('q')).activeCount === 0)
  const settled = await boss.findJobs('q')
  assert.deepEqual(
    settled.map((job) => job.state),
    ['completed', 'completed', 'retry', 'cancelled']
  )
  assert.deepEqual([settled[0].output, settled[1].output, settled[2].output.message], [{ n: 1 }, null, 'no'])
})

test('a stale attempt affects nothing', async (t) => {
  const boss = await start(t)
  await boss.send('q')
  const [stale] = await boss.fetch('q')
  await boss.fail('q', stale)
  await boss.fetch('q')
  await transaction('commit', async (db) => {
    for (const method of ['complete', 'fail']) assert.equal((await boss[method]('q', stale, null, { db })).affected, 0)
    for (const method of ['touch', 'cancel', 'deleteJob'])
      assert.equal((await boss[method]('q', stale, { db })).affected, 0)
  })
  assert.equal(await stateOf(boss, 'q', stale.id), 'active')
})

test('calls that cannot join a transaction refuse db', async (t) => {
  const boss = await start(t)
  const id = await boss.send('q')
  const db = boss.getDb()
  const calls = [
    ...['fetch', 'findJobs', 'redrive', 'previewRedrive'].map((method) => [method, 'q', { db }]),
    ...['resume', 'retry', 'deleteJob', 'getJobById', 'getDependencies', 'getDependents', 'unschedule'].map(
      (method) => [method, 'q', id, { db }]
    ),
    ...['update', 'upsert'].map((method) => [method, 'q', {}, { id, db }]),
    ['fail', 'q', id, null, { db }],
    ['complete', 'q', id, null, { db, includeQueued: true }],
    ['schedule', 'q', '* * * * *', null, { db }]
  ]
  for (const [method, ...args] of calls)
    await assert.rejects(boss[method](...args), new RegExp(`${method}\\(.* with db.* is not supported`))
  assert.deepEqual(await fetchIds(boss, 'q'), [id])
})

test("db is refused unless it is the server's database", async (t) => {
  const schema = 'twice'
  const [empty, otherUrl] = [await postgres.createDatabase(), await postgres.createDatabase()]
  const other = await startBoss(t, { connectionString: otherUrl, schema })
  const boss = await start(t, undefined, { schema })
  for (const url of [empty, otherUrl]) {
    const db = { executeSql: async (text, values) => ({ rows: await query(url, text, values) }) }
    await assert.rejects(boss.send('q', null, { db }), /database that the Millpond server uses/)
  }
  assert.deepEqual(await fetchIds(other, 'q'), [])
})

test('db works after another instance has recreated the queue', async (t) => {
  const [boss, other] = [await start(t, undefined, { schema: 'again' }), await start(t, {}, { schema: 'again' })]
  await jobIn(boss, 'q', await boss.send('q', null, { db: boss.getDb() }), 'created')
  await other.deleteQueue('q')
  await other.createQueue('q')
  await jobIn(boss, 'q', await boss.send('q', null, { db: boss.getDb() }), 'created')
})

/** Each runs its argument in a transaction, which rolls back if that throws. */
const ORMS = {
  async knex(body) {
    const db = knex({ client: 'pg', connection: postgres.url })
    await db.transaction((trx) => body(fromKnex(trx))).finally(() => db.destroy())
  },
  async kysely(body) {
    const db = new Kysely({ dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString: postgres.url }) }) })
    await db
      .transaction()
      .execute((trx) => body(fromKysely(trx)))
      .finally(() => db.destroy())
  },
  drizzle: (body) => drizzle(pool).transaction((tx) => body(fromDrizzle(tx, sql))),
  // Prisma and Bun are stand-ins with the same method signatures.
  prisma: (body) =>
    ORMS.drizzle((db) =>
      body(fromPrisma({ $queryRawUnsafe: async (text, ...values) => (await db.executeSql(text, values)).rows }))
    ),
  bun: (body) =>
    ORMS.drizzle((db) => body(fromBunSql({ unsafe: async (text, values) => (await db.executeSql(text, values)).rows })))
}

for (const [name, inTransaction] of Object.entries(ORMS)) {
  test(`a ${name} transaction sends and completes jobs`, async (t) => {
    const boss = await start(t)
    const first = await boss.send('q')
    const [job] = await boss.fetch('q')
    const data = { text: "it's $1? \\?", list: [1] }
    const body = async (db) => {
      assert.equal((await boss.complete('q', job, data, { db })).affected, 1)
      await boss.send('q', data, { db })
    }
    await assert.rejects(
      inTransaction((db) => body(db).then(() => Promise.reject(new Error('undo')))),
      /undo/
    )
    await inTransaction(body)
    assert.deepEqual((await jobIn(boss, 'q', first, 'completed')).output, data)
    assert.deepEqual(
      (await boss.fetch('q', { batchSize: 9 })).map((next) => next.data),
      [data]
    )
  })
}

test("a transactional handler's writes commit with the attempt that succeeds", async (t) => {
  const boss = await start(t, { q: {}, next: {} })
  const id = await boss.send('q')
  let leaked
  await boss.work('q', { transactional: true }, async ([job], tx) => {
    await writeEffect((leaked = tx), job)
    await boss.send('next', { attempt: job.retryCount }, { db: tx })
    if (job.retryCount === 0) throw new Error('first attempt')
    return { done: true }
  })
  assert.deepEqual(...like(await jobIn(boss, 'q', id, 'completed'), { retryCount: 1, output: { done: true } }))
  assert.equal(await effectsOf(id), 1)
  assert.deepEqual(
    (await boss.findJobs('next')).map((job) => job.data),
    [{ attempt: 1 }]
  )
  await boss.offWork('q')
  await assert.rejects(leaked.executeSql('select 1'), /already ended/)
})

test('a transactional handler can settle its jobs itself', async (t) => {
  const boss = await start(t, { q: { retryLimit: 0 } })
  const ids = await boss.insert('q', [{}, {}, {}], { returnId: true })
  await boss.work('q', { transactional: true, batchSize: 3 }, async (jobs, tx) => {
    await writeEffect(tx, jobs[0])
    await boss.fail('q', jobs[0].id, { why: 'no' }, { db: tx })
    await boss.cancel('q', jobs[1].id, { db: tx })
  })
  for (const [index, state] of ['failed', 'cancelled', 'completed'].entries()) await jobIn(boss, 'q', ids[index], state)
  assert.equal(await effectsOf(ids[0]), 1)
})

test('a transactional handler that has lost its job is rolled back', async (t) => {
  const boss = await start(t, { q: { retryDelay: HOUR } })
  const id = await boss.send('q')
  const [started, release] = [gate(), gate()]
  await boss.work('q', { transactional: true }, async ([job], tx) => {
    await writeEffect(tx, job)
    started.open()
    await release
  })
  await started
  await boss.fail('q', id)
  await boss.fetch('q', { ignoreStartAfter: true })
  release.open()
  await boss.offWork('q')
  assert.deepEqual([await effectsOf(id), await stateOf(boss, 'q', id)], [0, 'active'])
})

test('a transactional handler whose lease is overdue in SQL renews it and commits', async (t) => {
  const boss = await start(t, { q: { retryLimit: 0, heartbeatSeconds: 600 } })
  const ids = await boss.insert('q', [{ data: { settles: false } }, { data: { settles: true } }], { returnId: true })
  await boss.work('q', { transactional: true }, async ([job], tx) => {
    await writeEffect(tx, job)
    // The stored deadline is in the past after an outage, until the server writes the lease again.
    await pool.query('update millpond.delivery set due_at = 1 where state = 2')
    if (job.data.settles) assert.equal((await boss.complete('q', job, null, { db: tx })).affected, 1)
  })
  for (const id of ids) {
    await jobIn(boss, 'q', id, 'completed')
    assert.equal(await effectsOf(id), 1)
  }
})

test('a job keeps its attempt if its transaction cannot begin', async (t) => {
  const boss = await start(t, { q: { retryLimit: 0 } })
  const errors = []
  boss.on('error', ({ message }) => errors.push(message))
  t.mock.method(boss.getDb(), 'beginTransaction', () => Promise.reject(new Error('database down')), { times: 1 })
  const id = await boss.send('q')
  await boss.work('q', { transactional: true, pollingIntervalSeconds: 0.5 }, async () => {})
  await jobIn(boss, 'q', id, 'completed')
  assert.match(errors.join(), /^database down/)
})

const BROKEN_HANDLERS = {
  'swallows an SQL error': [{}, /use a savepoint/, (job, tx) => tx.executeSql('select 1 / 0').catch(() => {})],
  'exceeds expireInSeconds': [{ expireInSeconds: 1 }, /exceeded 1s|timed out/, (job) => once(job.signal, 'abort')],
  'loses its connection': [{}, /terminat/, (job, tx) => tx.executeSql('select pg_terminate_backend(pg_backend_pid())')]
}

for (const [name, [options, message, misbehave]] of Object.entries(BROKEN_HANDLERS)) {
  test(`a transactional handler that ${name} is rolled back, and its worker continues`, async (t) => {
    const boss = await start(t, { q: { retryLimit: 0 } }, { max: 1 })
    const [bad, good] = await boss.insert('q', [options, {}], { returnId: true })
    await boss.work('q', { transactional: true }, async ([job], tx) => {
      await writeEffect(tx, job)
      if (job.id === bad) await misbehave(job, tx)
    })
    assert.match(JSON.stringify((await jobIn(boss, 'q', bad, 'failed')).output), message)
    await jobIn(boss, 'q', good, 'completed')
    assert.deepEqual([await effectsOf(bad), await effectsOf(good)], [0, 1])
  })
}

test('transactionTimeoutSeconds limits the transaction in PostgreSQL', async (t) => {
  const boss = await start(t)
  const id = await boss.send('q')
  await boss.work('q', { transactional: true, transactionTimeoutSeconds: 600 }, async (jobs, tx) => {
    const text = "select max(setting::int) as ms from pg_settings where name ~ '^(idle_in_)?transaction.*_timeout$'"
    return (await tx.executeSql(text)).rows[0]
  })
  assert.deepEqual((await jobIn(boss, 'q', id, 'completed')).output, { ms: 600_000 })
})

test('a transactional worker on another database reports that and takes no job', async (t) => {
  const boss = await start(t, undefined, { connectionString: await postgres.createDatabase() })
  const id = await boss.send('q')
  const failed = once(
    boss.on('error', () => {}),
    'error'
  )
  await boss.work('q', { transactional: true }, async () => {})
  assert.match((await failed)[0].message, /database that the Millpond server uses/)
  assert.equal(await stateOf(boss, 'q', id), 'created')
})

test('the statistics view has histograms with NULL in empty bins', async (t) => {
  const boss = await start(t, { sampled: {} })
  await boss.send('sampled')
  await boss.complete('sampled', await boss.fetch('sampled'))
  await boss.supervise()
  const { rows } = await pool.query("select run_bins from millpond.queue_statistics where queue = 'sampled'")
  assert.deepEqual(
    rows.flatMap((row) => row.run_bins).filter((count) => count !== null),
    [1]
  )
})

test('a transactional job of over 24 hours needs transactionTimeoutSeconds', async (t) => {
  const long = { expireInSeconds: 25 * HOUR }
  const boss = await start(t, { q: { retryLimit: 0 }, long })
  const handler = ([job], tx) => writeEffect(tx, job).then(() => {})
  await assert.rejects(boss.work('long', { transactional: true }, handler), /require transactionTimeoutSeconds/)
  await boss.work('long', { transactional: true, transactionTimeoutSeconds: 0 }, handler)
  await boss.work('q', { transactional: true }, handler)
  const [allowed, refused] = [await boss.send('long'), await boss.send('q', null, long)]
  await jobIn(boss, 'long', allowed, 'completed')
  assert.match((await jobIn(boss, 'q', refused, 'failed')).output.message, /require transactionTimeoutSeconds/)
  assert.deepEqual([await effectsOf(allowed), await effectsOf(refused)], [1, 0])
})

test('drain follows the jobs that transactional handlers send', async (t) => {
  const boss = await start(t, { q: {}, next: {} })
  const begun = gate()
  await boss.work('next', async () => {})
  await boss.work('q', { transactional: true }, (_, db) => begun.then(() => boss.send('next', null, { db })))
  await boss.insert('q', [{}, {}, {}])
  const draining = boss.drain()
  begun.open()
  assert.deepEqual(await draining, { processed: 6, failed: 0, timedOut: false })
})

test('the profile of another database starts an attached server on PostgreSQL', async (t) => {
  const boss = await startBoss(t, { connectionString: await postgres.createDatabase(), backend: 'cockroachdb' })
  assert.ok(await boss.send('q'))
})

for (const [verb, state] of [['complete', 'completed'], ['fail', 'retry'], ['deleteJob']]) {
  test(`a queue's first ${verb}() succeeds under repeatable read`, async (t) => {
    const boss = await start(t)
    const id = await boss.send('q')
    await boss.fetch('q')
    const { affected } = await transaction('commit', async (db) => {
      await db.executeSql('set transaction isolation level repeatable read; select 1')
      return state ? boss[verb]('q', id, { n: 1 }, { db }) : boss.deleteJob('q', id, { db })
    })
    assert.equal(affected, 1)
    if (state) assert.deepEqual((await jobIn(boss, 'q', id, state)).output, { n: 1 })
    else assert.equal(await boss.getJobById('q', id), null)
  })
}
