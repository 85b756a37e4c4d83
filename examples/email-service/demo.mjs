// Sends emails through three worker processes. Fails if a job fails, or if more than five start in any second.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { TestServer } from 'millpond/testing'

import { startMailApi } from './mail-api.mjs'
import { openEmails } from './service.mjs'

const count = Number(process.argv[2] ?? 60)
if (!Number.isInteger(count) || count < 1) {
  console.error('usage: node demo.mjs [NUMBER_OF_EMAILS]')
  process.exit(2)
}

const server = await TestServer.start()
const api = await startMailApi()
const emails = await openEmails(server.client)

const workers = Array.from({ length: 3 }, () =>
  fork(new URL('worker.mjs', import.meta.url), {
    env: { MILLPOND_URL: server.url, MAIL_API_URL: api.url },
    stdio: ['pipe', 'pipe', 'inherit', 'ipc']
  }).on('exit', (code, signal) => {
    if (code !== 0) throw new Error(`a worker ended with ${signal ?? code}`)
  })
)
const outputs = workers.map((worker) => text(worker.stdout))
await Promise.all(workers.map((worker) => once(worker, 'message')))

const sent = await emails.sendAll(
  Array.from({ length: count }, (_, index) => ({ data: { to: `user${index}@example.com`, subject: 'Welcome' } }))
)
const results = await Promise.allSettled(sent.map(({ id }) => emails.result(id)))
const failed = results.filter(({ status }) => status === 'rejected').length

for (const worker of workers) worker.stdin.end()
// A job keeps only its last start time, so reading the jobs now would miss the attempts that were snoozed.
const starts = (await Promise.all(outputs)).join('').trim().split('\n').map(Date.parse)
const peak = Math.max(...starts.map((from) => starts.filter((time) => time >= from && time < from + 1000).length))
api.close()
await server.stop()

console.log(`${workers.length} workers sent ${count - failed} emails, and ${failed} failed`)
console.log(`most starts in one second: ${peak}`)
console.log(`requests refused with Retry-After: ${api.refused()}`)
if (failed > 0 || peak > 5) process.exitCode = 1
