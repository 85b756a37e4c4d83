// The TypeScript sender and worker of run.mjs, which describes the output.

import { writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Millpond } from 'millpond'

const SENDERS = 2
const PAUSE_MS = 100

const print = (event, detail) => writeSync(1, `${JSON.stringify([event, detail])}\n`)
const reporter = (source) => (error) => print('error', `${source}: ${error.code}: ${error.message}`)

const app = new Millpond({ environment: process.env.ENVIRONMENT })
const echo = app.task('typescript', { retryLimit: 0 }, async (number, job) => {
  print('started', number)
  await sleep(PAUSE_MS)
  return job.step('echo', () => number)
})
await app.jobQueue('events').create()
await app.jobQueue('events').subscribe('sent')
await app.work({ onError: reporter('worker'), handleSignals: false })

let isSending = true
process.stdin.on('end', () => (isSending = false)).resume()
let count = 0
async function sendAndWait(number) {
  const job = await echo.enqueue(number)
  print('sent', number)
  await app.publish('sent', number).catch(reporter('publish'))
  print('result', await job.result())
}
async function send() {
  while (isSending) await sendAndWait(count++).catch(reporter('sender'))
}
await Promise.all(Array.from({ length: SENDERS }, send))
await app.close()
