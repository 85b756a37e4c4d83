// A throwaway PostgreSQL cluster on a loopback port.

import { execFile, spawn } from 'node:child_process'
import { createHash, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { chownSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import pg from 'pg'

import { target, temporaryDirectory } from './server.mjs'
import { eventually } from './wait.mjs'

const run = promisify(execFile)

const DEBIAN = '/usr/lib/postgresql'
const INITDB_OPTIONS = ['-U', 'postgres', '-A', 'trust', '-E', 'UTF8', '--locale', 'C', '--no-sync']
/** The time zone of sessions that go through `startPooler`, which tells them from direct ones. */
export const POOLER_TIME_ZONE = 'Etc/GMT-3'

export function program(name) {
  const [newest] = existsSync(DEBIAN) ? readdirSync(DEBIAN).sort((a, b) => b - a) : []
  const directory = process.env.MILLPOND_TEST_POSTGRES_BIN ?? (newest && join(DEBIAN, newest, 'bin'))
  return directory ? join(directory, name) : name
}

/** Creates a directory for a program that refuses to run as root, and returns the options to spawn it with. */
export function unprivileged() {
  const cwd = temporaryDirectory()
  if (process.getuid() !== 0) return { cwd }
  const users = readFileSync('/etc/passwd', 'utf8')
  const [, uid, gid] = (/^postgres:.*?:(\d+):(\d+)/m.exec(users) ?? /^nobody:.*?:(\d+):(\d+)/m.exec(users)).map(Number)
  chownSync(cwd, uid, gid)
  return { cwd, uid, gid }
}

export async function freePort() {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address()
  await once(server.close(), 'close')
  return port
}

/** Runs one statement on a new connection and returns its rows. */
export async function query(url, text, values) {
  const client = new pg.Client(url)
  await client.connect()
  try {
    return (await client.query(text, values)).rows
  } finally {
    await client.end()
  }
}

/** Loads a dump of the database at `from` into the one at `to`, and returns `to`. `options` go to pg_dump. */
export async function copyDatabase(from, to, ...options) {
  const file = join(temporaryDirectory(), 'dump.sql')
  await run(program('pg_dump'), [...options, '--file', file, from])
  await run(program('psql'), ['--set=ON_ERROR_STOP=1', '--file', file, to])
  return to
}

/** Drops the schema under a running server. PostgreSQL may abort the drop to end a deadlock with that server. */
export async function dropSchema(url) {
  for (;;) {
    try {
      return await query(url, 'drop schema millpond cascade')
    } catch (error) {
      if (error.code !== '40P01') throw error
    }
  }
}

let clusters = 0

/** Creates a data directory. A process's first one is a copy of a template, which costs much less than `initdb`. */
async function initialize(data, account) {
  const initdb = (...args) => run(program('initdb'), args, account)
  // Copies share a system identifier, by which the SDK and the server tell clusters apart.
  if (++clusters > 1) return initdb('-D', data, ...INITDB_OPTIONS)
  const key = [(await initdb('--version')).stdout, INITDB_OPTIONS, process.getuid(), account.uid].join()
  const template = join(target, `postgres-template-${createHash('sha256').update(key).digest('hex').slice(0, 16)}`)
  if (existsSync(template)) return run('cp', ['-a', template, data])

  await initdb('-D', data, ...INITDB_OPTIONS)
  const partial = `${template}.${randomUUID()}`
  mkdirSync(target, { recursive: true })
  await run('cp', ['-a', data, partial])
  // The rename fails if another test file has saved its template in the meantime.
  await rename(partial, template).catch(() => rm(partial, { recursive: true }))
}

/**
 * Starts a cluster with further `settings` as in postgresql.conf. Returns `{ url, port, createDatabase(), stop() }`
 * and `restart`; `createDatabase` returns the URL of a new, empty database.
 */
export async function startPostgres(settings = {}) {
  const account = unprivileged()
  const data = join(account.cwd, 'data')
  await initialize(data, account)

  const port = await freePort()
  const all = {
    port,
    listen_addresses: '127.0.0.1',
    unix_socket_directories: '',
    fsync: 'off',
    max_connections: 300
  }
  const flags = Object.entries({ ...all, ...settings }).flatMap(([name, value]) => ['-c', `${name}=${value}`])
  const urlOf = (database) => `postgres://postgres@127.0.0.1:${port}/${database}`
  const url = urlOf('postgres')
  let child, exited
  process.prependOnceListener('exit', () => child.kill('SIGQUIT'))
  async function start() {
    child = spawn(program('postgres'), ['-D', data, ...flags], {
      ...account,
      stdio: ['ignore', 'ignore', 'pipe']
    })
    exited = once(child, 'exit')
    let log = ''
    child.stderr.on('data', (chunk) => (log = (log + chunk).slice(-4000)))
    await eventually('PostgreSQL accepts connections', () => {
      if (child.exitCode !== null) throw new Error(`PostgreSQL exited: ${log}`)
      return query(url, 'select 1').catch(() => false)
    })
  }
  await start()
  let databases = 0
  return {
    url,
    port,
    async createDatabase() {
      const name = `test_${++databases}`
      await query(url, `create database ${name}`)
      return urlOf(name)
    },
    /** Stops with `SIGINT` (fast) or `SIGQUIT` (as in a crash), and starts again after `downMs`. */
    async restart(signal, downMs) {
      child.kill(signal)
      await exited
      await sleep(downMs)
      await start()
    },
    async stop() {
      child.kill('SIGQUIT')
      await exited
    }
  }
}

/** Starts PgBouncer, by default in transaction mode, and returns its URL for the database at `url`. */
export async function startPooler(url, options = ['pool_mode = transaction']) {
  const account = unprivileged()
  const pooled = new URL(url)
  const target = `host=127.0.0.1 port=${pooled.port} user=postgres timezone=${POOLER_TIME_ZONE}`
  pooled.port = await freePort()
  const settings = [
    '[databases]',
    `* = ${target}`,
    '[pgbouncer]',
    'listen_addr = 127.0.0.1',
    `listen_port = ${pooled.port}`,
    'unix_socket_dir =',
    'auth_type = any',
    ...options
  ]
  writeFileSync(join(account.cwd, 'pgbouncer.ini'), `${settings.join('\n')}\n`)
  const env = { PATH: `${process.env.PATH}:/usr/sbin` }
  const pooler = spawn('pgbouncer', ['pgbouncer.ini'], { ...account, env, stdio: 'ignore' })
  // It outlives the test, whose clients close in its `after` hooks.
  pooler.unref()
  process.prependOnceListener('exit', () => pooler.kill('SIGKILL'))
  await eventually('PgBouncer accepts connections', () => query(pooled.href, 'select 1').catch(() => false))
  return pooled.href
}
