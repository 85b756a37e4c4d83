// How `start()` and the import create the views, and who can use them.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { PgBoss } from 'millpond/pg-boss'

import { copyDatabase, query, startPostgres } from '../support/postgres.mjs'
import { startServer, temporaryDirectory } from '../support/server.mjs'
import { environmentOf, fetchIds, onReference, runImport, stateOf, uniqueSchema } from './support.mjs'

let postgres, server
before(async () => {
  postgres = await startPostgres()
  server = await startServer({ databaseUrl: postgres.url })
})
after(async () => {
  await server.stop()
  await postgres.stop()
})

const sql = (text, role = 'postgres') => query(urlOf(role), text)
const urlOf = (role) => postgres.url.replace('postgres@', `${role}@`)

/** Starts an instance, and returns it with the messages of its warnings. */
async function start(t, schema, options) {
  const boss = new PgBoss({ url: server.url, connectionString: postgres.url, schema, ...options })
  t.after(() => boss.stop({ graceful: false }))
  const warnings = []
  await boss.on('warning', ({ message }) => warnings.push(message)).start()
  return { boss, warnings: warnings.join('\n') }
}

async function relationsOf(schema) {
  const rows = await query(
    postgres.url,
    "select table_name || ' ' || table_type as name from information_schema.tables where table_schema = $1 order by 1",
    [schema]
  )
  return rows.map((row) => row.name)
}

const VIEWS = ['job VIEW', 'queue VIEW', 'schedule VIEW']
const ALL_VIEWS = ['job VIEW', 'queue VIEW', 'queue_stats VIEW', 'schedule VIEW', 'version VIEW']
const HISTORY = { persistQueueStats: true }

test('instances that start at once create the views once, and restore one that was dropped', async (t) => {
  const started = await Promise.all(Array.from({ length: 6 }, () => start(t, '"At Once"')))
  assert.deepEqual(
    started.map(({ warnings }) => warnings),
    Array(6).fill('')
  )
  assert.deepEqual(await sql("select queue from millpond.job_queues where queue like '%probe%'"), [])
  await sql('drop view "At Once".job')
  assert.equal((await start(t, '"At Once"')).warnings, '')
  assert.deepEqual(await relationsOf('At Once'), VIEWS)
})

test('instances that start at once, with and without persistQueueStats, create every view', async (t) => {
  const schema = uniqueSchema()
  const started = await Promise.all([{}, HISTORY, {}, HISTORY].map((options) => start(t, schema, options)))
  assert.deepEqual([started.map(({ warnings }) => warnings).join(''), await relationsOf(schema)], ['', ALL_VIEWS])
  await sql(`drop view ${schema}.queue_stats`)
  assert.equal((await start(t, schema, { ...HISTORY, migrate: false })).warnings, '')
  assert.deepEqual(await relationsOf(schema), ALL_VIEWS)
})

test('a start after the schema was dropped warns once that the queues were kept', async (t) => {
  const schema = uniqueSchema()
  const { boss } = await start(t, schema)
  await boss.createQueue('q')
  const reset = () => sql(`drop schema ${schema} cascade`).then(() => start(t, schema))
  assert.match((await reset()).warnings, /deletes no queues.*deleteQueue\(\).*drop schema millpond/)
  assert.equal((await start(t, schema)).warnings, '')
  await boss.deleteQueue('q')
  assert.equal((await reset()).warnings, '')
})

test('a schema-only copy, and a schema whose tables were truncated, start empty and keep their views', async (t) => {
  const database = await postgres.createDatabase()
  const sendOne = async (connectionString, { isFirst } = {}) => {
    const { boss, warnings } = await start(t, 'pgboss', { url: undefined, connectionString })
    await boss.createQueue('q')
    const id = await boss.send('q')
    if (isFirst) await query(connectionString, 'create view ids as select id from pgboss.job')
    assert.deepEqual(await query(connectionString, 'table ids'), [{ id }])
    assert.doesNotMatch(warnings, /view/)
    await boss.stop()
  }
  await sendOne(database, { isFirst: true })
  await sendOne(await copyDatabase(database, await postgres.createDatabase(), '--schema-only'))
  const tables = await query(database, "select tablename from pg_tables where schemaname = 'millpond'")
  await query(database, `truncate ${tables.map(({ tablename }) => `millpond.${tablename}`).join()} restart identity`)
  await sendOne(database)
})

test('persistQueueStats creates queue_stats and version, which agree with the API and are read-only', async (t) => {
  const schema = uniqueSchema()
  const { boss } = await start(t, schema, HISTORY)
  await boss.createQueue('a/q')
  await boss.insert('a/q', [{}, {}])
  await boss.complete('a/q', await boss.fetch('a/q'))
  await boss.supervise()
  assert.deepEqual(await relationsOf(schema), ALL_VIEWS)
  const create = `select millpond.create_pg_boss_extra_views('${schema}', '${environmentOf(schema)}')`
  await sql(`${create}; ${create}; create role monitor login; grant usage on schema ${schema} to monitor;
    grant select on all tables in schema ${schema} to monitor`)
  await assert.rejects(sql(`select from ${schema}.queue_stats`, 'monitor'), { code: '42501' })
  await sql(`select millpond.grant_access('monitor', '${environmentOf(schema)}')`)
  const [{ capturedOn, completedDelta }] = await boss.getQueueStats('a/q')
  const [row] = await sql(`select * from ${schema}.queue_stats where captured_on = '${capturedOn.toJSON()}'`, 'monitor')
  assert.deepEqual([row.name, row.queued_count, row.total_count, row.completed_delta], ['a/q', 1, 2, completedDelta])
  const version = await boss.schemaVersion()
  assert.deepEqual(await sql(`select version from ${schema}.version`, 'monitor'), [{ version }])
  for (const view of ['queue_stats', 'version']) {
    await assert.rejects(sql(`delete from ${schema}.${view}`), /DELETE on .*The server maintains it/)
    await assert.rejects(sql(`select from ${schema}.${view} for update`), /FOR UPDATE/)
  }
  const imported = await runImport('--database-url', postgres.url, '--schema', schema, '--url', server.url)
  assert.match(imported.stderr, /holds no pg-boss installation/)
  assert.equal((await start(t, schema)).warnings, '')
})

test('a view shows one environment, and gives a role no access that it lacks', async (t) => {
  const [own, other] = [uniqueSchema(), uniqueSchema()]
  const [{ boss }, { boss: otherBoss }] = [await start(t, own), await start(t, other)]
  for (const each of [boss, otherBoss]) await each.createQueue('q')
  const [id, otherId] = [await boss.send('q'), await otherBoss.send('q')]
  assert.deepEqual(await sql(`select id from ${own}.job`), [{ id }])
  await sql(`create role tenant login; select millpond.grant_access('tenant', '${environmentOf(own)}');
    grant usage on schema ${own}, ${other} to tenant; grant all on all tables in schema ${own}, ${other} to tenant`)
  const denied = [
    ...['job', 'queue', 'schedule'].map((view) => `select from ${other}.${view}`),
    `delete from ${other}.job`,
    `insert into ${other}.job (name) values ('q')`
  ]
  for (const statement of denied) await assert.rejects(sql(statement, 'tenant'), { code: '42501' }, statement)
  assert.deepEqual(await sql('select id from millpond.pg_boss_job', 'tenant'), [{ id }])
  for (const source of ['allowed_pg_boss_scans', 'pg_boss_scans()']) {
    const seen = await sql(`select distinct environment_name from millpond.${source}`, 'tenant')
    assert.deepEqual(seen, [{ environment_name: environmentOf(own) }])
  }
  // A send that is not committed stays in the intake.
  await sql(`begin; insert into ${other}.job (name) values ('q'); set role tenant;
    do $$ begin assert not exists (select from millpond.allowed_pg_boss_sends); end $$; rollback`)
  await sql(`update ${own}.job set state = 'cancelled'; insert into ${own}.job (name) values ('q')`, 'tenant')
  assert.deepEqual([await stateOf(boss, 'q', id), await fetchIds(otherBoss, 'q')], ['cancelled', [otherId]])
  assert.equal((await fetchIds(boss, 'q')).length, 1)
})

test('a role that may not create the views is warned, and starts', async (t) => {
  const [schema, options] = [uniqueSchema(), { connectionString: urlOf('app') }]
  await sql('create role app login')
  assert.match((await start(t, schema, options)).warnings, /will not work: permission denied for schema millpond/)
  await sql(`select millpond.grant_access('app', '${environmentOf(schema)}')`)
  assert.match((await start(t, schema, options)).warnings, /could not be created: permission denied for database/)
  await sql(`create schema ${schema} authorization app`)
  assert.equal((await start(t, schema, options)).warnings, '')
  assert.deepEqual(await sql(`select from ${schema}.job`, 'app'), [])

  await sql(`revoke create on schema ${schema} from app`)
  const { warnings } = await start(t, schema, { ...options, ...HISTORY })
  const [, remedy] = /^SQL on \w+\.queue_stats will not work: .*permission denied.* can run: (.*)$/.exec(warnings)
  await sql(remedy)
  assert.equal((await start(t, schema, { ...options, ...HISTORY })).warnings, '')
})

test('a server without the function for queue_stats causes a warning that asks for an upgrade', async (t) => {
  await sql('alter function millpond.create_pg_boss_extra_views rename to absent')
  t.after(() => sql('alter function millpond.absent rename to create_pg_boss_extra_views'))
  const schema = uniqueSchema()
  assert.match((await start(t, schema, HISTORY)).warnings, /queue_stats will not work: it needs a newer server$/)
  assert.deepEqual(await relationsOf(schema), VIEWS)
})

for (const name of ['queue_stats', 'version']) {
  test(`a table named ${name} stays, and causes a warning only with persistQueueStats`, async (t) => {
    const schema = uniqueSchema()
    await sql(`create schema ${schema}; create table ${schema}.${name} ()`)
    const { warnings } = await start(t, schema, HISTORY)
    assert.match(warnings, new RegExp(`^SQL on \\w+.queue_stats will not work: .*another relation named ${name}$`))
    assert.deepEqual(await relationsOf(schema), [...VIEWS, `${name} BASE TABLE`].sort())
    assert.equal((await start(t, schema)).warnings, '')
  })
}

test('views are not created for another server, nor in place of other relations', async (t) => {
  const [elsewhere, taken, missing] = [uniqueSchema(), uniqueSchema(), uniqueSchema()]
  assert.equal((await start(t, elsewhere, { url: undefined, dataDir: temporaryDirectory(), ...HISTORY })).warnings, '')
  await sql(`create schema ${taken}; create table ${taken}.schedule ()`)
  assert.match((await start(t, taken)).warnings, /another relation named schedule/)
  assert.match((await start(t, missing, { createSchema: false })).warnings, /createSchema is false/)
  assert.deepEqual(await Promise.all([elsewhere, taken, missing].map(relationsOf)), [[], ['schedule BASE TABLE'], []])
})

test('views that show other jobs cause a warning', async (t) => {
  const schema = uniqueSchema()
  await start(t, schema)
  assert.match((await start(t, schema, { environment: environmentOf('moved') })).warnings, /another environment/)
  const { warnings } = await start(t, schema, { url: undefined, dataDir: temporaryDirectory() })
  assert.match(warnings, /does not use this database/)
})

test('expired jobs do not prevent the replacement, unless their flow has a job that has not expired', async (t) => {
  const schema = uniqueSchema()
  const ids = await onReference('installation', 'writeTraced', postgres.url, schema, {})
  const expire = (id) => sql(`update ${schema}.job set keep_until = now() - interval '1s' where id = '${id}'`)
  const replace = () =>
    runImport('--database-url', postgres.url, '--schema', schema, '--url', server.url, '--replace-tables')
  await Promise.all(ids.slice(0, 2).map(expire))
  const refused = await replace()
  assert.match(refused.stdout, /^jobs: 0 imported, 0 already present, 2 skipped, 1 expired$/m)
  assert.equal(refused.code, 4)

  await expire(ids[2])
  const { code, stdout } = await replace()
  for (const id of ids) assert.match(stdout, new RegExp(`^expired job q ${id}: its retention has ended`, 'm'))
  assert.deepEqual([code, await relationsOf(schema)], [0, VIEWS])
  assert.deepEqual(await (await start(t, schema)).boss.findJobs('q'), [])
  assert.equal((await sql(`select from ${schema}_old.job`)).length, 3)
})

test("pg-boss's tables cause a warning until the import replaces them", async (t) => {
  const schema = 'switched'
  const ids = await onReference('installation', 'writeObstacles', postgres.url, schema)
  const tables = await relationsOf(schema)
  const replace = (...more) =>
    runImport('--database-url', postgres.url, '--schema', schema, '--url', server.url, '--replace-tables', ...more)
  const refuses = async (code, message, ...more) => {
    const result = await replace(...more)
    assert.match(result.stdout + result.stderr, message)
    assert.deepEqual([result.code, await relationsOf(schema)], [code, tables])
  }
  await refuses(2, /cannot be combined with --data-dir/, '--data-dir', temporaryDirectory())
  await refuses(1, /needs a server that stores its jobs/, '--database-schema', 'other')
  await sql(`create view report as select * from ${schema}.job`)
  await refuses(1, /would affect rule _RETURN on view report/)
  await sql(`create table mine (state ${schema}.job_state);
    create trigger audit before update on ${schema}.job
    for each row execute function suppress_redundant_updates_trigger()`)
  await refuses(1, /would affect .*column state of table mine.*trigger audit on table switched.job/)
  await sql(`drop table mine; drop trigger audit on ${schema}.job`)
  await sql(`drop view report; create schema ${schema}_old`)
  await refuses(1, /"switched_old" already exists/)
  await sql(`drop schema ${schema}_old`)
  await refuses(4, /not replaced, because items were skipped/)
  assert.match((await start(t, schema, HISTORY)).warnings, /SQL on them has no effect.*npx --no .*--replace-tables/)

  await onReference('installation', 'clearObstacles', postgres.url, schema, ids)
  await sql(`delete from ${schema}.job where name = 'stately';
    with added as (insert into ${schema}.queue
      select (jsonb_populate_record(q, '{"name": "held", "paused_on": "now"}')).*
      from ${schema}.queue q where name = 'q' returning name)
    insert into ${schema}.job (name) select name from added`)
  assert.deepEqual([(await replace()).code, (await replace()).code], [0, 0])
  assert.deepEqual([await relationsOf(schema), await relationsOf(`${schema}_old`)], [VIEWS, tables])
  const { boss, warnings } = await start(t, schema)
  assert.equal(warnings, '')
  await sql(`update ${schema}.job set state = 'cancelled' where id = '${ids.child}'`)
  assert.deepEqual([await stateOf(boss, 'q', ids.child), await fetchIds(boss, 'held')], ['cancelled', []])
  assert.deepEqual(await sql(`select name, queued_count from ${schema}.queue where paused_on is not null`), [
    { name: 'held', queued_count: 1 }
  ])
})
