// The relay gives no role and no caller more than they had without it.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'

import { program, query, startPostgres } from '../support/postgres.mjs'
import { startServer } from '../support/server.mjs'
import { connectHost, untilOwner } from './support.mjs'

const ADMIN_KEY = randomBytes(16).toString('hex')

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

/** Starts a server that enforces keys. `createKey` returns the secret of a new one. */
async function startGuarded(t) {
  const database = await postgres.createDatabase()
  const env = { MILLPOND_ADMIN_KEY: ADMIN_KEY, MILLPOND_LOG: 'error,millpond_audit=off' }
  const server = await startServer({ databaseUrl: database, env })
  t.after(() => server.stop())
  await untilOwner(database, server.pid())
  async function createKey(...scopes) {
    const headers = { authorization: `Bearer ${ADMIN_KEY}`, 'content-type': 'application/json' }
    const body = JSON.stringify({ scopes, parent: '*' })
    const response = await fetch(`${server.url}/v1/keys`, { method: 'POST', headers, body })
    assert.ok(response.ok, await response.clone().text())
    return (await response.json()).secret
  }
  return { database, server, createKey }
}

test('neither a granted role nor one with default privileges can read or write the relay', async (t) => {
  const database = await postgres.createDatabase()
  await query(database, 'create role granted login; create role defaulted login')
  for (const privileges of ['usage on schemas', 'all on tables', 'all on sequences', 'all on functions'])
    await query(database, `alter default privileges grant ${privileges} to defaulted`)
  await (await connectHost(t, { database })).jobQueue('q').create()
  await (await connectHost(t, { database })).jobQueue('q').send({})
  await query(database, "select millpond.grant_access('granted')")
  // Only the privileges on the tables must stand in the way.
  await query(database, 'grant usage on schema millpond to defaulted')

  const as = (role, statement) => query(database.replace('postgres@', `${role}@`), statement)
  assert.equal((await as('granted', 'select from millpond.jobs')).length, 1)
  for (const role of ['granted', 'defaulted']) {
    for (const table of ['millpond.relay_frame', 'millpond.relay_server']) {
      for (const statement of ['select from %', 'insert into % default values', 'delete from %', 'truncate %'])
        await assert.rejects(as(role, statement.replace('%', table)), { code: '42501' }, `${role}: ${statement}`)
      const rights = `select has_any_column_privilege($1, $2, 'select, insert, update, references')
        or has_table_privilege($1, $2, 'trigger') as has`
      assert.deepEqual(await query(database, rights, [role, table]), [{ has: false }])
    }
  }
})

test('neither a dump nor the frames reveal an access key', async (t) => {
  const { database, createKey } = await startGuarded(t)
  // Frames are deleted as soon as they are read, so a trigger keeps a copy.
  await query(
    database,
    `create table public.frame (like millpond.relay_frame);
     create function public.keep() returns trigger language plpgsql
       as 'begin insert into public.frame select new.*; return null; end';
     create trigger keep after insert on millpond.relay_frame for each row execute function public.keep()`
  )
  const apiKey = await createKey('admin')
  const data = randomBytes(32).toString('hex')
  for (const key of [apiKey, ADMIN_KEY]) {
    const queue = (await connectHost(t, { database, apiKey: key })).jobQueue('q')
    await queue.ensure({})
    assert.equal((await queue.getJob((await queue.send(data)).id)).data, data)
  }
  const reveals = (text, secret) => text.includes(secret) || text.includes(Buffer.from(secret).toString('hex'))
  const frames = (await query(database, 'select frame::text from public.frame')).map(({ frame }) => frame)
  assert.ok(frames.length > 0)
  // HTTP/2 compresses headers, which alone would hide a key from this search. It leaves a body as it is.
  for (const secret of [data, apiKey, ADMIN_KEY]) assert.ok(!reveals(frames.join(), secret))
  const { stdout: dump } = await promisify(execFile)(program('pg_dump'), [database], { maxBuffer: 2 ** 28 })
  assert.ok(reveals(dump, data), 'the search must find what is stored in the clear')
  for (const secret of [apiKey.slice(-20), ADMIN_KEY]) assert.ok(!reveals(dump, secret))
})

test('a relayed request needs a key with its scope where keys are enforced, also after a takeover', async (t) => {
  const { database, server, createKey } = await startGuarded(t)
  const [admin, reader] = [await createKey('admin'), await createKey('events:read')]
  const first = await connectHost(t, { database, apiKey: admin })
  await first.jobQueue('q').create()
  process.env.MILLPOND_API_KEY = reader
  const reading = await connectHost(t, { database }).finally(() => delete process.env.MILLPOND_API_KEY)
  const anonymous = await connectHost(t, { database })
  async function check() {
    await assert.rejects(anonymous.jobQueue('q').send({}), { status: 401 })
    await assert.rejects(anonymous.jobQueue('q').get(), { status: 401 })
    await assert.rejects(reading.jobQueue('q').send({}), { status: 403 })
    assert.equal((await reading.jobQueue('q').get()).status.totalCount, 0)
  }
  await check()
  await server.stop()
  await check()
  assert.ok((await first.jobQueue('q').send({})).created)
})
