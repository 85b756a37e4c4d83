// Tasks with steps on a TestServer, which the tests of one file share.

import { after, before } from 'node:test'
import { TestServer } from 'millpond/testing'

import './server.mjs'
import { eventually } from './wait.mjs'

export const HOUR = 3_600_000
export const AT_ONCE = { retryDelayMs: 0, retryBackoff: false }

export let server
let tasks = 0
before(async () => (server = await TestServer.start()))
after(() => server.stop())

export const declare = (handler, options) =>
  server.client.task(`task-${++tasks}`, { logFailures: false, ...options }, handler)
export const enqueue = (handler, options) => declare((_, job) => handler(job), options).enqueue()
export const statesOf = async (handle) => (await handle.steps()).map(({ name, state }) => `${name} ${state}`)
export const logOf = async (handle) => ((await handle.get()).logs ?? []).map(({ text }) => text).join('\n')

/** Works the job as far as it goes, and returns it. */
export async function drained(handle) {
  await server.drain({ queues: [handle.queue] })
  return handle.get()
}

/** Works the job until it ends, and returns it. */
export async function finished(handle) {
  await eventually('the job ends', async () => (await drained(handle)).finishTime)
  return handle.get()
}

/** Returns a step's function that throws the first `count` times. */
export function failing(count, then = () => 'ok', error = () => new Error('busy')) {
  let calls = 0
  return (step) => (++calls <= count ? Promise.reject(error()) : then(step))
}
