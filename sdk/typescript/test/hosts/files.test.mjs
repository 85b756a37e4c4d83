// The connection strings, certificates and sockets of a host, some of which a cleaner of /tmp deletes.

import assert from 'node:assert/strict'
import { execFile, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'

import { program, startPostgres, unprivileged } from '../support/postgres.mjs'
import { halt } from '../support/processes.mjs'
import { binary, temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { connectHost, untilOwner } from './support.mjs'

const run = promisify(execFile)

let postgres, ca
before(async () => {
  const account = unprivileged()
  const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=db -keyout key -out cert
    -addext subjectAltName=IP:127.0.0.1,DNS:localhost`
  execFileSync('openssl', request.split(/\s+/), { ...account, stdio: 'ignore' })
  const [cert, key] = ['cert', 'key'].map((name) => join(account.cwd, name))
  ca = readFileSync(cert, 'utf8')
  postgres = await startPostgres({ ssl: 'on', ssl_cert_file: cert, ssl_key_file: key })
})
after(() => postgres.stop())

/** Starts a server without an SDK, which would replace it. */
async function attach(t, settings) {
  const server = spawn(binary, ['serve', '--attached'], { stdio: ['pipe', 'pipe', 'inherit'] })
  t.after(() => server.kill('SIGKILL'))
  const exited = once(server, 'exit')
  server.stdin.write(`${JSON.stringify(settings)}\n`)
  const { status } = JSON.parse(await once(server.stdout, 'data'))
  return { status, pid: server.pid, stop: () => (server.stdin.end(), exited) }
}

const listQueues = (socket) => run(binary, ['queue', 'list', '--server', `unix:${socket}`])

test('forwarders take over after their certificates and sockets are deleted', async (t) => {
  const database = await postgres.createDatabase()
  const owner = await connectHost(t, { database })
  // As long as Node's own list of authorities.
  const forwarder = await connectHost(t, { database: { connectionString: database, ssl: { ca: ca.padEnd(300_000) } } })
  const directory = process.env.MILLPOND_SOCKET_DIR
  for (const name of readdirSync(directory)) {
    assert.match(name, /\.(sock|lock)$/)
    rmSync(join(directory, name))
  }
  await owner.close()
  await untilOwner(database, forwarder.server)

  const [file, socket] = ['ca.pem', 'x.sock'].map((name) => join(temporaryDirectory(), name))
  writeFileSync(file, ca)
  const last = await attach(t, { socket, database_url: `${database}?sslmode=verify-full&sslrootcert=${file}` })
  rmSync(file)
  await forwarder.close()
  await untilOwner(database, last.pid)
  await listQueues(socket)
})

test('a server locks its directory against cleaners, and restores what is deleted all the same', async (t) => {
  const directory = temporaryDirectory()
  const socket = join(directory, 'x.sock')
  const settings = { socket, data_dir: temporaryDirectory() }
  // The check that systemd-tmpfiles makes.
  const isLocked = () => spawnSync('flock', ['--nonblock', directory, 'true']).status === 1
  const server = await attach(t, settings)
  assert.ok(isLocked())
  rmSync(socket)
  assert.equal((await attach(t, settings)).status, 'served')

  rmSync(directory, { recursive: true, maxRetries: 3 })
  mkdirSync(directory, 0o700)
  await eventually('the socket is back', () => existsSync(socket))
  await listQueues(socket)
  assert.equal((await attach(t, settings)).status, 'served')
  assert.ok(isLocked())
  assert.equal(statSync(socket).mode & 0o777, 0o600)
  await server.stop()
  assert.ok(!existsSync(socket))
})

test('a server does not remove the socket of one that replaced it', async (t) => {
  const directory = temporaryDirectory()
  const socket = join(directory, 'x.sock')
  const first = await attach(t, { socket, data_dir: temporaryDirectory() })
  await halt(first.pid, 'SIGSTOP')
  rmSync(directory, { recursive: true })
  assert.equal((await attach(t, { socket, data_dir: temporaryDirectory() })).status, 'listening')
  process.kill(first.pid, 'SIGCONT')
  await first.stop()
  assert.ok(existsSync(socket))
})

test("commands accept the URLs of an application's driver, and name what has no effect", async (t) => {
  const database = await postgres.createDatabase()
  await connectHost(t, { database })
  const env = { PATH: `${dirname(program('psql'))}:${process.env.PATH}` }
  const exportFrom = (url) => run(binary, ['export', '--database-url', url, '--to', join(temporaryDirectory(), 'x')])
  const isEncrypted = ['--', '-XAtc', 'select ssl from pg_stat_ssl where pid = pg_backend_pid()']
  for (const [url, warning] of [
    [`${database}?schema=public&connection_limit=5&pgbouncer=true`, /no effect: schema, connection_limit, pgbouncer;/],
    [`${database}?sslmode=no-verify`, /^$/],
    [`${database.replace('postgres:', 'postgresql+psycopg:')}?ssl=require`, /^$/]
  ]) {
    await exportFrom(url)
    const { stdout, stderr } = await run(binary, ['pg', 'shell', '--database-url', url, ...isEncrypted], { env })
    assert.equal(stdout, 't\n')
    assert.match(stderr, warning)
  }
  await assert.rejects(exportFrom(`${database}?sslaccept=strict`), { stderr: /invalid peer certificate/ })
})
