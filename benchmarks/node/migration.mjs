// Fills each store with jobs through another build, and measures how this build migrates them: once undisturbed, and
// once killed part-way. BASELINE_BINARY is that build's server. Linux only.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readFileSync } from 'node:fs'
import { performance } from 'node:perf_hooks'
import { createInterface } from 'node:readline'

import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { freePort, query, startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { binary, startServer, temporaryDirectory } from '../../sdk/typescript/test/support/server.mjs'
import { eventually } from '../../sdk/typescript/test/support/wait.mjs'

const COUNT = Number(process.env.MESSAGES ?? 1_000_000)
const data = { text: 'x'.repeat(100) }

async function fill(databaseUrl) {
  const server = await startServer({ program: process.env.BASELINE_BINARY, databaseUrl })
  const connection = await connect({ url: server.url })
  await connection.request('POST', '/jobQueues', { body: {}, query: { queue_id: 'bench' } })
  const jobs = Array.from({ length: 1000 }, (_, n) => ({ data, delay: n % 2 ? '86400s' : undefined }))
  for (let sent = 0; sent < COUNT; sent += jobs.length) {
    await connection.request('POST', '/jobQueues/bench:send', { body: { jobs } })
  }
  await connection.close()
  await server.stop()
  return server.dataDir
}

/** Starts this build. `onProgress` receives the process and the number of progress lines so far. */
async function start(store, onProgress) {
  const url = `http://127.0.0.1:${await freePort()}`
  const options = { env: { ...process.env, MILLPOND_LOG: 'info' }, stdio: ['ignore', 'ignore', 'pipe'] }
  const child = spawn(binary, ['serve', '--listen', new URL(url).host, ...store], options)
  const server = { child, url, lines: 0, exited: once(child, 'exit') }
  createInterface(child.stderr).on('line', (line) => {
    if (line.includes('migrating stored rows')) onProgress(child, ++server.lines)
  })
  return server
}

/** Returns the seconds until the queue is served, the peak memory in MB and the number of progress lines. */
async function migrate(store) {
  const began = performance.now()
  const server = await start(store, () => {})
  const isServed = () => fetch(`${server.url}/v1/jobQueues/bench`).then((response) => response.ok, () => false)
  await eventually('the queue is served', isServed, 3_600_000)
  const seconds = (performance.now() - began) / 1000
  const peak = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${server.child.pid}/status`, 'utf8'))[1]
  const connection = await connect({ url: server.url })
  let fetched = 0
  for (let found = 1; found > 0; fetched += found) {
    const body = { max_jobs: 1000, ignore_start_at: true }
    found = (await connection.request('POST', '/jobQueues/bench:fetch', { body })).jobs.length
  }
  assert.equal(fetched, COUNT)
  await connection.close()
  server.child.kill('SIGKILL')
  await server.exited
  return `${seconds.toFixed(1)} | ${Math.round((peak * 1024) / 1e6)} | ${server.lines}`
}

async function interrupt(store) {
  const server = await start(store, (child, lines) => lines === 2 && child.kill('SIGKILL'))
  const request = () => fetch(`${server.url}/v1/jobQueues/bench`).then((response) => response.ok, () => false)
  await eventually('it is killed', async () => server.child.killed || (await request()), 3_600_000)
  assert(server.child.killed, 'the migration was too short to interrupt')
  await server.exited
}

console.log('| Store | Start | Seconds | Peak memory (MB) | Progress lines |\n| --- | --- | ---: | ---: | ---: |')
const directory = await fill()
const copy = temporaryDirectory()
cpSync(directory, copy, { recursive: true })
console.log(`| SQLite | first | ${await migrate(['--data-dir', directory])} |`)
await interrupt(['--data-dir', copy])
console.log(`| SQLite | after a kill | ${await migrate(['--data-dir', copy])} |`)

const postgres = await startPostgres({ fsync: 'on' })
const database = await postgres.createDatabase()
await fill(database)
await query(postgres.url, `create database copy template ${new URL(database).pathname.slice(1)}`)
console.log(`| PostgreSQL | first | ${await migrate(['--database-url', database])} |`)
const copied = ['--database-url', new URL('/copy', database).href]
await interrupt(copied)
await postgres.restart('SIGQUIT', 0)
console.log(`| PostgreSQL | after a kill and a database crash | ${await migrate(copied)} |`)
await postgres.stop()
