// A hosted database: far away, with few connections, metered statements and a small disk.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { PgBoss } from 'millpond/pg-boss'
import pg from 'pg'

import { Distance } from '../support/distance.mjs'
import { query, startPooler, startPostgres } from '../support/postgres.mjs'
import { binary, temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { connectHost, untilOwner } from './support.mjs'

let postgres
before(async () => (postgres = await startPostgres({ shared_preload_libraries: 'pg_stat_statements' })))
after(() => postgres.stop())

/** Starts an attached server whose `log` the test can read. */
async function startLogged(t, database) {
  const socket = join(temporaryDirectory(), 'run/server.sock')
  const server = Object.assign(spawn(binary, ['serve', '--attached', '--log', 'warn']), {
    log: '',
    url: `unix:${socket}`
  })
  t.after(() => server.stdin.end())
  for (const stream of [server.stdout, server.stderr]) stream.on('data', (chunk) => (server.log += chunk))
  server.stdin.write(`${JSON.stringify({ socket, database_url: database })}\n`)
  await eventually('it listens', () => server.log.includes('"listening"'))
  return server
}

/** Ten callers that each send, fetch, complete and read jobs. */
function work(host) {
  const queue = host.jobQueue('q')
  const caller = async () => {
    for (let turn = 0; turn < 5; turn++) {
      const { id } = await queue.send({}, { dedupKey: crypto.randomUUID() })
      await queue.complete(await eventually('a job is fetched', async () => (await queue.fetch())[0]))
      await queue.getJob(id)
    }
  }
  return Promise.all(Array.from({ length: 10 }, caller))
}

test('forwarding adds four round trips to a lone send', async (t) => {
  const [database, distance] = [await postgres.createDatabase(), new Distance(0)]
  const medianOn = async (url) => {
    const queue = (await connectHost(t, { database: url })).jobQueue('q')
    await queue.ensure()
    return async () => {
      const counts = []
      while (counts.length < 5) counts.push(await distance.count(url, () => queue.send({})))
      return counts.sort((a, b) => a - b)[2]
    }
  }
  const [owner, forwarder] = [
    await medianOn(await distance.host(database)),
    await medianOn(await distance.host(database))
  ]
  distance.roundTripMs = 10
  await eventually("the owner's send takes two", async () => (await owner()) === 2)
  await eventually("the forwarder's takes six", async () => (await forwarder()) === 6)
  distance.roundTripMs = 0
})

/** Returns the URL of a new database behind a session pool of 15, of which the application holds some. */
async function behindSessionPool(t, held) {
  const database = await startPooler(await postgres.createDatabase(), ['pool_mode = session', 'default_pool_size = 15'])
  for (const client of Array.from({ length: held }, () => new pg.Client(database))) {
    t.after(() => client.end())
    await client.connect()
    await client.query('select')
  }
  return database
}

test('an owner keeps its lease and works when a session pool has only four connections left', async (t) => {
  const host = await connectHost(t, { database: await behindSessionPool(t, 11) })
  await host.jobQueue('q').create()
  await work(host)
})

test('three hosts work through a session pool of 15, of which the application holds 6', async (t) => {
  const database = await behindSessionPool(t, 6)
  const hosts = []
  while (hosts.length < 3) hosts.push(await connectHost(t, { database }))
  await hosts[0].jobQueue('q').create()
  await Promise.all(hosts.map(work))
  // One connection is still free, so no server can be waiting for one.
  await query(database, 'select')
  await Promise.all([hosts[0].close(), ...hosts.slice(1).map(work)])
  assert.equal((await hosts[1].jobQueue('q').get()).status.completedCount, 250)
})

test("the pg-boss adapter keeps no connection from its start, which another host's may need", async (t) => {
  const connectionString = await postgres.createDatabase()
  // Otherwise the pool would close an idle connection by itself.
  t.mock.method(pg.Pool.prototype, 'connect', function (...args) {
    this.options.idleTimeoutMillis = 0
    return Object.getPrototypeOf(pg.Pool.prototype).connect.apply(this, args)
  })
  const boss = await new PgBoss({ connectionString }).start()
  t.after(() => boss.stop())
  const own = "select from pg_stat_activity where application_name = 'pgboss'"
  await eventually('its connection is closed', async () => (await query(connectionString, own)).length === 0)
})

test('a separate server keeps to its maximum, and an attached one makes do with fewer than its own', async (t) => {
  const admin = await postgres.createDatabase()
  const url = Object.assign(new URL(admin), { username: 'plan' })
  await query(admin, `create role plan login; grant create on database ${url.pathname.slice(1)} to plan`)
  const open = async () => (await query(admin, "select from pg_stat_activity where usename = 'plan'")).length
  const flags = ['--database-url', url.href, '--listen', '127.0.0.1:0', '--max-database-connections', '6']
  const server = spawn(binary, ['serve', ...flags], { stdio: 'ignore' })
  t.after(() => server.kill())
  await eventually('it has a schema', () => untilOwner(admin, server.pid).catch(() => false))
  process.env.MILLPOND_MAX_DATABASE_CONNECTIONS = '14'
  t.after(() => delete process.env.MILLPOND_MAX_DATABASE_CONNECTIONS)
  const host = await connectHost(t, { database: url.href })
  await host.jobQueue('q').create()
  await work(host)
  await eventually('the server has six connections, and the forwarder one', async () => (await open()) <= 7)

  await query(admin, 'alter role plan connection limit 6')
  server.kill()
  await untilOwner(admin, host.server)
  await work(host)
})

test('an idle owner makes at most 500 statements in 60 renewals of its lease, which are a minute', async (t) => {
  const database = await postgres.createDatabase()
  await query(postgres.url, 'create extension pg_stat_statements')
  await (await connectHost(t, { database })).jobQueue('q').create()
  const counts = `select sum(calls)::int as all, sum(calls) filter (where query like '%update server s%')::int as renewals
    from pg_stat_statements where dbid = (select oid from pg_database where datname = $1)`
  const afterRenewal = (number) =>
    eventually('the lease is renewed', async () => {
      const [now] = await query(postgres.url, counts, [new URL(database).pathname.slice(1)])
      return now.renewals >= number && now
    })
  const first = await afterRenewal(2)
  let last = first
  await eventually('the average is low enough', async () => {
    last = await afterRenewal(last.renewals + 4)
    return ((last.all - first.all) / (last.renewals - first.renewals)) * 60 <= 500
  })
})

test("a full disk is named in a forwarder's errors and log, and the owner's host can still purge", async (t) => {
  const database = await postgres.createDatabase()
  const owner = (await connectHost(t, { database })).jobQueue('q')
  await owner.create()
  await owner.send({})
  const server = await startLogged(t, database)
  const queue = (await connectHost(t, { url: server.url })).jobQueue('q')
  await query(database, 'create function fail() returns trigger language plpgsql as $$ begin raise disk_full; end $$')
  for (const table of ['relay_frame', 'relay_server']) {
    await queue.get()
    await query(database, `create trigger fail before insert on millpond.${table} execute function fail()`)
    const error = await eventually('a read fails', () =>
      queue.get().then(
        () => false,
        (error) => error
      )
    )
    assert.deepEqual([error.code, /database's disk is full/.test(error.message)], ['storage_full', true])
    await owner.purge(['created'])
    await query(database, `drop trigger fail on millpond.${table}`)
    await eventually('it recovers', () => queue.get().catch(() => false))
  }
  assert.match(server.log, /disk is full, so hosts cannot forward/)
})

test('a host whose role could not take over says so at its start', async (t) => {
  const admin = await postgres.createDatabase()
  const url = Object.assign(new URL(admin), { username: 'first' })
  await query(admin, `create role first login; grant create on database ${url.pathname.slice(1)} to first`)
  const [owner, second] = [await startLogged(t, url.href), await startLogged(t, admin)]
  await eventually('it warns', () => /cannot take over.*belongs to role first/s.test(second.log))
  assert.doesNotMatch(owner.log, /cannot take over/)
})
