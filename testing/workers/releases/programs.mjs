// The TypeScript worker of ../programs.mjs, whose workflow follows the program that is its input.

import { Millpond, TerminalError } from '../../../sdk/typescript/dist/index.js'

const app = new Millpond({ url: process.env.SERVER_URL, requestTimeoutMs: 120_000 })
const tries = new Map()

const child = app.task('ts-child', { logFailures: false }, (fails) => {
  if (fails) throw new TerminalError('child')
})

async function perform(job, { type, name, ...statement }) {
  if (type === 'step') {
    const run = ({ idempotencyKey }) => {
      tries.set(idempotencyKey, (tries.get(idempotencyKey) ?? 0) + 1)
      if (tries.get(idempotencyKey) <= statement.failures) throw new Error(name)
      return { name }
    }
    await job.step(name, run, { retries: statement.retries })
  } else if (type === 'sleep') {
    await job.sleepFor(name, 1)
  } else if (type === 'wait') {
    await job.receiveSignal(name, { timeoutMs: 1 })
  } else if (type === 'call') {
    await job.callAll(
      name,
      statement.children.map((fails) => child.prepare(fails))
    )
  } else {
    try {
      for (const each of statement.body) await perform(job, each)
    } catch (error) {
      for (const each of statement.caught) await perform(job, each)
      if (statement.rethrows) throw error
    }
  }
}

const options = { retryLimit: 1, retryDelayMs: 0, retryBackoff: false, logFailures: false }
app.workflow('ts-program', options, async (program, job) => {
  for (const statement of program) await perform(job, statement)
})

await app.work()
