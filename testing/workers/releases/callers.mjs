// The TypeScript worker of ../calls.mjs. Its argument lists the queues to work, with commas.

import { Millpond } from '../../../sdk/typescript/dist/index.js'

const app = new Millpond({ url: process.env.SERVER_URL, requestTimeoutMs: 120_000 })

const fibonacci = app.task('fibonacci', { concurrency: 1, heartbeatMs: 2000, rerunLost: true }, async (n, job) => {
  if (n < 2) return n
  const [first, second] = await job.callAll('terms', [fibonacci.prepare(n - 1), fibonacci.prepare(n - 2)])
  return first + second
})

const release = app.task('release', (seat, job) => {
  console.error(`releasing ${seat}`)
  return { seat, ...job.failure }
})

const book = app.task('book', { heartbeatMs: 2000, retryLimit: 0, onFailure: release }, (seat) => {
  console.error(`booking ${seat}`)
  return new Promise(() => {})
})

const tasks = { fibonacci, release, book }
await app.work({ tasks: process.argv[2].split(',').map((queue) => tasks[queue]) })
