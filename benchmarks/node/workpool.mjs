// Compares the drain rate of empty actions with that of plain jobs, and with that of a pool that has a large backlog.

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { action, Queue, Workpool } from '../../sdk/typescript/dist/workpool/index.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const TASKS = Number(process.env.TASKS ?? 50_000)
const PENDING = Number(process.env.PENDING ?? 1_000_000)
const PARALLELISM = 100
const FILL_BATCH = 10_000
const DAY_MS = 86_400_000

for (const [name, value] of Object.entries({ TASKS, PENDING })) {
  if (!(Number.isInteger(value) && value > 0))
    throw new Error(`${name} is ${value}, expected a positive integer`)
}

/** Returns a handler, and a promise that resolves at its last call. */
function countdown(count) {
  let finish
  const finished = new Promise((resolve) => (finish = resolve))
  return { finished, handler: () => void (--count === 0 && finish()) }
}

/** Returns jobs per second, from the start of the consumer until it has settled the last job and stopped. */
async function rate(drain) {
  const start = performance.now()
  await drain()
  return TASKS / ((performance.now() - start) / 1000)
}

async function drainJobs({ url }) {
  const millpond = await Millpond.connect({ url })
  const queue = millpond.jobQueue('jobs')
  await queue.ensure()
  await queue.sendAll(Array(TASKS).fill({ data: {} }))
  const { finished, handler } = countdown(TASKS)
  return rate(async () => {
    await queue.work(handler, { concurrency: PARALLELISM })
    await finished
    await millpond.close()
  })
}

const pool = new Queue('pool', { maxParallelism: PARALLELISM })

async function enqueue(workpool, count, options) {
  for (let left = count; left > 0; left -= FILL_BATCH) {
    await pool.enqueueActionBatch(workpool.ctx, 'empty', Array(Math.min(left, FILL_BATCH)).fill({}), options)
  }
}

async function drainActions({ url }) {
  const { finished, handler } = countdown(TASKS)
  const workpool = await Workpool.connect({ url, functions: { empty: action(handler) } })
  await enqueue(workpool, TASKS)
  return rate(async () => {
    workpool.start()
    await finished
    await workpool.stop()
  })
}

// Each case has its own server, so that the backlog cannot slow down the cases that it is compared with.
const servers = await Promise.all([startServer(), startServer(), startServer()])
try {
  const filler = await Workpool.connect({ url: servers[2].url })
  await enqueue(filler, PENDING, { runAfter: DAY_MS })
  await filler.stop()

  const cases = [drainJobs, drainActions, drainActions].map((drain, index) => () => drain(servers[index]))
  for (const warmUp of cases) await warmUp()
  const [plain, actions, backlog] = await rounds(cases)
  const ratio = (values, baseline) => spread(values.map((value, round) => value / baseline[round]))
  console.log('| Case | Jobs per second | Ratio to the row above |\n| --- | ---: | ---: |')
  console.log(`| Plain jobs | ${spread(plain)} | |`)
  console.log(`| Empty actions | ${spread(actions)} | ${ratio(actions, plain)} |`)
  const pending = PENDING.toLocaleString('en-US')
  console.log(`| Empty actions, ${pending} tasks pending | ${spread(backlog)} | ${ratio(backlog, actions)} |`)
} finally {
  await Promise.all(servers.map((server) => server.stop()))
}
