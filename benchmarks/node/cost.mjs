// Compares CPU time and stored bytes with those of another build, in turns, and prints a Markdown table.
// BASELINE_BINARY is that build's server. CPU time is that of the server and PostgreSQL together, on Linux.

import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'

import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { query, startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { binary, startServer } from '../../sdk/typescript/test/support/server.mjs'
import { cpuTime, rounds, spread } from './measure.mjs'

const COUNT = Number(process.env.MESSAGES ?? 100_000)
const data = { text: 'x'.repeat(100) }
const event = { id: '1', source: 'bench', type: 'bench', data }
const list = (length, item) => Array.from({ length }, item)

const jobs = {
  create: (post) => post('/jobQueues', {}, { queue_id: 'bench' }),
  send: (post, size) => post('/jobQueues/bench:send', { jobs: list(size, () => ({ data })) }),
  async work(post, size) {
    const fetched = await post('/jobQueues/bench:fetch', { max_jobs: size, wait: '10s' })
    const held = fetched.jobs.map(({ id, lease_generation }) => ({ id, lease_generation }))
    await post('/jobQueues/bench:complete', { jobs: held })
  }
}

/** Jobs that name their task in a shared queue, as Python's do. */
const tasks = {
  create: (post) => post('/jobs:declare', { mode: 'apply', queues: [{ queue: 'bench', tasks: { 'shop.mail': {} } }] }),
  send: (post, size) => post('/jobQueues/bench:send', { jobs: list(size, () => ({ data: { task: 'shop.mail', ...data } })) }),
  work: jobs.work
}

const messages = {
  create: (post) => post('/queues', {}, { queue_id: 'bench' }),
  send: (post, size) => post('/queues/bench:send', { events: list(size, () => event) }),
  async work(post, size) {
    const leased = await post('/queues/bench:lease', { max_messages: size, wait: '10s' })
    await post('/queues/bench:ack', { leases: leased.messages.map(({ lease }) => lease) })
  }
}

/** Makes `calls` calls from several callers at once. */
async function repeat(calls, callers, call) {
  let left = calls
  await Promise.all(
    list(callers, async () => {
      while (left-- > 0) await call()
    })
  )
}

/** Measures the CPU time for one send, lease and completion, with calls of `size` items. */
const lifecycle = (kind, size, callers, count) => async ({ post, cpu }) => {
  await kind.create(post)
  const cycle = () => kind.send(post, size).then(() => kind.work(post, size))
  await repeat(count / size / 10, callers, cycle)
  const start = cpu()
  await repeat(count / size, callers, cycle)
  return (cpu() - start) / count
}

/** Measures the bytes that a job adds to the store. */
const stored = (isCompleted) => async ({ post, bytes }) => {
  await jobs.create(post)
  const empty = await bytes()
  await repeat(COUNT / 1000, 2, () => jobs.send(post, 1000))
  if (isCompleted) await repeat(COUNT / 1000, 2, () => jobs.work(post, 1000))
  return ((await bytes(isCompleted)) - empty) / COUNT
}

/** A clean stop moves the write-ahead log into the database. */
async function fileBytes(server) {
  await server.restart()
  const directory = join(server.dataDir, 'environments')
  const files = readdirSync(directory).filter((name) => name.endsWith('.sqlite'))
  return files.reduce((sum, name) => sum + statSync(join(directory, name)).size, 0)
}

/** Dead tuples are removed first, because their number depends on when vacuum last ran. */
async function tableBytes(url, hasDeadTuples) {
  if (hasDeadTuples) await query(url, 'vacuum full millpond.message, millpond.delivery, millpond.record')
  const sizes = `select sum(pg_total_relation_size(oid)) as bytes from pg_class
    where relnamespace = 'millpond'::regnamespace and relkind = 'r'`
  return Number((await query(url, sizes))[0].bytes)
}

const workloads = [
  ['Job lifecycle, 100 per call (CPU µs)', lifecycle(jobs, 100, 4, COUNT)],
  ['Job lifecycle, one per call, 32 callers (CPU µs)', lifecycle(jobs, 1, 32, COUNT / 10)],
  ['Task lifecycle, 100 per call (CPU µs)', lifecycle(tasks, 100, 4, COUNT)],
  ['Message lifecycle, 100 per call (CPU µs)', lifecycle(messages, 100, 4, COUNT)],
  ['Waiting job (bytes)', stored(false)],
  ['Completed job (bytes)', stored(true)]
].filter(([name]) => new RegExp(process.env.ONLY ?? '').test(name))

const postgres = await startPostgres({ fsync: 'on' })
const [{ file }] = await query(postgres.url, "select pg_read_file('postmaster.pid') as file")
const postmaster = Number.parseInt(file)

console.log('| Store | Measure | Baseline | This build | Ratio |\n| --- | --- | ---: | ---: | ---: |')
for (const store of ['SQLite', 'PostgreSQL']) {
  for (const [name, measure] of workloads) {
    const run = (program) => async () => {
      const databaseUrl = store === 'SQLite' ? undefined : await postgres.createDatabase()
      const server = await startServer({ program, databaseUrl })
      const connection = await connect({ url: server.url })
      const result = await measure({
        // A query, even an empty one, keeps the SDK from combining the requests.
        post: (path, body, query = {}) => connection.request('POST', path, { body, query }),
        cpu: () => cpuTime(server.pid()) + (databaseUrl ? cpuTime(postmaster) : 0),
        bytes: (hasDeadTuples) => (databaseUrl ? tableBytes(databaseUrl, hasDeadTuples) : fileBytes(server))
      })
      await connection.close()
      await server.stop()
      // Its autovacuum would count towards the next run.
      if (databaseUrl) await query(postgres.url, `drop database ${new URL(databaseUrl).pathname.slice(1)} with (force)`)
      return result
    }
    const [before, after] = await rounds([process.env.BASELINE_BINARY, binary].map(run))
    const ratios = after.map((value, round) => value / before[round])
    console.log(`| ${store} | ${name} | ${spread(before)} | ${spread(after)} | ${spread(ratios)} |`)
  }
}
await postgres.stop()
