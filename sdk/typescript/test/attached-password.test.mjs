// A password function, as for IAM logins, with an attached server.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'

import { causeInMessage } from '../dist/attached/cause.js'
import { postgresStore } from '../dist/attached/postgres.js'
import { Supervisor } from '../dist/attached/supervisor.js'
import { useClock } from '../dist/base/clock.js'
import { query, startPostgres, unprivileged } from './support/postgres.mjs'
import { serversOf } from './support/processes.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const directory = process.env.MILLPOND_SOCKET_DIR
const files = () => readdirSync(directory).flatMap((name) => (name.includes('.pgpass') ? join(directory, name) : []))

/** The pending refreshes, oldest first. They run only when a test calls them. */
const refreshes = []
useClock({
  now: () => performance.now(),
  setTimeout: (callback, delayMs) =>
    setTimeout(delayMs === 12_000 ? (refreshes.push(callback), () => {}) : callback, delayMs),
  clearTimeout
})

let postgres, current
let rotations = 0
async function rotate() {
  current = `it's: \\ ${++rotations}`
  await query(postgres.url, `alter role app password $$${current}$$`)
}

before(async () => {
  const hba = join(unprivileged().cwd, 'hba')
  writeFileSync(hba, 'host all postgres all trust\nhost all app all scram-sha-256')
  postgres = await startPostgres({ hba_file: hba })
  await query(postgres.url, 'create role app login; grant create on database postgres to app')
  await rotate()
})
after(() => postgres.stop())

const settings = (password) => ({ host: '127.0.0.1', port: postgres.port, user: 'app', database: 'postgres', password })

test('the server and the pool reconnect with a rotated password, which any process refreshes', async (t) => {
  process.env.PGPASSWORD = 'left over'
  t.after(() => delete process.env.PGPASSWORD)
  const boss = new PgBoss({
    connectionString: postgres.url.replace('postgres@', 'app@'),
    password: async () => current
  })
  t.after(() => boss.stop())
  await boss.on('error', () => {}).start()
  const [file] = files()
  assert.equal(statSync(file).mode & 0o777, 0o600)
  const servers = serversOf(process)

  // Another supervisor stands for another process.
  const store = postgresStore(
    settings(() => current),
    'millpond'
  )
  const other = new Supervisor(store, directory, assert.fail)
  await other.start(await store.survey())
  await boss.getDb().executeSql('select')
  for (const refresh of refreshes.splice(0, 2)) {
    await rotate()
    refresh()
    await eventually('the file changes', () => readFileSync(file, 'utf8').endsWith(` ${rotations}\n`))
  }
  await other.stop()
  assert.deepEqual(files(), [file])

  await query(postgres.url, "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'")
  await eventually('the server writes', () =>
    boss.createQueue('q').then(
      () => true,
      () => false
    )
  )
  await eventually('the pool connects', () =>
    boss
      .getDb()
      .executeSql('select')
      .catch(() => false)
  )
  assert.deepEqual(serversOf(process), servers)
  await boss.stop()
  assert.deepEqual(files(), [])
})

test('a function that fails is an error at first, and a warning later', async (t) => {
  const warnings = []
  let password = () => current
  const app = await Millpond.connect({ database: settings(() => password()), onWarning: (text) => warnings.push(text) })
  t.after(() => app.close())
  const text = readFileSync(files()[0], 'utf8')
  for (password of [() => 'two\nlines', () => '', () => undefined, () => Promise.reject(new Error('no token'))]) {
    refreshes.pop()()
    const warning = await eventually('it warns', () => warnings.pop())
    assert.match(
      warning,
      /^cannot refresh .*: the password function (must return a non-empty string of one line|failed: no token)$/
    )
  }
  assert.equal(readFileSync(files()[0], 'utf8'), text)
  await app.close()
  await assert.rejects(Millpond.connect({ database: settings(password) }), /no token/)
  assert.deepEqual(files(), [])
})

test('a process that exits without close deletes the file', async () => {
  const script = `
    const { Millpond } = await import('millpond')
    const database = JSON.parse(process.argv[1])
    await Millpond.connect({ database: { ...database, password: () => database.password } })`
  const flags = ['--input-type=module', '-e', script, JSON.stringify(settings(current))]
  await promisify(execFile)(process.execPath, flags, { cwd: import.meta.dirname, timeout: DEADLINE_MS })
  assert.deepEqual(files(), [])
})

test('a full Supabase pooler counts as too many connections, not as a transaction pooler', () => {
  const reasons = ['MaxClientsInSessionMode: max clients reached', 'Max client connections reached']
  for (const reason of reasons)
    assert.equal(causeInMessage(`aws-0.pooler.supabase.com: ${reason} (SQLSTATE XX000)`), 'too_many_connections')
})

test('a slow refresh does not replace the password of a later one', async (t) => {
  let password = () => current
  const store = postgresStore(
    settings(() => password()),
    'millpond'
  )
  refreshes.length = 0
  const supervisor = new Supervisor(store, directory, assert.fail)
  t.after(() => supervisor.stop())
  await supervisor.start(await store.survey())
  let finish
  const slow = new Promise((resolve) => (finish = resolve))
  password = () => slow
  refreshes.shift()()
  await setImmediate()
  password = () => 'newer'
  refreshes.shift()()
  const isNewer = () => readFileSync(files()[0], 'utf8').endsWith(':newer\n')
  await eventually('the file changes', isNewer)
  finish('older')
  await setImmediate()
  assert.ok(isNewer())
})

test('a slow restart does not replace the password of a later refresh', async (t) => {
  let password = () => current
  const store = postgresStore(
    settings(() => current),
    'millpond'
  )
  store.login.password = () => password()
  refreshes.length = 0
  const supervisor = new Supervisor(store, directory, () => {})
  t.after(() => supervisor.stop())
  await supervisor.start(await store.survey())
  let finish
  password = () => new Promise((resolve) => (finish = resolve))
  process.kill(serversOf(process)[0], 'SIGKILL')
  await eventually('the restart asks for the password', () => finish)
  password = () => 'newer'
  refreshes.shift()()
  const isNewer = () => readFileSync(files()[0], 'utf8').endsWith(':newer\n')
  await eventually('the file changes', isNewer)
  finish('older')
  await setImmediate()
  assert.ok(isNewer())
})
