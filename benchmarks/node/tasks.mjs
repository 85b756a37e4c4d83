// Compares a task that has a zod schema and default options with `JobQueue` on the same server, and prints a Markdown
// table. Each ratio is that of two adjacent runs, whose order alternates between rounds.

import { createRequire } from 'node:module'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const { z } = createRequire(new URL('../../sdk/typescript/', import.meta.url))('zod')

const MESSAGES = Number(process.env.MESSAGES ?? 30_000)
/** The jobs of one run, by the number in flight. */
const SIZES = new Map([
  [1, Math.ceil(MESSAGES / 15)],
  [64, MESSAGES]
])
const data = { text: 'x'.repeat(256 - '{"text":""}'.length) }
const schema = z.object({ text: z.string() })

async function jobQueue(app, name, concurrency, handler) {
  const queue = app.jobQueue(name)
  await queue.ensure()
  return {
    send: () => queue.send(data),
    fill: (length) => queue.sendAll(Array.from({ length }, () => ({ data }))),
    work: () => queue.work(handler, { concurrency })
  }
}

function task(app, name, concurrency, handler) {
  const declared = app.task(name, { schema, concurrency }, handler)
  return {
    send: () => declared.enqueue(data),
    fill: (length) => app.enqueueAll(Array.from({ length }, () => declared.prepare(data))),
    work: () => app.work()
  }
}

let queues = 0

/** Sends jobs one by one from `concurrency` callers, and returns the milliseconds that this took. */
async function send(app, create, concurrency, count) {
  const subject = await create(app, `bench-${++queues}`, concurrency)
  // The first send of a task creates its queue.
  await subject.send()
  let left = count
  const start = performance.now()
  const caller = async () => {
    while (left-- > 0) await subject.send()
  }
  await Promise.all(Array.from({ length: concurrency }, caller))
  return performance.now() - start
}

/** Returns the milliseconds from a worker's first job of a backlog until it has stored the last completion. */
async function work(app, create, concurrency, count) {
  let left = count
  let start, finish
  const handled = new Promise((resolve) => (finish = resolve))
  const subject = await create(app, `bench-${++queues}`, concurrency, () => {
    start ??= performance.now()
    if (--left === 0) finish()
  })
  await subject.fill(count)
  const worker = await subject.work()
  await handled
  await worker.stop()
  return performance.now() - start
}

console.log('| Jobs per second | In flight | `JobQueue` | Task | Ratio |\n| --- | --- | --- | --- | --- |')
for (const [name, measure] of Object.entries({ Sent: send, Worked: work })) {
  for (const [concurrency, size] of SIZES) {
    const server = await startServer()
    const rate = async (create, count = size) => {
      const app = await Millpond.connect({ url: server.url })
      const elapsedMs = await measure(app, create, concurrency, count)
      await app.close()
      return (count * 1000) / elapsedMs
    }
    const pair = async (round) => {
      const rates = {}
      for (const create of round % 2 ? [task, jobQueue] : [jobQueue, task]) rates[create.name] = await rate(create)
      return { ...rates, ratio: rates.task / rates.jobQueue }
    }
    // Warms up the JIT compiler and the server.
    for (const create of [jobQueue, task]) await rate(create, Math.ceil(size / 4))
    const [pairs] = await rounds([pair])
    const columns = ['jobQueue', 'task', 'ratio'].map((key) => spread(pairs.map((each) => each[key])))
    console.log(`| ${name} | ${concurrency} | ${columns.join(' | ')} |`)
    await server.stop()
  }
}
