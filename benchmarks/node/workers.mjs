// Compares the job worker with that of another build, in turns, and prints a Markdown table.
// BASELINE_BINARY is that build's server, and BASELINE_SDK the directory of its compiled SDK.

import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'

import * as current from '../../sdk/typescript/dist/index.js'
import { startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { binary, startServer } from '../../sdk/typescript/test/support/server.mjs'
import { median, rounds, spread } from './measure.mjs'

const baseline = await import(pathToFileURL(join(process.env.BASELINE_SDK, 'index.js')).href)
const builds = [
  { sdk: baseline, program: process.env.BASELINE_BINARY },
  { sdk: current, program: binary }
]
const data = { text: 'x'.repeat(100) }

/** Returns the median time from calling `send` to the start of an idle worker's handler. */
async function latency(queue) {
  const times = []
  let started
  const worker = await queue.work(() => started(performance.now()))
  for (let sent = 0; sent < 100; sent++) {
    await sleep(15)
    const handled = new Promise((resolve) => (started = resolve))
    const start = performance.now()
    await queue.send(data)
    times.push((await handled) - start)
  }
  await worker.stop()
  return median(times)
}

/** Measures the jobs per second at which one worker completes a backlog. */
const throughput = (concurrency, backlog) => async (queue) => {
  await queue.sendAll(Array.from({ length: backlog }, () => ({ data })))
  let left = backlog
  let finish
  const handled = new Promise((resolve) => (finish = resolve))
  const start = performance.now()
  const worker = await queue.work(() => void (--left === 0 && finish()), { concurrency })
  await handled
  await worker.stop()
  return (backlog * 1000) / (performance.now() - start)
}

const workloads = [
  ['Idle worker, send to start (ms, p50)', latency],
  ['Busy worker, 1 slot (jobs/s)', throughput(1, 1000)],
  ['Busy worker, 64 slots (jobs/s)', throughput(64, 20_000)]
]

const postgres = await startPostgres({ fsync: 'on' })
console.log('| Store | Work | Baseline | This build |\n| --- | --- | --- | --- |')
for (const store of ['SQLite', 'PostgreSQL']) {
  for (const [name, measure] of workloads) {
    const run = ({ sdk, program }) => async () => {
      const databaseUrl = store === 'SQLite' ? undefined : await postgres.createDatabase()
      const server = await startServer({ program, databaseUrl })
      const client = await sdk.Millpond.connect({ url: server.url })
      const queue = client.jobQueue('bench')
      await queue.ensure()
      const result = await measure(queue)
      await client.close()
      await server.stop()
      return result
    }
    console.log(`| ${store} | ${name} | ${(await rounds(builds.map(run))).map(spread).join(' | ')} |`)
  }
}
await postgres.stop()
