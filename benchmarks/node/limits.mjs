// Compares 32 queues under named limits that are never reached with the same queues without one, and prints a Markdown
// table. Each run works a backlog on a new server on SQLite, with a worker of 8 slots for each queue. Linux only.

import assert from 'node:assert/strict'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { cpuTime, rounds, spread } from './measure.mjs'

const QUEUES = 32
const JOBS_EACH = Math.ceil(Number(process.env.MESSAGES ?? 32_000) / QUEUES)
const COST = 100
const data = { text: 'x'.repeat(256 - '{"text":""}'.length) }

/** The options of each limit, and of the job with a given number. */
const LIMITS = {
  'A rate': { options: { max: 1e12, perMs: 3_600_000 }, job: () => ({ cost: COST }) },
  'A concurrency': { options: { concurrency: 1000 }, job: () => ({}) },
  'A concurrency for each of 100 groups': {
    options: { groupConcurrency: 1000 },
    job: (number) => ({ group: { id: `tenant-${number % 100}` } })
  }
}

async function run({ options, job }, isLimited, jobsEach) {
  const server = await startServer()
  const app = await Millpond.connect({ url: server.url })
  const limit = app.limit('shared', options)
  if (isLimited) await limit.ensure()
  const queues = Array.from({ length: QUEUES }, (_, n) => app.jobQueue(`bench-${n}`))
  for (const queue of queues) {
    await queue.create(isLimited ? { limit: limit.name } : {})
    await queue.sendAll(Array.from({ length: jobsEach }, (_, number) => ({ data, ...job(number) })))
  }

  const cpuBefore = cpuTime(server.pid())
  const start = performance.now()
  await Promise.all(queues.map((queue) => drain(queue, jobsEach)))
  const seconds = (performance.now() - start) / 1000
  const cpu = cpuTime(server.pid()) - cpuBefore

  const count = QUEUES * jobsEach
  for (const queue of queues) assert.equal((await queue.get()).status.completedCount, jobsEach)
  if (isLimited) assert.equal((await limit.get()).used, options.max ? count * COST : 0)
  await app.close()
  await server.stop()
  return { rate: count / seconds, cpu: cpu / count }
}

/** Returns once the completions of `count` jobs are stored. */
async function drain(queue, count) {
  let finish
  const finished = new Promise((resolve) => (finish = resolve))
  const worker = await queue.work(() => void (--count === 0 && finish()), { concurrency: 8 })
  await finished
  await worker.stop()
}

// Otherwise the first plain run would pay for the compilation of the client.
await run(LIMITS['A rate'], true, Math.ceil(JOBS_EACH / 4))

console.log('| Limit | Measure | Plain | Under the limit | Ratio |\n| --- | --- | ---: | ---: | ---: |')
for (const [kind, limit] of Object.entries(LIMITS)) {
  const results = await rounds([false, true].map((isLimited) => () => run(limit, isLimited, JOBS_EACH)))
  for (const [field, name] of Object.entries({ rate: 'Jobs worked per second', cpu: 'Server CPU per job, µs' })) {
    const [plain, limited] = results.map((runs) => runs.map((result) => result[field]))
    const ratios = limited.map((value, round) => value / plain[round])
    console.log(`| ${kind} | ${name} | ${[plain, limited, ratios].map(spread).join(' | ')} |`)
  }
}
