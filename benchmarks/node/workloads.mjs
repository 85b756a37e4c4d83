// Workloads on pg-boss's API. Each takes an instance and a queue, and returns jobs per second.

import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'

const SECONDS = Number(process.env.SECONDS_EACH ?? 3)
export const data = { text: 'x'.repeat(100) }
export const batch = (size) => Array.from({ length: size }, () => ({ data }))

/** Returns the jobs per second of `loops` loops. `step` returns how many jobs it handled, and 0 ends its loop. */
export async function rate(loops, step) {
  const start = performance.now()
  let jobs = 0
  const loop = async () => {
    for (let count = 1; count > 0 && performance.now() - start < SECONDS * 1000; jobs += count) count = await step()
  }
  await Promise.all(Array.from({ length: loops }, loop))
  return (jobs * 1000) / (performance.now() - start)
}

export const sends = (loops) => (boss, queue) => rate(loops, () => boss.send(queue, data).then(() => 1))

export const works = (loops, batchSize, backlog) => async (boss, queue) => {
  for (let sent = 0; sent < backlog; sent += 1000) await boss.insert(queue, batch(1000))
  return rate(loops, async () => {
    const jobs = await boss.fetch(queue, { batchSize })
    if (jobs.length > 0) await boss.complete(queue, jobs)
    return jobs.length
  })
}

/** Runs senders and as many loops that fetch and complete, and counts the completed jobs. */
export const sendsAndFetches = (loops) => async (boss, queue) => {
  let isSending = true
  const work = async () => {
    for (; isSending; await sleep(1)) {
      const jobs = await boss.fetch(queue)
      if (jobs.length > 0) return boss.complete(queue, jobs).then(() => 1)
    }
    return 0
  }
  const sending = sends(loops)(boss, queue).finally(() => (isSending = false))
  return (await Promise.all([rate(loops, work), sending]))[0]
}

/** Runs senders and as many workers, and counts the handler calls. pg-boss's workers need `notify` to keep up. */
export const sendsAndWorks = (loops) => async (boss, queue) => {
  let handled = 0
  await boss.updateQueue(queue, { notify: true })
  await boss.work(queue, { localConcurrency: loops }, async () => void handled++)
  const start = performance.now()
  await sends(loops)(boss, queue)
  const perSecond = (handled * 1000) / (performance.now() - start)
  await boss.offWork(queue)
  return perSecond
}
