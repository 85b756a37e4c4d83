// Measures pg-boss, the owner's host and a host that forwards, with a proxy that delays the database's traffic.

import { once } from 'node:events'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'

import { PgBoss as Ours } from '../../sdk/typescript/dist/pg-boss/index.js'
import { Distance } from '../../sdk/typescript/test/support/distance.mjs'
import { startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { Reference } from '../../sdk/typescript/test/support/reference.mjs'
import { temporaryDirectory } from '../../sdk/typescript/test/support/server.mjs'
import { median, rounds } from './measure.mjs'
import { batch, data, rate } from './workloads.mjs'

const IDLE_HOSTS = 18

const send = (boss, queue) => boss.send(queue, data)
const work = async (boss, queue) => boss.complete(queue, await boss.fetch(queue))
const select = (boss) => boss.getDb().executeSql('select')

/** Runs on a thread of its own, because timers cannot wait less than a millisecond. */
async function proxy({ roundTripMs, database }) {
  const [distance, never] = [new Distance(roundTripMs), new Int32Array(new SharedArrayBuffer(4))]
  distance.wait = (ms, then) => setImmediate(() => then(Atomics.wait(never, 0, 0, Math.min(ms, 0.2))))
  parentPort.on('message', () => {}).postMessage(await distance.host(database))
}

/** Returns the calls per second, and their p50 and p99 in milliseconds. */
async function measure(boss, call, loops) {
  const [queue, times] = [crypto.randomUUID(), []]
  const backlog = call === work ? loops * 250 : Infinity
  await boss.createQueue(queue)
  for (let sent = 0; call === work && sent < backlog; sent += 250) await boss.insert(queue, batch(250))
  const perSecond = await rate(loops, async () => {
    if (times.length + loops > backlog) return 0
    const begun = performance.now()
    await call(boss, queue)
    return times.push(performance.now() - begun) && 1
  })
  return [perSecond, median(times), times.sort((a, b) => a - b)[Math.floor(times.length * 0.99)]]
}

async function printRow(name, bosses, call, loops) {
  const cells = (await rounds(bosses.map((boss) => () => measure(boss, call, loops)))).map((all) => {
    const [perSecond, p50, p99] = [0, 1, 2].map((at) => median(all.map((round) => round[at])))
    return `${Math.round(perSecond).toLocaleString('en-US')} (${p50.toFixed(1)} / ${p99.toFixed(0)})`
  })
  console.log(`| ${name} | ${cells.join(' | ')} |`)
}

async function compare(database, roundTripMs) {
  const thread = new Worker(import.meta.filename, { workerData: { roundTripMs, database } })
  const [connectionString] = await once(thread, 'message')
  const instances = []
  const start = async (PgBoss, schema) => {
    process.env.MILLPOND_SOCKET_DIR = temporaryDirectory()
    const boss = new PgBoss({ connectionString, schema, openTelemetry: { enabled: false } })
    instances.push(await boss.on('error', console.error).start())
    return boss
  }
  try {
    const bosses = [await start(Reference, 'reference'), await start(Ours), await start(Ours)]
    console.log(`\nAn empty query takes ${(await measure(bosses[0], select, 1))[1].toFixed(1)} ms.\n`)
    console.log(`| ${roundTripMs} ms: jobs/s (p50 / p99 in ms) | pg-boss | Owner | Forwarder |\n| --- | ---: | ---: | ---: |`)
    await printRow('`send`, alone', bosses, send, 1)
    await printRow('`send`, 20 in flight', bosses, send, 20)
    await printRow('`fetch` and `complete`, alone', bosses, work, 1)
    await printRow('`fetch` and `complete`, 20 in flight', bosses, work, 20)
    for (let host = 0; host < IDLE_HOSTS; host++) await start(Ours)
    await printRow(`\`send\`, alone, with ${IDLE_HOSTS} more hosts`, bosses, send, 1)
  } finally {
    for (const boss of instances.toReversed()) await boss.stop()
    await thread.terminate()
  }
}

if (isMainThread) {
  const postgres = await startPostgres({ fsync: 'on' })
  try {
    for (const roundTripMs of [1, 5]) await compare(await postgres.createDatabase(), roundTripMs)
  } finally {
    await postgres.stop()
  }
} else await proxy(workerData)
