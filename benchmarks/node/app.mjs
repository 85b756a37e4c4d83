// Compares the drain rate of `millpond host` with that of a plain Worker, and samples memory over a long run.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'

import { AppApi } from '../../sdk/typescript/dist/app/api.js'
import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startServer, temporaryDirectory } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const MESSAGES = Number(process.env.MESSAGES ?? 50_000)
const MEMORY_MESSAGES = Number(process.env.MEMORY_MESSAGES ?? 1_000_000)
const MEMORY_SAMPLES = 10
const BATCH_SIZE = 100
const POLL_MS = 20
const DATA = { text: 'x'.repeat(100) }
const BATCH = JSON.stringify(Array(BATCH_SIZE).fill({ json: DATA }))

for (const [name, value, unit] of [
  ['MESSAGES', MESSAGES, BATCH_SIZE],
  ['MEMORY_MESSAGES', MEMORY_MESSAGES, BATCH_SIZE * MEMORY_SAMPLES]
]) {
  if (!(value > 0 && value % unit === 0))
    throw new Error(`${name} is ${value}, expected a multiple of ${unit}`)
}

const server = await startServer()
const connection = await connect({ url: server.url })
const millpond = await Millpond.connect({ url: server.url })
const api = new AppApi(connection)

/** Starts the host as its own process, so that its memory is measured alone. */
async function startHost() {
  const directory = temporaryDirectory()
  writeFileSync(join(directory, 'runlot.json'), JSON.stringify({ name: 'bench', main: 'index.js' }))
  await api.deploy({
    name: 'bench',
    bundle: 'export default { queue() {} }',
    consumers: [{ queue: 'app', max_batch_size: BATCH_SIZE }]
  })
  const args = ['host', directory, '--listen', '127.0.0.1:0', '--server', server.url]
  const child = spawn(process.execPath, [join(import.meta.dirname, '../../sdk/typescript/dist/bin.js'), ...args], {
    stdio: ['ignore', 'pipe', 'inherit']
  })
  const exited = once(child, 'exit')
  await Promise.race([once(child.stdout, 'data'), exited])
  if (child.exitCode !== null) throw new Error('the host did not start')
  return { pid: child.pid, stop: () => (child.kill(), exited) }
}

async function send(count) {
  for (let sent = 0; sent < count; sent += BATCH_SIZE) await api.send('app', BATCH)
}

async function untilDrained() {
  for (;;) {
    const [queue] = (await api.get()).queues
    if (queue.ready_count + queue.in_flight_count === 0) return
    await sleep(POLL_MS)
  }
}

/** Returns messages per second, from the start of delivery until the last one is settled. */
async function rate(count, drain) {
  const start = performance.now()
  await drain()
  return count / ((performance.now() - start) / 1000)
}

async function drainWithHost(count) {
  await connection.request('POST', '/queues/app:pause', { body: {} })
  await send(count)
  return rate(count, async () => {
    await connection.request('POST', '/queues/app:resume', { body: {} })
    await untilDrained()
  })
}

async function drainWithWorker(count, name) {
  const queue = millpond.jobQueue(name)
  await queue.create()
  await queue.sendAll(Array(count).fill({ data: DATA }))
  return rate(count, async () => {
    let left = count
    let finish
    const finished = new Promise((resolve) => (finish = resolve))
    const handler = (jobs) => void ((left -= jobs.length) === 0 && finish())
    const worker = await queue.workBatches(handler, { batchSize: BATCH_SIZE })
    await finished
    await worker.stop()
  })
}

function residentMegabytes(pid) {
  return Math.round((/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))[1] * 1024) / 1e6)
}

let host
try {
  host = await startHost()
  // Memory is sampled first, so that the server's figures do not include the Worker's completed jobs.
  console.log('| Messages | Host RSS in MB | Server RSS in MB |\n| ---: | ---: | ---: |')
  for (let sample = 1; sample <= MEMORY_SAMPLES; sample++) {
    await send(MEMORY_MESSAGES / MEMORY_SAMPLES)
    await untilDrained()
    const messages = ((sample * MEMORY_MESSAGES) / MEMORY_SAMPLES).toLocaleString('en-US')
    console.log(`| ${messages} | ${residentMegabytes(host.pid)} | ${residentMegabytes(server.pid())} |`)
  }

  await drainWithWorker(MESSAGES, 'warm-up')
  const [hosted, plain] = await rounds([
    () => drainWithHost(MESSAGES),
    (round) => drainWithWorker(MESSAGES, `jobs-${round}`)
  ])
  console.log('\n| Consumer | Messages per second | Ratio |\n| --- | ---: | ---: |')
  console.log(`| Worker | ${spread(plain)} | 1 |`)
  console.log(`| Host | ${spread(hosted)} | ${spread(hosted.map((value, round) => value / plain[round]))} |`)
} finally {
  await host?.stop()
  await Promise.all([millpond.close(), connection.close()])
  await server.stop()
}
