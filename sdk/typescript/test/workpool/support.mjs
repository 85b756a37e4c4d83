import { fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { Millpond } from 'millpond'
import { Workpool } from 'millpond/workpool'

import { query } from '../support/postgres.mjs'
import { uniqueEnvironment } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

export const HOUR_MS = 3_600_000

/**
 * Gives a test its own environment on `store`, which is `{ server, databaseUrl }`, and a work pool with these
 * functions that is not started yet. `connect` opens another one, and `lines` collects the logs of all.
 */
export async function setUp(t, store, functions = {}, options = {}) {
  const address = { url: store.server.url, environment: uniqueEnvironment() }
  const settings = { ...address, databaseUrl: store.databaseUrl }
  const lines = []
  const cleanups = []
  t.after(() => Promise.all(cleanups.map((cleanup) => cleanup())))

  async function connect(functions, overrides) {
    const workpool = await Workpool.connect({
      ...settings,
      ...options,
      ...overrides,
      functions,
      log: (line) => lines.push(line)
    })
    cleanups.push(() => workpool.stop({ graceMs: 0 }))
    return workpool
  }

  /** Starts child.mjs. Its functions wait at each checkpoint until `onCheckpoint` resolves. */
  function spawn(onCheckpoint) {
    const child = fork(join(import.meta.dirname, 'child.mjs'), [JSON.stringify(settings)], { execArgv: [] })
    const exited = once(child, 'exit')
    const kill = () => (child.kill('SIGKILL'), exited)
    const started = gate()
    child.on('message', async ({ id, name }) => {
      if (id === undefined) return started.open()
      await onCheckpoint(name)
      child.send(id, () => {})
    })
    cleanups.push(kill)
    return { kill, started: Promise.race([started, exited]) }
  }

  const workpool = await connect(functions)
  const millpond = await Millpond.connect(address)
  cleanups.push(() => millpond.close())
  const { ctx } = workpool

  /** Waits until a task is in `state` and returns its status. */
  function until(queue, id, state) {
    return eventually(`task ${id} is ${state}`, async () => {
      const status = await queue.status(ctx, id)
      return status?.state === state && status
    })
  }

  const counts = async (name) => (await millpond.jobQueue(name).get()).status

  /** Waits until these job queues have no unfinished jobs. */
  async function drained(...names) {
    for (const name of names) {
      await eventually(`${name} is drained`, async () => {
        const { queuedCount, activeCount } = await counts(name)
        return queuedCount + activeCount === 0
      })
    }
  }

  return { workpool, ctx, millpond, lines, connect, spawn, until, counts, drained, environment: address.environment }
}

/** Returns a promise with an `open` method that resolves it. */
export function gate() {
  let open
  return Object.assign(new Promise((resolve) => (open = resolve)), { open })
}

export const forever = () => new Promise(() => {})

export function fail(message) {
  throw new Error(message)
}

/** Returns the notes that start with `prefix`, from the table that the tests on PostgreSQL share. */
export async function notes(store, prefix) {
  const text = 'select note from notes where starts_with(note, $1) order by note'
  return (await query(store.databaseUrl, text, [prefix])).map((row) => row.note)
}
