// Shared setup of the adapter's tests.

import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { promisify } from 'node:util'
import { PgBoss } from 'millpond/pg-boss'

import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

export const HOUR = 3600

export function uniqueSchema() {
  return `s${randomBytes(6).toString('hex')}`
}

export const environmentOf = (schema) => `orgs/default/projects/default/envs/${schema}`

/** Starts an instance on a new schema and creates `queues`, given as options by name. The test's end stops it. */
export async function startBoss(t, options, queues = { q: {} }) {
  const boss = new PgBoss({ schema: uniqueSchema(), ...options })
  t.after(() => boss.stop({ graceful: false }))
  await boss.start()
  for (const [name, settings] of Object.entries(queues)) await boss.createQueue(name, settings)
  return boss
}

/** Runs one SQLite server for the calling file. Returns `start(t, queues, options)`, with the address in `url`. */
export function useServer() {
  let server
  const start = (t, queues, options) => startBoss(t, { url: server.url, ...options }, queues)
  before(async () => {
    server = await startServer()
    start.url = server.url
  })
  after(() => server.stop())
  return start
}

export async function fetchIds(boss, name, options) {
  return (await boss.fetch(name, { batchSize: 100, ...options })).map((job) => job.id)
}

export async function stateOf(boss, name, id) {
  return (await boss.getJobById(name, id))?.state
}

/** Waits until a job is in `state`, and returns it. */
export function jobIn(boss, name, id, state) {
  return eventually(`job ${id} is ${state}`, async () => {
    const job = await boss.getJobById(name, id)
    return job?.state === state && job
  })
}

/** Returns the fields of `object` that `expected` has, for comparing the two. */
export function like(object, expected) {
  return [Object.fromEntries(Object.keys(expected).map((key) => [key, object[key]])), expected]
}

/** Returns a promise that its `open` method resolves. */
export function gate() {
  let open
  return Object.assign(new Promise((resolve) => (open = resolve)), { open })
}

/** Calls an export of a module in `reference/` with npm's pg-boss as its first argument, and returns the result. */
export async function onReference(module, name, ...args) {
  const script = join(import.meta.dirname, 'reference/run.mjs')
  const options = { maxBuffer: 2 ** 28 }
  const { stdout } = await promisify(execFile)(process.execPath, [script, module, name, JSON.stringify(args)], options)
  return JSON.parse(stdout)
}

/** Runs `millpond import-pg-boss`, and returns its exit code and output. */
export function runImport(...args) {
  const program = join(import.meta.dirname, '../../dist/bin.js')
  return new Promise((resolve) => {
    execFile(process.execPath, [program, 'import-pg-boss', ...args], (error, stdout, stderr) =>
      resolve({ code: error?.code ?? 0, stdout, stderr })
    )
  })
}
