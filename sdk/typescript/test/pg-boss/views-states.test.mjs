// Selecting jobs by state, and completing them, through the view `job`.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import pg from 'pg'

import { startPostgres } from '../support/postgres.mjs'
import { startServer } from '../support/server.mjs'
import { fetchIds, HOUR, startBoss, uniqueSchema } from './support.mjs'

let postgres, server
before(async () => {
  postgres = await startPostgres({ autovacuum: 'off' })
  server = await startServer({ databaseUrl: postgres.url })
})
after(async () => {
  await server.stop()
  await postgres.stop()
})

/** Starts an instance, and one session whose search path is its schema. `sql` returns rows as arrays. */
async function start(t) {
  const schema = uniqueSchema()
  const boss = await startBoss(t, { url: server.url, connectionString: postgres.url, schema })
  const client = new pg.Client({ connectionString: postgres.url, options: `-c search_path=${schema}` })
  await client.connect()
  t.after(() => client.end())
  return { boss, sql: async (text, values) => (await client.query({ text, values, rowMode: 'array' })).rows }
}

test('a condition on state reads no job in another state, and one on ID no other job', async (t) => {
  const { boss, sql } = await start(t)
  let done
  for (let page = 0; page < 8; page++) {
    done = await boss.insert('q', Array(1000).fill({}), { returnId: true })
    await boss.complete('q', done, null, { includeQueued: true })
  }
  await boss.insert('q', [{ retryLimit: 0 }, { retryDelay: HOUR }, {}, {}])
  const [failed, retried, cancelled] = await fetchIds(boss, 'q')
  await boss.fail('q', [failed, retried])
  await boss.cancel('q', cancelled)
  await boss.insert('q', [{}, { startAfter: HOUR }])
  const cases = [
    ...['retry', 'active', 'cancelled', 'failed'].map((state) => [1, "name = 'q' and state = $1", [state]]),
    [2, "state = 'created'"],
    [3, "name = 'q' and state < 'active'"],
    [4, "name = 'q' and state in ('created', 'retry', 'active')"],
    [2, 'state::text = any($1)', [['active', 'failed']]],
    [6, "state <> 'completed'"],
    [1, "state = 'completed' and id = $1", [done[0]]]
  ]
  const read = `select sum(seq_tup_read + idx_tup_fetch)::int from pg_stat_xact_user_tables
    where relname in ('record', 'delivery', 'message')`
  for (const statistics of ['vacuum', 'analyze']) {
    await sql(`${statistics} millpond.delivery, millpond.message`)
    // Without statistics, PostgreSQL expects a queue to have fewer jobs than the list has IDs.
    if (statistics === 'analyze') cases.push([3, 'id = any($1)', [done.slice(0, 3)]])
    await sql('begin')
    for (const [count, condition, values] of cases) {
      const [select, [[before]]] = [`select * from job where ${condition}`, await sql(read)]
      assert.equal((await sql(select, values)).length, count, condition)
      const rows = (await sql(read))[0][0] - before
      assert.ok(rows < 100, `${condition} read ${rows} rows after ${statistics}`)
      assert.doesNotMatch((await sql(`explain ${select}`, values)).join(), /JIT/)
    }
    await sql('commit')
  }
})

test("a read does not hash the transaction's edits again for each job", async (t) => {
  const { boss, sql } = await start(t)
  await boss.insert('q', Array(20).fill({}))
  await sql('begin')
  await sql('update job set priority = 1')
  const select = 'select count(*)::int from job where priority = 1'
  assert.deepEqual(await sql(select), [[20]])
  // The edited IDs come from an InitPlan. As a column, they would be part of the key of a Memoize node.
  assert.match((await sql(`explain ${select}`)).join('\n'), /One-Time Filter: \((\$\d+|\(InitPlan \d+\)\.col1) \? /)
})

test('UPDATE completes open jobs with an output, and releases their dependents', async (t) => {
  const { boss, sql } = await start(t)
  await boss.insert('q', [{}, {}, { startAfter: HOUR }])
  await boss.fetch('q')
  const { child } = await boss.flow([
    { ref: 'parent', name: 'q' },
    { ref: 'child', name: 'q', dependsOn: ['parent'] }
  ])
  const complete = `update job set state = 'completed', completed_on = now(), output = '{"by": "sql"}'
    where state < 'completed' and id <> '${child}' returning id`
  const completed = "select output, completed_on is not null from job where state = 'completed'"
  await sql('begin')
  await sql("insert into job (name) values ('q')")
  assert.deepEqual([(await sql(complete)).length, (await sql(complete)).length], [5, 0])
  const expected = Array(5).fill([{ by: 'sql' }, true])
  assert.deepEqual([await sql(completed), await sql('select count(*)::int from job')], [expected, [[6]]])
  await sql('commit')
  assert.deepEqual([await fetchIds(boss, 'q', { ignoreStartAfter: true }), await sql(completed)], [[child], expected])
})

test('UPDATE does not complete a cancelled job', async (t) => {
  const { boss, sql } = await start(t)
  const id = await boss.send('q')
  await sql('begin')
  await sql("update job set state = 'completed'")
  await boss.cancel('q', id)
  await sql('commit')
  assert.equal((await boss.getJobById('q', id)).state, 'cancelled')
  await assert.rejects(sql("update job set state = 'completed'"), /completing job .*cancelled.*state < 'completed'/)
})
