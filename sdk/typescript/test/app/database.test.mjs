import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'

import { createDatabase } from '../../dist/app/host/runtime/database.js'
import { readManifest } from '../../dist/app/manifest.js'
import { query, startPostgres } from '../support/postgres.mjs'
import { writeProject } from '../support/project.mjs'
import { eventually } from '../support/wait.mjs'
import { LISTEN, useProjects } from './workers-project.mjs'

const create = useProjects()
let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

const CONFIG = {
  name: 'app',
  main: 'index.ts',
  database: true,
  queues: { producers: [{ binding: 'JOBS', queue: 'jobs' }], consumers: [{ queue: 'jobs', maxBatchTimeout: 0 }] }
}
const CODE = `import { inspect } from 'node:util'
  const routes = {
    env: (env) => [env, inspect(env.db, { showHidden: true, depth: 9 })],
    query: (env) => env.db.query('select 1 as one').catch((error) => error.message),
    send: (env) => env.JOBS.send(1),
    exit: (env) => env.db.transaction(() => process.exit(1))
  }
  export default {
    fetch: async (request, env) => Response.json(await routes[request.url.split('/').pop()](env)),
    queue() {
      const url = process.env.MILLPOND_DATABASE_URL
      throw new Error(url + ' ' + decodeURIComponent(new URL(url).password))
    }
  }`

async function createApp(t) {
  const project = await create(t, {}, CODE, { 'runlot.json': CONFIG })
  rmSync(join(project.cwd, 'wrangler.json'))
  return project
}

test('a transaction commits or rolls back as a whole, and misuse is refused', async () => {
  const db = createDatabase({ databaseUrl: await postgres.createDatabase() })
  await db.sql`create table items (id int primary key)`
  const insert = (tx, id) => tx.sql`insert into items values (${id})`
  const ended = await db.transaction((tx) => Promise.all([1, 2, 3].map((id) => insert(tx, id))).then(() => tx))
  await assert.rejects(insert(ended, 4), /already ended/)
  await assert.rejects(
    db.transaction((tx) => insert(tx, 4).then(() => insert(tx, 1))),
    { code: '23505' }
  )
  await assert.rejects(
    db.transaction((tx) => insert(tx, 1).catch(() => {})),
    /was rolled back/
  )
  await assert.rejects(
    db.transaction((tx) => insert(tx, 4).then(() => tx.sql`commit`)),
    /cannot begin or end/
  )
  assert.deepEqual(await db.query('select id from items where id > $1', [2]), [{ id: 3 }])

  await assert.rejects(db.query('-- note\r\nBEGIN'), /use env.db.transaction/)
  await assert.rejects(db.query('select 1; begin'), /multiple commands/)
  await assert.rejects(db.query('select $1', 1), /one array/)
  await assert.rejects(db.sql('select 1'), /template tag/)
  await assert.rejects(
    db.transaction(() => {}, { isolation: 'serializable' }),
    /has no options/
  )
})

test('connections are bounded, and replaced after a restart', async () => {
  const db = createDatabase({ databaseUrl: postgres.url })
  const results = await Promise.all(Array.from({ length: 30 }, () => db.sql`select pg_backend_pid() as pid`))
  assert.equal(new Set(results.map(([{ pid }]) => pid)).size, 5)
  const interrupted = assert.rejects(db.sql`select pg_sleep(600)`)
  await assert.rejects(db.transaction(() => postgres.restart('SIGQUIT', 0)))
  await interrupted
  assert.deepEqual(await db.sql`select 1 as one`, [{ one: 1 }])
})

test('a host connects on first use, disconnects with the thread, and does not reveal the URL', async (t) => {
  const project = await createApp(t)
  const url = (await postgres.createDatabase()).replace('@', ':hunter%402@')
  const sessions =
    "select from pg_stat_activity where application_name = 'millpond-app' and datname = current_database()"
  const connections = async () => (await query(url, sessions)).length
  project.env.MILLPOND_DATABASE_URL = url
  await project.deploy()
  const host = await project.start('host')
  await host.json('/env')
  assert.equal(await connections(), 0)
  assert.deepEqual(await host.json('/query'), [{ one: 1 }])
  const env = await host.json('/env')
  assert.equal((await fetch(`${host.url}/exit`)).status, 500)
  await eventually('the connection is closed', async () => (await connections()) === 0)

  await host.json('/send')
  await eventually('the batch fails', async () => /\[redacted] \[redacted]/.test(await project.api('app/batches')))
  const version = JSON.parse(await project.api('app/versions/1'))
  assert.doesNotMatch(JSON.stringify([env, version, readManifest(version.bundle), await host.stop()]), /hunter/)
})

test('without a usable database the app loads with a warning, and a variable named db is kept', async (t) => {
  const project = await createApp(t)
  const dev = await project.start('dev')
  await dev.until(/warning: app: using env.db will throw: .*--database-url/)
  assert.match(await dev.json('/query'), /env.db is not available: .*--database-url/)
  const shell = await project.run('pg', 'shell')
  assert.match(shell.stderr, /`millpond dev` runs on SQLite here/)
  assert.equal(shell.code, 2)

  const refused = await project.run('host', ...LISTEN, '--database-url', 'password=hunter2')
  assert.match(refused.stderr, /--database-url .* is invalid, expected postgres:/)
  assert.equal(refused.code, 2)

  writeProject({ 'runlot.json': { ...CONFIG, database: 'hunter2', vars: { db: 'own' } } }, project.cwd)
  await project.deploy()
  const host = await project.start('host', [], { MILLPOND_DATABASE_URL: '' })
  await host.until(/env.db is not the database/)
  assert.equal((await host.json('/env'))[0].db, 'own')
  await dev.until(/database is read as true, and its value is not used/)
  assert.doesNotMatch(refused.stderr + (await dev.stop()).stderr, /hunter2/)
})
