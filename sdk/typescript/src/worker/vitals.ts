/** Decides whether a worker is stuck. An outage or a long job never counts, because a restart would not help. */

import { now } from '../base/clock.js'

/** @internal */
export const STUCK_MS = 60_000

/** What the vitals read from an attempt. */
interface Call {
  /** The handler's promise while it runs. */
  readonly running: Promise<void> | undefined
}

/** @internal */
export class Vitals {
  readonly #concurrency: number
  /** The calls that have a slot. */
  readonly #calls = new Set<Call>()
  /** The handlers that run on after their timeout or the loss of their lease, and since when. */
  readonly #overdue = new Map<Promise<void>, number>()
  /** When the loop counts as stuck. It is infinite while the loop waits for a job, a slot or the server. */
  #stuckAt = Infinity
  #hasLoopEnded = false

  constructor(concurrency: number) {
    this.#concurrency = concurrency
  }

  noteWaiting(): void {
    this.#stuckAt = Infinity
  }

  /** Notes that the loop has work to do, or has sent a request that can take until `deadline`. */
  noteActive(deadline = 0): void {
    this.#stuckAt = Math.max(now() + STUCK_MS, deadline)
  }

  noteLoopEnded(): void {
    this.#hasLoopEnded = true
  }

  noteStarted(call: Call): void {
    this.#calls.add(call)
  }

  /** Notes that a call has freed its slot, as a timeout does even if the handler runs on. */
  noteFreed(call: Call): void {
    this.#calls.delete(call)
    if (call.running || this.#overdue.size === 0) return
    // Handlers can still finish, so the abandoned ones are not in the way.
    const holding = new Set(Array.from(this.#calls, ({ running }) => running))
    for (const running of this.#overdue.keys()) if (!holding.has(running)) this.#overdue.delete(running)
  }

  noteOverdue(running: Promise<void>): void {
    if (this.#overdue.has(running)) return
    this.#overdue.set(running, now())
    void running.then(() => this.#overdue.delete(running))
  }

  /** Returns why the worker is stuck, if it is. `watchedAt` is when it last tried to reach the server by a watch. */
  problem(watchedAt: number): string | undefined {
    const time = now()
    const seconds = STUCK_MS / 1000
    if (this.#hasLoopEnded) return 'the fetch loop has ended'
    if (time > this.#stuckAt) return `no fetch was attempted for ${seconds} s`
    if (time - watchedAt > STUCK_MS) return `no heartbeat was attempted for ${seconds} s`
    const hungCount = [...this.#overdue.values()].filter((since) => time - since > STUCK_MS).length
    // A handler that has started in the slot of an abandoned one may just be a long job.
    const liveCount = [...this.#calls].filter(({ running }) => running && !this.#overdue.has(running)).length
    if (hungCount < this.#concurrency + liveCount) return undefined
    return `the handlers in all slots have ignored their timeout or cancellation for ${seconds} s`
  }
}
