// Measures the time from a handler's `emit` to a viewer in another process, on SQLite: alone, and while that process also
// follows VIEWERS jobs that wait in one queue. That queue first stands still, and then moves, which changes the places in line.

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { median, peakMegabytes, rounds, spread } from './measure.mjs'

const VIEWERS = Number(process.env.VIEWERS ?? 10_000)
const SECONDS_EACH = Number(process.env.SECONDS_EACH ?? 5)
const CHUNK_INTERVAL_MS = 20
const JOB_MS = 100

/** Reads a clock that all processes of a machine share. */
const nowMs = () => Number(process.hrtime.bigint()) / 1e6

async function work(url) {
  const app = new Millpond({ url })
  const stream = app.task('stream', async (_, job) => {
    for (const end = nowMs() + SECONDS_EACH * 1000; nowMs() < end; await sleep(CHUNK_INTERVAL_MS)) job.emit(nowMs())
  })
  const line = app.task('line', { concurrency: 1 }, () => sleep(JOB_MS))
  process.once('message', () => app.work({ tasks: [line] }))
  await app.work({ tasks: [stream] })
  process.send('ready')
}

async function latencies(task) {
  const found = []
  for await (const event of (await task.enqueue()).events()) {
    if (event.type === 'chunk') found.push(nowMs() - event.data)
    if (event.type === 'result') assert.equal(event.state, 'completed')
  }
  return found.sort((a, b) => a - b)
}

/** Resolves with a job's first event, and reads the others until `signal` aborts. */
async function view(handle, signal) {
  const events = handle.events({ signal })
  const readRest = async () => {
    for await (const { type } of events) assert.notEqual(type, 'gap')
  }
  await events.next()
  readRest().catch((error) => assert.equal(error, signal.reason))
}

async function measure() {
  const server = await startServer()
  const worker = fork(import.meta.filename, [server.url])
  const app = new Millpond({ url: server.url })
  const stream = app.task('stream')
  const line = app.task('line')
  const leaving = new AbortController()
  async function row(name) {
    const [runs] = await rounds([() => latencies(stream)])
    const tails = runs.map((sorted) => sorted[Math.floor(sorted.length * 0.99)])
    const cells = [name, spread(runs.map(median)), spread(tails), peakMegabytes(server.pid()), peakMegabytes(process.pid)]
    console.log(`| ${cells.join(' | ')} |`)
  }
  try {
    await once(worker, 'message')
    console.log('| Other viewers | Median, ms | p99, ms | Server peak, MB | Web process peak, MB |')
    console.log('| --- | ---: | ---: | ---: | ---: |')
    await row('None')
    const handles = await app.enqueueAll(Array.from({ length: VIEWERS }, () => line.prepare()))
    await Promise.all(handles.map((handle) => view(handle, leaving.signal)))
    await row(`${VIEWERS}, in a queue that stands still`)
    worker.send('work the line')
    await row(`${VIEWERS}, in a queue that moves`)
  } finally {
    leaving.abort()
    worker.kill('SIGKILL')
    await app.close()
    await server.stop()
  }
}

await (process.send ? work(process.argv[2]) : measure())
