// The SDK's three kinds of job worker behind one interface, so that one test covers them all.

import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'
import { action, mutation, Queue, Workpool } from 'millpond/workpool'

async function pool(kind, options, handler, report) {
  const workpool = await Workpool.connect({ ...options, functions: { run: kind(handler) }, log: report })
  const queue = new Queue('q')
  await queue.resume(workpool.ctx)
  const enqueue = kind === action ? 'enqueueAction' : 'enqueueMutation'
  return {
    start: () => workpool.start(),
    send: () => queue[enqueue](workpool.ctx, 'run'),
    stop: (graceMs) => workpool.stop({ graceMs })
  }
}

/**
 * Each connects, creates the queue `q` without retries, and returns `{ start(), send(), stop(timeoutMs) }`. `report`
 * receives every error and warning.
 */
export const WORKERS = {
  async 'a native worker'(options, handler, report) {
    const millpond = await Millpond.connect(options)
    await millpond.ensureEnvironment()
    const queue = millpond.jobQueue('q')
    await queue.ensure({ retryLimit: 0 })
    return {
      start: () => queue.work(handler, { concurrency: 2, onError: (error) => report(error.message) }),
      send: async () => (await queue.send({})).id,
      stop: (timeoutMs) => millpond.close({ timeoutMs })
    }
  },
  async 'a pg-boss worker'(options, handler, report) {
    const boss = new PgBoss(options)
    for (const event of ['error', 'warning']) boss.on(event, ({ message }) => report(message))
    await boss.start()
    await boss.createQueue('q', { retryLimit: 0 })
    return {
      start: () => boss.work('q', { localConcurrency: 2 }, handler),
      send: () => boss.send('q'),
      stop: (timeout) => boss.stop({ timeout })
    }
  },
  "a pool's action": (...args) => pool(action, ...args),
  "a pool's mutation": (...args) => pool(mutation, ...args)
}
