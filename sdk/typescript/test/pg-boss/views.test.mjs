// An application's own SQL on the views `job`, `queue` and `schedule`.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, before, test } from 'node:test'
import pg from 'pg'

import { startPostgres } from '../support/postgres.mjs'
import { halt } from '../support/processes.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import {
  environmentOf,
  fetchIds,
  HOUR,
  jobIn,
  like,
  onReference,
  startBoss,
  stateOf,
  uniqueSchema
} from './support.mjs'

let postgres, server, pool
before(async () => {
  postgres = await startPostgres()
  server = await startServer({ databaseUrl: postgres.url })
  pool = new pg.Pool({ connectionString: postgres.url })
})
after(async () => {
  await pool.end()
  await server.stop()
  await postgres.stop()
})

/** Starts an instance. `sql` and the `sql` of `begin()` replace `pgboss` with its schema. */
async function start(t, queues) {
  const schema = uniqueSchema()
  const boss = await startBoss(t, { url: server.url, connectionString: postgres.url, schema }, queues)
  const on = (client) => (text, values) => client.query(text.replaceAll('pgboss.', `${schema}.`), values)
  async function begin() {
    const client = await pool.connect()
    t.after(() => client.release(true))
    await client.query('begin')
    return { sql: on(client), db: { executeSql: on(client) } }
  }
  return { boss, schema, begin, sql: on(pool) }
}

const column = ({ rows }) => rows.map((row) => Object.values(row)[0])

async function skipped() {
  const page = await (await fetch(`${server.url}/metrics`)).text()
  return Number(/^millpond_external_skipped_total (\d+)/m.exec(page)[1])
}

/** Returns a row under the names of the API, which are those of the columns with a few exceptions. */
function camelCase(row) {
  const renamed = {
    expire_seconds: 'expireInSeconds',
    deletion_seconds: 'deleteAfterSeconds',
    warning_queued: 'warningQueueSize',
    table_name: 'table'
  }
  const name = (key) => renamed[key] ?? key.replace(/_(.)/g, (_, letter) => letter.toUpperCase())
  return Object.fromEntries(Object.entries(row).map(([key, value]) => [name(key), value]))
}

test("the views have the columns, types and states of pg-boss's tables", async (t) => {
  const { schema } = await start(t, {})
  await pool.query('select millpond.create_pg_boss_extra_views($1, $2)', [schema, environmentOf(schema)])
  await onReference('installation', 'writeObstacles', postgres.url, 'genuine')
  const describe = async (name) => {
    const columns = `select table_name, column_name, udt_name, collation_name from information_schema.columns
      where table_schema = $1 and table_name in ('job', 'queue', 'schedule', 'queue_stats', 'version')
      order by table_name, ordinal_position`
    const states = `select enum_range(null::${name}.job_state)::text, version from ${name}.version`
    return [(await pool.query(columns, [name])).rows, (await pool.query(states)).rows]
  }
  assert.deepEqual(await describe(schema), await describe('genuine'))
})

test('every row agrees with the API', async (t) => {
  const queues = {
    'a/dead': {},
    'a/q': { deadLetter: 'a/dead', retryLimit: 1, notify: true },
    one: { policy: 'singleton' }
  }
  const { boss, sql } = await start(t, queues)
  const fail = async (output) => boss.fail('a/q', await fetchIds(boss, 'a/q'), output)
  await boss.send('a/q', { fails: 2 })
  await fail({ attempt: 1 })
  await boss.send('a/q', { fails: 1 }, { retryDelay: HOUR, retryBackoff: true, retryDelayMax: 2 * HOUR })
  await fail({ attempt: 2 })
  const large = await boss.send('a/q', { large: 'é'.repeat(100_000) })
  await boss.complete('a/q', large, { ok: 1 }, { includeQueued: true })
  await boss.cancel('a/q', await boss.send('a/q', null, { startAfter: HOUR }))
  await boss.send('one', [1], {
    singletonKey: '"key": é',
    heartbeatSeconds: 60,
    priority: -2,
    group: { id: 'g', tier: 't' }
  })
  await boss.touch('one', await fetchIds(boss, 'one'))
  await boss.flow([
    { ref: 'parent', name: 'a/q', options: { singletonKey: '"retrying":true' } },
    { ref: 'child', name: 'a/q', dependsOn: ['parent'] }
  ])
  await boss.schedule('a/q', 'DTSTART:20990101T090000\nRRULE:FREQ=DAILY', { n: 1 }, { key: 'k', tz: 'Asia/Tokyo' })
  await boss.schedule('one', '0 0 29 2 *')

  const jobs = (await Promise.all(Object.keys(queues).map((name) => boss.findJobs(name)))).flat()
  const { rows } = await sql('select * from pgboss.job')
  assert.equal(rows.length, jobs.length)
  for (const job of jobs) assert.deepEqual(...like(camelCase(rows.find((row) => row.id === job.id)), job))
  const states = await sql('select state, count(*)::int from pgboss.job group by state order by state')
  assert.deepEqual(
    states.rows.map(Object.values),
    Object.entries({ created: 3, retry: 1, active: 1, completed: 1, cancelled: 1, failed: 1 })
  )
  // A sample can be taken between the two reads, and `paused` has no column.
  const stable = (queue) =>
    Object.fromEntries(Object.entries(queue).filter(([key]) => !/delta|Bins|Oldest|^paused$/i.test(key)))
  for (const row of (await sql('select * from pgboss.queue')).rows) {
    assert.deepEqual(...like(camelCase(row), stable(await boss.getQueue(row.name))))
  }
  const schedules = (await sql('select * from pgboss.schedule order by name')).rows.map(camelCase)
  for (const [index, schedule] of (await boss.getSchedules()).entries())
    assert.deepEqual(...like(schedules[index], schedule))
})

test('a payload that jsonb cannot hold does not fail queries', async (t) => {
  const { boss, sql } = await start(t)
  await boss.send('q', { text: 'a\0b\\u0000😀' })
  assert.deepEqual(column(await sql("select data->>'text' from pgboss.job")), ['a\u{10FFFF}0b\\u0000😀'])
  const escaped = String.raw`"\ud83d\ude00 \ud83d \uDE00"`
  assert.deepEqual(column(await sql('select millpond.payload_jsonb($1)', [escaped])), ['😀 \uFFFD \uFFFD'])
})

test('a delayed job that an UPDATE cancels does not run', async (t) => {
  const { boss, sql } = await start(t)
  const [id, other] = [await boss.sendAfter('q', { x: 1 }, null, HOUR), await boss.sendAfter('q', { x: 2 }, null, HOUR)]
  const cancel = `update pgboss.job set state = 'cancelled', completed_on = now() where name = $1 and data->>'x' = $2`
  assert.equal((await sql(`${cancel} and state in ('created', 'retry')`, ['q', '1'])).rowCount, 1)
  await jobIn(boss, 'q', id, 'cancelled')
  assert.equal((await sql(cancel, ['q', '1'])).rowCount, 1)
  assert.deepEqual(await fetchIds(boss, 'q', { ignoreStartAfter: true }), [other])
})

test('DELETE removes jobs in any state, at the commit', async (t) => {
  const { boss, sql, begin } = await start(t)
  const [done, active, waiting] = [
    await boss.send('q'),
    await boss.send('q'),
    await boss.sendAfter('q', null, null, HOUR)
  ]
  await boss.fetch('q', { batchSize: 2 })
  await boss.complete('q', done)
  const undone = await begin()
  await undone.sql('delete from pgboss.job')
  await undone.sql('rollback')
  assert.deepEqual(column(await sql("delete from pgboss.job where name = 'q' and state < 'active' returning id")), [
    waiting
  ])
  assert.deepEqual(
    (await boss.findJobs('q')).map((job) => job.id),
    [done, active]
  )
  assert.equal((await sql('delete from pgboss.job')).rowCount, 2)
  assert.deepEqual(await boss.findJobs('q'), [])
})

test('DELETE removes schedules, at the commit', async (t) => {
  const { boss, begin } = await start(t, { 'a/q': {} })
  for (const options of [{}, { key: 'gone' }, { key: 'kept' }]) await boss.schedule('a/q', '0 0 29 2 *', null, options)
  const keys = async () => (await boss.getSchedules()).map(({ key }) => key)
  const { sql } = await begin()
  assert.equal((await sql("delete from pgboss.schedule where key <> 'kept'")).rowCount, 2)
  assert.deepEqual(column(await sql('select key from pgboss.schedule')), ['kept'])
  assert.deepEqual(await keys(), ['', 'gone', 'kept'])
  await sql('commit')
  assert.deepEqual(await keys(), ['kept'])
  await sql('delete from pgboss.schedule')
  await boss.schedule('a/q', '0 0 29 2 *', null, { key: 'kept' })
  assert.deepEqual(await keys(), ['kept'])
})

test('UPDATE changes the start and priority of a waiting job, and the last assignment wins', async (t) => {
  const { boss, sql, begin } = await start(t)
  const [first, later] = [await boss.send('q'), await boss.send('q', null, { startAfter: HOUR, singletonKey: 'k' })]
  await sql("update pgboss.job set start_after = now() - interval '1 minute', priority = 3 where singleton_key = 'k'")
  const tx = await begin()
  await tx.sql('update pgboss.job set priority = 9 where id = $1', [first])
  await tx.sql('update pgboss.job set priority = 0 where id = $1', [first])
  await tx.sql("update pgboss.job set start_after = start_after - interval '1 hour' where id = $1", [later])
  await tx.sql('commit')
  assert.deepEqual(
    (await boss.findJobs('q')).map((job) => job.priority),
    [0, 3]
  )
  assert.deepEqual(await fetchIds(boss, 'q'), [later, first])
})

test('INSERT sends a job and skips an ID that exists', async (t) => {
  const { boss, sql, begin } = await start(t, { 'a/q': { retryLimit: 7 }, 'a/dead': {} })
  const { rows } = await sql(`
    insert into pgboss.job
      (name, data, state, priority, singleton_key, start_after, keep_until, created_on, expire_seconds, dead_letter)
    values ('a/q', '{"a": null}', 'created', 2, 'k', '2099-01-01Z', '2099-01-02Z', now(), 1209600, 'a/dead')
    returning *`)
  const { createdOn, ...returned } = camelCase(rows[0])
  const job = await jobIn(boss, 'a/q', returned.id, 'created')
  assert.deepEqual(...like({ ...returned, createdOn: job.createdOn }, job))
  assert.deepEqual(
    [job.retryLimit, job.data, job.keepUntil, createdOn instanceof Date],
    [7, { a: null }, new Date('2099-01-02Z'), true]
  )

  const insert = "insert into pgboss.job (id, name, data) values ($1, 'a/q', '2') on conflict do nothing"
  assert.equal((await sql(insert, [job.id])).rowCount, 0)
  const tx = await begin()
  await tx.sql('delete from pgboss.job where id = $1', [job.id])
  assert.equal((await tx.sql(insert, [job.id])).rowCount, 1)
  await tx.sql('commit')
  assert.deepEqual(
    (await boss.findJobs('a/q')).map(({ id, data }) => [id, data]),
    [[job.id, 2]]
  )
})

test('sends in the intake are shown once, and can be changed', async (t) => {
  const { boss, begin } = await start(t)
  await boss.subscribe('event', 'q')
  const { sql, db } = await begin()
  const id = randomUUID()
  await boss.send('q', { n: 1 }, { db, id })
  await boss.send('q', { n: 9 }, { db, id })
  await boss.publish('event', { n: 2 }, { db })
  const steps = [
    { ref: 'parent', name: 'q', data: { n: 3 } },
    { ref: 'child', name: 'q', data: { n: 4 }, dependsOn: ['parent'] }
  ]
  await boss.flow(steps, { db })
  const select = "select id, data, blocked, blocking, pending_dependencies from pgboss.job order by data->'n'"
  const pending = (await sql(select)).rows
  assert.deepEqual(
    pending.map((row) => row.data.n),
    [1, 2, 3, 4]
  )
  assert.equal((await sql("update pgboss.job set state = 'cancelled' where data->>'n' < '3'")).rowCount, 2)
  await sql('commit')
  assert.deepEqual(
    (await boss.findJobs('q')).map((job) => job.state),
    ['cancelled', 'cancelled', 'created', 'created']
  )
  assert.deepEqual((await sql(select)).rows, pending)
})

test('a transaction sees its own deletions and changes as the server will apply them', async (t) => {
  const { boss, begin } = await start(t)
  const stored = await boss.insert('q', Array(4).fill({ startAfter: HOUR }), { returnId: true })
  const { sql, db } = await begin()
  const sent = await boss.insert('q', Array(4).fill({ startAfter: HOUR }), { returnId: true, db })
  const [deleted, cancelled, byCall, changed] = stored.map((id, index) => [id, sent[index]])
  await sql('delete from pgboss.job where id = any($1)', [deleted])
  await sql("update pgboss.job set state = 'cancelled' where id = any($1)", [cancelled])
  await boss.cancel('q', byCall, { db })
  await sql("update pgboss.job set start_after = '2099-01-01Z' where id = any($1)", [changed])
  const raise = "update pgboss.job set priority = priority + 1 where state = 'created'"
  assert.deepEqual([(await sql(raise)).rowCount, (await sql(raise)).rowCount], [2, 2])

  const select = `select id, state, priority, completed_on is null as is_open, keep_until - start_after as retention,
    start_after = '2099-01-01Z' as is_moved from pgboss.job where state = 'created'
    union all select id, state, priority, completed_on is null, null, null from pgboss.job where state > 'created'
    order by id`
  const pending = (await sql(select)).rows
  await sql('commit')
  assert.deepEqual((await boss.findJobs('q')).map(({ state, priority }) => `${state} ${priority}`).sort(), [
    ...Array(4).fill('cancelled 0'),
    'created 2',
    'created 2'
  ])
  assert.deepEqual((await sql(select)).rows, pending)
})

test('a loop that moves jobs in pages moves each once, before the server has applied any page', async (t) => {
  const { boss, sql } = await start(t, { q: {}, other: {} })
  await boss.insert('q', Array(50).fill({}))
  const move = `with moved as (delete from pgboss.job where name = 'q'
      and id in (select id from pgboss.job where name = 'q' limit 20) returning data)
    insert into pgboss.job (name, data) select 'other', data from moved`
  const counts = []
  await halt(server.pid(), 'SIGSTOP')
  try {
    while (counts.length < 4) counts.push((await sql(move)).rowCount)
  } finally {
    process.kill(server.pid(), 'SIGCONT')
  }
  assert.deepEqual(counts, [20, 20, 10, 0])
  assert.deepEqual([(await boss.findJobs('q')).length, (await boss.findJobs('other')).length], [0, 50])
})

test('a job that is deleted and inserted if absent is replaced', async (t) => {
  const { boss, begin } = await start(t)
  await boss.send('q', { n: 1 }, { singletonKey: 'k' })
  const { sql } = await begin()
  await sql("delete from pgboss.job where singleton_key = 'k'")
  const insert = `insert into pgboss.job (name, singleton_key, data) select 'q', 'k', '{"n": 2}'
    where not exists (select from pgboss.job where singleton_key = 'k')`
  assert.deepEqual([(await sql(insert)).rowCount, (await sql(insert)).rowCount], [1, 0])
  await sql('commit')
  assert.deepEqual(
    (await boss.findJobs('q')).map((job) => job.data),
    [{ n: 2 }]
  )
})

test('a job that takes the ID of a deleted one is stored, although the old job starts before the commit', async (t) => {
  const { boss, begin } = await start(t)
  const ids = await boss.insert('q', Array(4).fill({ data: { n: 1 } }), { returnId: true })
  const { sql, db } = await begin()
  await sql('delete from pgboss.job')
  const insert = async (data) =>
    (await sql("insert into pgboss.job (id, name, data) values ($1, 'q', $2)", [ids[0], data])).rowCount
  assert.deepEqual([await insert({ n: 2 }), await insert({ n: 3 })], [1, 0])
  for (const n of [2, 3]) await boss.send('q', { n }, { id: ids[1], db })
  const step = (id, dependsOn) => ({ ref: id, name: 'q', data: { n: 2 }, options: { id }, dependsOn })
  await boss.flow([step(ids[2]), step(ids[3], [ids[2]])], { db })
  assert.deepEqual(column(await sql('select data from pgboss.job')), Array(4).fill({ n: 2 }))
  assert.deepEqual(await fetchIds(boss, 'q'), ids)
  await sql('commit')
  assert.deepEqual(
    (await boss.findJobs('q')).map(({ id, state, data }) => [id, state, data]),
    ids.map((id) => [id, 'created', { n: 2 }])
  )
})

test('writes to many jobs read each command of the intake a bounded number of times', async (t) => {
  const { boss, sql, begin } = await start(t)
  const count = 300
  const ids = await boss.insert('q', Array(count).fill({}), { returnId: true })
  await sql('vacuum analyze millpond.intake')
  const tx = await begin()
  const read = "select (seq_tup_read + idx_tup_fetch)::int from pg_stat_xact_user_tables where relname = 'intake'"
  const statements = [
    ['update pgboss.job set state = state, priority = 1'],
    ['update pgboss.job set state = state, priority = 2'],
    ['delete from pgboss.job'],
    ["insert into pgboss.job (id, name) select unnest($1::uuid[]), 'q'", [ids]],
    ["update pgboss.job set state = 'cancelled'"]
  ]
  for (const [statement, values] of statements) {
    const [before] = column(await tx.sql(read))
    assert.equal((await tx.sql(statement, values)).rowCount, count)
    const rows = column(await tx.sql(read))[0] - before
    assert.ok(rows < 50 * count, `${statement} read ${rows} rows`)
  }
  await tx.sql('rollback')
})

test('a write follows a waiting send of a transaction that began later', async (t) => {
  const { boss, sql, begin } = await start(t)
  const early = await begin()
  await early.sql('select pg_current_xact_id()')
  process.kill(server.pid(), 'SIGSTOP')
  try {
    // More commands than one page holds, so that only the order of the intake decides.
    await sql("insert into pgboss.job (name) select 'q' from generate_series(1, 600)")
    await sql("insert into pgboss.job (name, singleton_key) values ('q', 'late')")
    assert.equal((await early.sql("delete from pgboss.job where singleton_key = 'late'")).rowCount, 1)
    await early.sql('commit')
  } finally {
    process.kill(server.pid(), 'SIGCONT')
  }
  await eventually('the intake is empty', async () => (await sql('select from millpond.intake')).rowCount === 0)
  assert.deepEqual([(await boss.getQueue('q')).totalCount, await boss.findJobs('q', { key: 'late' })], [600, []])
})

test('the writes of a transaction keep their order when one of them follows a later transaction', async (t) => {
  const { boss, sql, begin } = await start(t, { q: {}, filler: {} })
  const id = await boss.send('q', { n: 1 })
  const early = await begin()
  await early.sql('select pg_current_xact_id()')
  await halt(server.pid(), 'SIGSTOP')
  try {
    await sql("insert into pgboss.job (name) select 'filler' from generate_series(1, 600)")
    await sql("update pgboss.job set priority = 5 where name = 'q'")
    await early.sql("delete from pgboss.job where name = 'q'")
    await early.sql("insert into pgboss.job (id, name, data) values ($1, 'q', '2'), (null, 'q', '3')", [id])
    await early.sql("update pgboss.job set state = 'cancelled' where name = 'q' and data = '3'")
    await early.sql('commit')
  } finally {
    process.kill(server.pid(), 'SIGCONT')
  }
  await eventually('the intake is empty', async () => (await sql('select from millpond.intake')).rowCount === 0)
  assert.deepEqual(
    (await boss.findJobs('q')).map(({ data, state }) => `${data} ${state}`),
    ['2 created', '3 cancelled']
  )
})

test('a write waits for another to the same job, and matches no row if that has ended the job', async (t) => {
  const { boss, sql, begin } = await start(t, { q: {}, other: {} })
  const move = `with moved as (delete from pgboss.job where name = 'q' and state < 'active' returning data)
    insert into pgboss.job (name, data) select 'other', data from moved`
  const cancel = "update pgboss.job set state = 'cancelled' where name = 'q' and state < 'active'"
  const waiting = "select from pg_stat_activity where wait_event = 'transactionid'"
  async function race(first, end, second) {
    await boss.insert('q', Array(20).fill({}))
    const tx = await begin()
    assert.equal((await tx.sql(first)).rowCount, 20)
    const later = sql(second)
    await eventually('the second write waits', async () => (await sql(waiting)).rowCount === 1)
    await tx.sql(end)
    return (await later).rowCount
  }
  assert.equal(await race(move, 'commit', move), 0)
  assert.equal(await race(move, 'commit', cancel), 0)
  assert.equal(await race(cancel, 'commit', move), 0)
  assert.equal(await race(cancel, 'rollback', move), 20)
  assert.equal((await boss.findJobs('other')).length, 60)
})

test('a move to a queue that has the ID fails, and keeps the job', async (t) => {
  const { boss, sql } = await start(t, { q: {}, other: {} })
  const id = await boss.send('q')
  await boss.send('other', null, { id })
  const move = `with moved as (delete from pgboss.job where name = 'q' returning id)
    insert into pgboss.job (id, name) select id, 'other' from moved`
  await assert.rejects(sql(move), { code: '23505' })
  assert.equal(await stateOf(boss, 'q', id), 'created')
})

test('serializable transactions that cancel and send different jobs do not conflict', async (t) => {
  const { boss, begin } = await start(t)
  const ids = [await boss.send('q'), await boss.send('q')]
  const transactions = [await begin(), await begin()]
  for (const [index, { sql, db }] of transactions.entries()) {
    await sql('set transaction isolation level serializable')
    await boss.cancel('q', ids[index], { db })
    await boss.send('q', null, { db })
  }
  for (const { sql } of transactions) await sql('commit')
  assert.deepEqual(
    (await boss.findJobs('q')).map((job) => job.state),
    ['cancelled', 'cancelled', 'created', 'created']
  )
})

test('a write to a job that has since moved on is skipped and counted', async (t) => {
  const { boss, begin } = await start(t)
  const resumed = await boss.sendAfter('q', null, null, HOUR)
  await boss.cancel('q', resumed)
  const ids = await boss.insert('q', Array(5).fill({}), { returnId: true })
  const [deleted, retried, delayed, cancelled, finished] = ids
  const [before, { sql }] = [await skipped(), await begin()]
  await sql('delete from pgboss.job where id = any($1)', [[resumed, deleted, retried]])
  await sql("update pgboss.job set start_after = '2099-01-01Z' where id = $1", [delayed])
  await sql("update pgboss.job set state = 'cancelled' where id = any($1)", [[cancelled, finished]])
  assert.deepEqual(await fetchIds(boss, 'q'), ids)
  await Promise.all([boss.resume('q', resumed), boss.fail('q', retried), boss.complete('q', finished)])
  await sql('commit')
  const states = await Promise.all([resumed, ...ids].map((id) => stateOf(boss, 'q', id)))
  assert.deepEqual(states, ['created', 'active', 'retry', 'active', 'cancelled', 'completed'])
  assert.equal((await skipped()) - before, 5)
})

test('every other write raises an error that names the alternative', async (t) => {
  const { boss, sql, begin } = await start(t)
  const [done, waiting] = [await boss.send('q'), await boss.send('q')]
  await boss.complete('q', await boss.fetch('q'))
  await boss.schedule('q', '0 0 29 2 *')
  const before = await boss.findJobs('q')
  const update = (set, id = waiting) => `update pgboss.job set ${set} where id = '${id}'`
  const insert = (name, value) => `insert into pgboss.job (name, ${name}) values ('q', ${value})`
  const cases = [
    [update("state = 'failed', completed_on = now()"), /state to "failed".*fail\(\)/],
    [update("state = 'completed', priority = 1"), /priority while completing/],
    [update("state = 'created'", done), /retry\(\) or resume\(\)/],
    [update("state = 'cancelled'", done), /which is completed/],
    [update("state = 'cancelled', output = '{}'"), /output while cancelling/],
    [update("data = '{}'"), /data.*update\(\)/],
    [update('priority = 1', done), /priority of job .*completed/],
    [update('priority = null'), /cannot be null/],
    [update("start_after = 'infinity'"), /start_after is "infinity"/],
    [update("start_after = '3000-01-01Z'"), /start_after is .*100 years/],
    [insert('state', "'completed'"), /state is "completed"/],
    [insert('created_on', "'2020-01-01Z'"), /created_on/],
    [insert('singleton_on', 'now()'), /singletonSeconds/],
    [insert('policy', "'short'"), /policy is "short"/],
    [insert('expire_seconds', 1_209_601), /expire_seconds is 1209601.*1209600/],
    [insert('keep_until', 'now()'), /keep_until/],
    [`${insert('data', 'null')} on conflict (name, id) do nothing`, /no unique or exclusion constraint/],
    ["insert into pgboss.job (name) values ('missing')", /no queue 'missing'/],
    ['truncate pgboss.job', /is not a table/],
    ['select from pgboss.queue for update', /FOR UPDATE/],
    ['select from pgboss.schedule for update', /FOR UPDATE/],
    ['update pgboss.queue set retry_limit = 1', /UPDATE on .*queue.*updateQueue\(\)/],
    ["insert into pgboss.queue (name) values ('new')", /createQueue\(\)/],
    ["update pgboss.schedule set cron = '* * * * *'", /Use schedule\(\)/]
  ]
  for (const [statement, message] of cases) await assert.rejects(sql(statement), message, statement)
  const tx = await begin()
  await tx.sql(update("state = 'cancelled'"))
  await assert.rejects(tx.sql(update("state = 'created'")), /state to "created".*resume\(\)/)
  assert.deepEqual(await boss.findJobs('q'), before)
})

test('FOR UPDATE on jobs locks no row that the server writes', async (t) => {
  const { boss, begin } = await start(t)
  const id = await boss.send('q')
  const { sql } = await begin()
  assert.deepEqual(column(await sql('select id from pgboss.job for update skip locked')), [id])
  assert.deepEqual(await fetchIds(boss, 'q'), [id])
})

test('a lookup reads no job of another queue, and one by ID no other job', async (t) => {
  const { boss, sql, begin } = await start(t, { q: {}, big: {} })
  // Only a job with a key has a row in all three tables.
  const others = Array.from({ length: 4000 }, (_, n) => (n % 2 ? { singletonKey: `other-${n}` } : {}))
  const [inBig, ...more] = await boss.insert('big', others, { returnId: true })
  const id = await boss.send('q', null, { singletonKey: 'k' })
  await sql('analyze')
  const tx = await begin()
  const read = `select sum(seq_tup_read + idx_tup_fetch)::int from pg_stat_xact_user_tables
    where relname in ('record', 'delivery', 'message')`
  const conditions = [
    "name = 'q'",
    "name = 'q' and singleton_key = 'k'",
    `id = '${id}'`,
    `name = 'big' and id = '${inBig}'`
  ]
  for (const condition of conditions) {
    const [before] = column(await tx.sql(read))
    assert.equal((await tx.sql(`select * from pgboss.job where ${condition}`)).rowCount, 1)
    const rows = column(await tx.sql(read))[0] - before
    assert.ok(rows < 100, `${condition} read ${rows} rows`)
  }
  const plan = column(await tx.sql('explain select * from pgboss.job where id = any($1)', [more.slice(0, 5)]))
  assert.match(plan.join('\n'), /Index Cond: .*job_id = ANY/)
})
