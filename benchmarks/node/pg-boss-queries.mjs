// Times SQL that selects by state, on pg-boss's table `job` and on Millpond's view, and prints a Markdown table.
// The queue has 100 open jobs. Its completed ones are copies of a real one, written by SQL once both systems have stopped.

import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { performance } from 'node:perf_hooks'
import { Reference } from '../../sdk/typescript/test/support/reference.mjs'

import { PgBoss as Ours } from '../../sdk/typescript/dist/pg-boss/index.js'
import { startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { median, rounds, spread } from './measure.mjs'
import { batch } from './workloads.mjs'

const pg = createRequire(new URL('../../sdk/typescript/', import.meta.url))('pg')
const COMPLETED = Number(process.env.MESSAGES ?? 500_000)
const CONDITIONS = { "= 'active'": 20, "< 'active'": 80, "in ('created', 'retry', 'active')": 100 }

/** Leaves 80 waiting jobs, 20 active ones and a completed one, whose ID it returns. */
async function fill(boss) {
  await boss.start()
  await boss.createQueue('q')
  await boss.insert('q', batch(101))
  const [{ id }] = await boss.fetch('q', { batchSize: 21 })
  await boss.complete('q', id)
  await boss.stop()
  return id
}

/** Copies a job's row under new IDs. The columns in `numbered` get the number of the copy. */
async function copy(table, idColumn, id, numbered = []) {
  const { fields } = await client.query(`select * from ${table} limit 0`)
  const value = ({ name }) =>
    name === idColumn ? "lpad(to_hex(n), 32, '0')::uuid" : numbered.includes(name) ? 'n' : name
  await client.query(`insert into ${table} select ${fields.map(value)}
    from ${table}, generate_series(1002, ${1000 + COMPLETED}) n where ${idColumn} = '${id}'`)
}

async function time(select, count) {
  const times = []
  while (times.length < 21) {
    const start = performance.now()
    const { rows } = await client.query(select)
    times.push(performance.now() - start)
    assert.equal(Number(rows[0].count ?? rows.length), count)
  }
  return median(times)
}

const postgres = await startPostgres()
const connectionString = postgres.url
const client = new pg.Client({ connectionString })
try {
  await client.connect()
  const server = await startServer({ databaseUrl: connectionString })
  const id = await fill(new Ours({ url: server.url, connectionString, schema: 'ours' })).finally(() => server.stop())
  // This skips the checks of pg-boss's foreign keys, which would take most of the loading time.
  await client.query('set session_replication_role = replica')
  await copy('millpond.message', 'job_id', id, ['sequence', 'job_order'])
  await copy('millpond.delivery', 'job_id', id, ['sequence', 'entered'])
  await copy('theirs.job', 'id', await fill(new Reference({ connectionString, schema: 'theirs' })))
  await client.query('vacuum analyze')
  console.log('| Columns | State | pg-boss in ms | Millpond in ms | Ratio |\n| --- | --- | ---: | ---: | ---: |')
  for (const columns of ['count(*)', '*']) {
    for (const [condition, count] of Object.entries(CONDITIONS)) {
      const on = (schema) => () =>
        time(`select ${columns} from ${schema}.job where name = 'q' and state ${condition}`, count)
      const [theirs, ours] = await rounds([on('theirs'), on('ours')])
      const ratios = ours.map((value, round) => value / theirs[round])
      console.log(`| \`${columns}\` | \`${condition}\` | ${spread(theirs)} | ${spread(ours)} | ${spread(ratios)} |`)
    }
  }
} finally {
  await client.end()
  await postgres.stop()
}
