// The client process of one system, which runs a measurement for each message of its parent. Systems share no process,
// because one library's garbage and AsyncLocalStorage would slow down the other.

import { randomUUID } from 'node:crypto'

import { cpuTime } from '../measure.mjs'
import { bullmq, millpond } from './clients.mjs'

const WARM_UP_SHARE = 0.2
const FILL_JOBS = 1000

const inParallel = (length, run) => Promise.all(Array.from({ length }, (_, index) => run(index)))

/** Returns a function that gives the rate since this call, and the CPU microseconds per job of each process. */
function startClock(pids) {
  const before = Object.entries(pids).map(([part, pid]) => [part, cpuTime(pid)])
  const [usage, start] = [process.cpuUsage(), performance.now()]
  return (count) => {
    const rate = (count * 1000) / (performance.now() - start)
    const { user, system } = process.cpuUsage(usage)
    const others = before.map(([part, time]) => [part, (cpuTime(pids[part]) - time) / count])
    return { rate, client: (user + system) / count, ...Object.fromEntries(others) }
  }
}

async function send(queues, { width, bulk, keyed }, { warmUp, count, pids }) {
  const run = (left) =>
    inParallel(width, async (caller) => {
      const queue = queues[caller % queues.length]
      while (left > 0) {
        left -= bulk ?? 1
        await (bulk ? queue.sendAll(bulk) : queue.send(keyed && randomUUID()))
      }
    })
  await run(warmUp)
  const readClock = startClock(pids)
  await run(count)
  return readClock(count)
}

/** Drains a backlog. The workers connect during its first jobs, which are the warm-up. */
async function work(queues, { width, progress }, { warmUp, count, pids }) {
  const each = (warmUp + count) / queues.length
  for (const queue of queues) {
    for (let left = each; left > 0; left -= FILL_JOBS) await queue.sendAll(Math.min(left, FILL_JOBS))
  }
  let readClock
  function onStart() {
    if (warmUp-- === 0) readClock = startClock(pids)
  }
  await Promise.all(queues.map((queue) => queue.work({ count: each, concurrency: width / queues.length, progress, onStart })))
  return readClock(count)
}

/** Sends and works at once. Each caller waits for a job to start before its next send, so that no backlog hides a slow side. */
async function sustain([queue], { width }, { seconds, pids }) {
  const waiting = []
  const latencies = []
  const working = queue.work({ count: Infinity, concurrency: width, onStart: () => waiting.shift()() })
  const readClock = startClock(pids)
  const end = performance.now() + seconds * 1000
  const sending = inParallel(width, async () => {
    for (let begun = performance.now(); begun < end; begun = performance.now()) {
      await Promise.all([new Promise((resolve) => waiting.push(resolve)), queue.send()])
      latencies.push(performance.now() - begun)
    }
  })
  await Promise.race([sending, working])
  return { ...readClock(latencies.length), p99: Float64Array.from(latencies).sort()[Math.floor(latencies.length * 0.99)] }
}

process.on('message', async ({ row, target, pids, jobs, seconds }) => {
  const clients = await inParallel(row.clients, () => (target.sdk ? millpond(target) : bullmq(target)))
  const queues = []
  for (const client of clients) queues.push(...(await inParallel(row.queues, (index) => client.open(`bench-${index}`))))
  const unit = row.bulk ?? row.width
  const [warmUp, count] = [jobs * WARM_UP_SHARE, jobs].map((size) => Math.ceil(size / unit) * unit)
  const result = await { send, work, sustain }[row.load](queues, row, { warmUp, count, seconds, pids })
  await Promise.all(clients.map((client) => client.close()))
  process.send(result)
})
process.on('disconnect', () => process.exit())
