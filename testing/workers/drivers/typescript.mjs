// The driver for TypeScript's `tasks` or `queues`, as its argument says. README.md describes the protocol.

import { connect } from 'node:net'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'

import { now, useClock } from '../../../sdk/typescript/dist/base/clock.js'
import { Millpond } from '../../../sdk/typescript/dist/index.js'

const { SERVER_URL, CONTROL_PORT, CONCURRENCY, STOP_SECONDS, CLEANUP_SECONDS } = process.env
const concurrency = Number(CONCURRENCY)
const timeoutMs = STOP_SECONDS * 1000
const onError = ({ code, message }) => console.error(`${code}: ${message}`)

/** Stretches the second that a stop waits past its timeout to CLEANUP_SECONDS. The worker has no such option. */
function slowTimers() {
  const factor = Math.max(CLEANUP_SECONDS, 1)
  useClock({ now, clearTimeout, setTimeout: (callback, delayMs) => globalThis.setTimeout(callback, delayMs * factor) })
}

async function handle(id, { signal, log, step, parentOutputs, batch }) {
  const socket = connect(Number(CONTROL_PORT), '127.0.0.1').setNoDelay()
  const send = (line) => void socket.write(`${line}\n`)
  send(id)
  signal.addEventListener('abort', () => {
    console.error(`aborted: ${signal.reason.code}`)
    send('aborted')
    if (signal.reason.code === 'worker_stopped') slowTimers()
  })
  for await (const line of createInterface(socket)) {
    const [command, text] = JSON.parse(line)
    if (command === 'return') return text
    if (command === 'throw') throw new Error(text)
    if (command === 'log') log(text)
    if (command === 'step') await step(text, () => send('step'))
    while (command === 'steps') await step('poll', () => setTimeout(250), { retries: 1 })
    if (command === 'parents') await parentOutputs()
    if (command === 'add') await batch.add([{ queue: 'q', delayMs: 3_600_000 }])
  }
}

// Without this option, the client waits only 3 s for its first response.
const app = new Millpond({ url: SERVER_URL, requestTimeoutMs: 120_000 })
if (process.argv[2] === 'tasks') {
  app.task('q', { concurrency, logFailures: false }, (_, job) => handle(job.id, job))
  await app.work({ shutdownTimeoutMs: timeoutMs, onError })
} else {
  process.once('SIGTERM', () => app.close({ timeoutMs }).then(() => process.exit(0)))
  await app.jobQueue('q').work((job, context) => handle(job.id, context), { concurrency, onError })
}
