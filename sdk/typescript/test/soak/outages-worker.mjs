// A worker process of outages.mjs. It prints a line for each handler that starts, and stops gracefully on SIGTERM.

import { writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'
import { action, Workpool } from 'millpond/workpool'

const CONCURRENCY = 32
/** Longer than any outage, so that no handler is interrupted. */
const STOP_MS = 300_000

const [kind, settings] = process.argv.slice(2)
const options = JSON.parse(settings)
const print = (event, detail) => writeSync(1, `${JSON.stringify([event, detail])}\n`)
const report = (message) => print('report', message)

async function handle({ number, durationMs }) {
  print('start', number)
  await sleep(durationMs)
}

/** Each starts working and returns a function that stops. */
const KINDS = {
  async native() {
    const millpond = await Millpond.connect(options)
    const onError = (error) => report(error.message)
    await millpond.jobQueue('native').work((job) => handle(job.data), { concurrency: CONCURRENCY, onError })
    return () => millpond.close({ timeoutMs: STOP_MS })
  },
  async adapter() {
    const boss = new PgBoss(options)
    for (const event of ['error', 'warning']) boss.on(event, ({ message }) => report(message))
    await boss.start()
    await boss.work('adapter', { localConcurrency: CONCURRENCY }, ([job]) => handle(job.data))
    return () => boss.stop({ timeout: STOP_MS })
  },
  async pool() {
    const functions = { handle: action((_, args) => handle(args)) }
    const workpool = await Workpool.connect({ ...options, functions, log: report })
    workpool.start()
    return () => workpool.stop({ graceMs: STOP_MS })
  }
}

const stop = await KINDS[kind]()
process.once('SIGTERM', stop)
print('ready')
