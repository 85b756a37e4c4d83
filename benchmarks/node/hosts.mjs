// Measures the pg-boss adapter on a host that forwards, against the owner's host and pg-boss, on one database.

import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { Reference } from '../../sdk/typescript/test/support/reference.mjs'

import { PgBoss as Ours } from '../../sdk/typescript/dist/pg-boss/index.js'
import { query, startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { temporaryDirectory } from '../../sdk/typescript/test/support/server.mjs'
import { median, rounds, spread } from './measure.mjs'
import { data, sends, sendsAndFetches, sendsAndWorks, works } from './workloads.mjs'

const LONE_CALLS = 200
/** As long as a worker's watch lasts, so that one renewal is counted. */
const IDLE_SECONDS = 20
const WORKLOADS = {
  '`send`, 20 in flight': sends(20),
  '`fetch` and `complete` 1 job, 20 in flight': works(20, 1, 15000),
  '20 senders, and 20 loops of `fetch` and `complete`': sendsAndFetches(20),
  '20 senders, and `work` with 20 workers': sendsAndWorks(20)
}

const postgres = await startPostgres({
  fsync: 'on',
  shared_preload_libraries: 'pg_stat_statements',
  'pg_stat_statements.track': 'none'
})
const admin = postgres.url
const instances = []

/** Each instance has its own socket directory, as on its own host. A role tells its connections from the others. */
async function start(PgBoss, role, schema) {
  process.env.MILLPOND_SOCKET_DIR = temporaryDirectory()
  const connectionString = admin.replace('postgres@', `${role}@`)
  const boss = new PgBoss({ connectionString, schema, useListenNotify: true, openTelemetry: { enabled: false } })
  boss.on('error', console.error)
  instances.push(await boss.start())
  await boss.createQueue('q')
  return boss
}

/** Returns the connections of the forwarder's server, leaving out the application's pool. */
async function connections() {
  const open = "select from pg_stat_activity where usename = 'forwarder' and application_name <> 'pgboss'"
  return (await query(admin, open)).length
}

async function loneCalls(owner, forwarder) {
  const id = await owner.send('q', data)
  const calls = { '`send`': (boss) => boss.send('q', data), '`getJobById`': (boss) => boss.getJobById('q', id) }
  console.log('| One call at a time, p50 in ms | Owner | Forwarder | Difference |\n| --- | ---: | ---: | ---: |')
  for (const [name, call] of Object.entries(calls)) {
    const time = (boss) => async () => {
      const times = []
      while (times.length < LONE_CALLS) {
        const begun = performance.now()
        await call(boss)
        times.push(performance.now() - begun)
      }
      return median(times)
    }
    const [direct, relayed] = await rounds([time(owner), time(forwarder)])
    const more = relayed.map((own, round) => own - direct[round])
    console.log(`| ${name} | ${spread(direct)} | ${spread(relayed)} | ${spread(more)} |`)
  }
}

async function throughput(...bosses) {
  console.log('\n| Jobs per second | pg-boss | Owner | Forwarder | Forwarder / pg-boss |')
  console.log('| --- | ---: | ---: | ---: | ---: |')
  let queues = 0
  for (const [name, workload] of Object.entries(WORKLOADS)) {
    const run = (boss) => async () => {
      const queue = `q${++queues}`
      await boss.createQueue(queue)
      return workload(boss, queue)
    }
    const results = await rounds(bosses.map(run))
    const ratios = results[2].map((own, round) => own / results[0][round])
    console.log(`| ${name} | ${[...results, ratios].map(spread).join(' | ')} |`)
  }
}

/** Starts a further host. Only its statements are tracked, since tracking would slow the other measurements. */
async function idleQueries() {
  await query(admin, "alter role idle set pg_stat_statements.track = 'top'")
  const boss = await start(Ours, 'idle')
  await boss.createQueue('empty')
  await boss.work('empty', async () => {})
  await sleep(2000)
  await query(admin, 'select pg_stat_statements_reset()')
  await sleep(IDLE_SECONDS * 1000)
  const [{ calls }] = await query(admin, 'select sum(calls) as calls from pg_stat_statements')
  if (calls === null) throw new Error('no statement was tracked')
  return calls / IDLE_SECONDS
}

try {
  await query(admin, 'create extension pg_stat_statements')
  await query(admin, 'create role owner login; grant create on database postgres to owner')
  for (const role of ['forwarder', 'idle']) await query(admin, `create role ${role} login in role owner`)
  const reference = await start(Reference, 'owner', 'reference')
  const owner = await start(Ours, 'owner')
  const forwarder = await start(Ours, 'forwarder')
  await loneCalls(owner, forwarder)
  let most = 0
  const sampler = setInterval(() => connections().then((count) => (most = Math.max(most, count))), 1000)
  await throughput(reference, owner, forwarder).finally(() => clearInterval(sampler))
  console.log(`\nConnections of the forwarder, at most: ${most}`)
  console.log(`Queries per second of a forwarder with an idle worker: ${(await idleQueries()).toFixed(2)}`)
} finally {
  for (const boss of instances.toReversed()) await boss.stop()
  await postgres.stop()
}
