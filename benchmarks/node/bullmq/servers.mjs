// Starts a system on an empty, durable store. FLUSH_MS delays every flush, to emulate a slow disk.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, readFileSync, rmSync, statfsSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { createInterface } from 'node:readline'

import { freePort, program, query, startPostgres } from '../../../sdk/typescript/test/support/postgres.mjs'
import { startServer, temporaryDirectory } from '../../../sdk/typescript/test/support/server.mjs'

const FLUSH_MS = Number(process.env.FLUSH_MS ?? 0)
const TMPFS_MAGIC = 0x01021994

assert.notEqual(statfsSync(tmpdir()).type, TMPFS_MAGIC, `${tmpdir()} is in memory: set TMPDIR to a directory on a disk`)

/** Returns a program that runs `path` with delayed flushes. A static binary would ignore `LD_PRELOAD`. */
function onSlowDisk(path, directory = temporaryDirectory()) {
  if (!FLUSH_MS) return path
  // strace stops a thread at every call until its first traced one, so it also traces calls that start a thread.
  const trace = 'trace=fsync,fdatasync,set_robust_list,sigaltstack,prctl'
  const inject = `inject=fsync,fdatasync:delay_exit=${Math.round(FLUSH_MS * 1000)}`
  const script = join(directory, basename(path))
  const command = `strace -D -f -qq --seccomp-bpf -o /dev/null -e ${trace} -e ${inject} '${path}' "$@"`
  writeFileSync(script, `#!/bin/sh\nexec ${command}\n`, { mode: 0o755 })
  // PostgreSQL can run as another user.
  chmodSync(directory, 0o755)
  return script
}

export async function startCluster() {
  if (FLUSH_MS) {
    const directory = temporaryDirectory()
    for (const name of ['initdb', 'postgres']) onSlowDisk(program(name), directory)
    process.env.MILLPOND_TEST_POSTGRES_BIN = directory
  }
  const cluster = await startPostgres({ fsync: 'on' })
  const [{ data_directory }] = await query(cluster.url, 'show data_directory')
  return { ...cluster, pid: parseInt(readFileSync(join(data_directory, 'postmaster.pid'), 'utf8')) }
}

async function createDatabase(cluster) {
  const url = await cluster.createDatabase()
  // Autovacuum would otherwise process it during a later measurement.
  const drop = () => query(cluster.url, `drop database ${new URL(url).pathname.slice(1)}`)
  return { url, drop }
}

async function startRedis() {
  const connection = { host: '127.0.0.1', port: await freePort() }
  const settings = { bind: connection.host, port: connection.port, appendonly: 'yes', appendfsync: 'always', save: '' }
  const args = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value])
  const cwd = temporaryDirectory()
  const redis = spawn(onSlowDisk('redis-server'), args, { cwd, stdio: ['ignore', 'pipe', 'inherit'] })
  const kill = () => redis.kill()
  process.prependOnceListener('exit', kill)
  async function stop() {
    process.off('exit', kill)
    kill()
    await once(redis, 'exit')
    rmSync(cwd, { recursive: true })
  }
  for await (const line of createInterface(redis.stdout)) {
    if (line.includes('Ready to accept')) return { target: { connection }, pids: { server: redis.pid }, stop }
  }
  throw new Error('redis-server exited before it listened')
}

export async function startBullmq(cluster) {
  if (!cluster) return startRedis()
  const { url, drop } = await createDatabase(cluster)
  return { target: { connection: { connectionString: url, migrate: true } }, pids: { database: cluster.pid }, stop: drop }
}

export async function startMillpond(cluster, binary, sdk) {
  const database = cluster && (await createDatabase(cluster))
  const server = await startServer({ program: onSlowDisk(binary), databaseUrl: database?.url })
  async function stop() {
    await server.stop()
    if (database) await database.drop()
    else rmSync(server.dataDir, { recursive: true })
  }
  return { target: { sdk, url: server.url }, pids: { server: server.pid(), ...(cluster && { database: cluster.pid }) }, stop }
}
