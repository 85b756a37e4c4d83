// A client whose attached server forwards to the owner on another host.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { dropSchema, query, startPooler, startPostgres } from '../support/postgres.mjs'
import { eventually } from '../support/wait.mjs'
import { connectHost, isOwner, untilOwner } from './support.mjs'

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

async function startPair(t) {
  const database = await postgres.createDatabase()
  const owner = await connectHost(t, { database })
  await owner.jobQueue('q').create()
  await untilOwner(database, owner.server)
  return { database, owner, forwarder: await connectHost(t, { database }) }
}

test('large payloads and errors pass through unchanged', async (t) => {
  const { forwarder } = await startPair(t)
  const queue = forwarder.jobQueue('q')
  const payloads = ['a', 'é', 'c'].map((letter) => letter.repeat(1_500_000))
  await queue.sendAll(payloads.map((data) => ({ data })))
  const jobs = await queue.fetch({ maxJobs: 3 })
  assert.ok(jobs.length === 3 && jobs.every(({ data }, at) => data === payloads[at]))
  await assert.rejects(forwarder.jobQueue('missing').send({}), { code: 'queue_not_found', effect: 'none' })
})

test('a cancelled long poll takes no job', async (t) => {
  const { owner, forwarder } = await startPair(t)
  const plain = owner.queue('plain')
  await plain.create({ visibilityTimeoutMs: 3_600_000 })
  const cancel = new AbortController()
  const polling = forwarder.queue('plain').lease({ waitMs: 20_000, signal: cancel.signal })
  await forwarder.jobQueue('q').get()
  cancel.abort()
  await assert.rejects(polling, { name: 'AbortError' })
  // Through the same relay connection, so that the owner learns of the cancellation first.
  await forwarder.queue('plain').send('payload')
  await eventually('the message is delivered', async () => (await plain.lease()).length === 1)
})

test('an owner that closes gives up its lease, and leases and long polls survive', async (t) => {
  const { database, owner, forwarder } = await startPair(t)
  const queue = forwarder.jobQueue('q')
  await queue.send('leased')
  const leased = await queue.fetch()
  const handled = []
  await queue.work(({ data }) => void handled.push(data), { onError: assert.ifError })
  await owner.close()
  const held = "select from millpond.server where process <> 'stopped' and name like '% ' || $1"
  assert.deepEqual(await query(database, held, [owner.server]), [])
  assert.deepEqual(await queue.complete(leased), [leased[0].id])
  await queue.send('later')
  await eventually('the worker carries on', () => handled.length > 0)
  assert.deepEqual(handled, ['later'])
  assert.ok(await isOwner(database, forwarder.server))
})

test('both hosts carry on after a crash of the database, which empties the relay', async (t) => {
  const { owner, forwarder } = await startPair(t)
  await forwarder.jobQueue('q').send('before')
  await postgres.restart('SIGQUIT', 0)
  for (const host of [forwarder, owner]) await host.jobQueue('q').send('after')
  const jobs = await forwarder.jobQueue('q').fetch({ maxJobs: 10 })
  assert.deepEqual(
    jobs.map(({ data }) => data),
    ['before', 'after', 'after']
  )
})

test('no host creates a removed schema again, until a new client does', async (t) => {
  const database = await postgres.createDatabase()
  const warnings = []
  const options = { database, onWarning: (text) => warnings.push(text) }
  const hosts = [await connectHost(t, options), await connectHost(t, options)]
  await hosts[1].jobQueue('q').create()
  await dropSchema(database)
  await eventually('both report the removal', () => warnings.filter((text) => /was removed/.test(text)).length === 2)
  assert.deepEqual(await query(database, "select from pg_namespace where nspname = 'millpond'"), [])
  await (await connectHost(t, options)).jobQueue('q').create()
  for (const host of hosts) assert.ok((await host.jobQueue('q').send({})).created)
})

test('a forwarder needs three free connections, and holds no more', async (t) => {
  const url = new URL(await postgres.createDatabase())
  const admin = url.href
  await query(admin, `create role app login; grant create on database ${url.pathname.slice(1)} to app`)
  url.username = 'app'
  const database = url.href
  const owner = await connectHost(t, { database })
  await owner.jobQueue('q').create()
  await untilOwner(admin, owner.server)
  // The forwarder's own role has a limit that no owner would fit in.
  await query(admin, 'create role small login in role app connection limit 2')
  url.username = 'small'
  await assert.rejects(connectHost(t, { database: url.href }), /needs 3 database connections and 2 are free/)
  await query(admin, 'alter role small connection limit 5')
  const forwarder = await connectHost(t, { database: url.href })
  await Promise.all(Array.from({ length: 50 }, () => forwarder.jobQueue('q').get()))
  const open = await query(admin, "select from pg_stat_activity where usename = 'small'")
  assert.ok(open.length <= 3, `${open.length} connections`)
  await forwarder.close()
})

test('a forwarder is refused behind a transaction pooler, and works with the direct address', async (t) => {
  const { database: directDatabaseUrl } = await startPair(t)
  const database = await startPooler(directDatabaseUrl)
  await assert.rejects(connectHost(t, { database }), /pooler.*directDatabaseUrl/)
  const forwarder = await connectHost(t, { database, directDatabaseUrl })
  assert.ok((await forwarder.jobQueue('q').send({})).created)
})

test('a role that owns only the schema of pg-boss is told the statement that it needs', async (t) => {
  const url = new URL(await postgres.createDatabase())
  const admin = url.href
  await query(admin, 'create role boss login; create schema pgboss authorization boss')
  url.username = 'boss'
  const error = await connectHost(t, { database: url.href }).then(assert.fail, (error) => error)
  assert.equal(error.code, 'attach_failed')
  assert.doesNotMatch(error.message, /millpond serve/)
  const [statement] = /create schema "?millpond"? authorization "?boss"?/.exec(error.message) ?? assert.fail(error)
  await query(admin, statement)
  await (await connectHost(t, { database: url.href })).jobQueue('q').create()
})
