/**
 * The leases that have ended before their handlers. The watch lists each as stopping until its handler has ended too
 * and sent its last reports, so that the server starts nothing in the place of a cancelled job that still runs.
 */

import { now, until } from '../base/clock.js'
import type { RunningLease } from './session.js'

/** How long a handler that has given up its slot is still listed as stopping. The server holds its place no longer. */
const STOPPING_MS = 30_000

/** @internal */
export class OutlivedLeases {
  readonly #leases = new Set<RunningLease>()
  /** Their handlers that are still running, each with its removal from the list. */
  readonly #running = new Map<Promise<void>, Promise<void>>()
  readonly #onChange: () => void

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  get size(): number {
    return this.#leases.size
  }

  /** Oldest first. */
  get jobIds(): string[] {
    return Array.from(this.#leases, ({ job }) => job.id)
  }

  /** Resolves once the handlers that are still running are no longer listed. It is undefined if there is none. */
  get ending(): Promise<unknown> | undefined {
    return this.#running.size > 0 ? Promise.all(this.#running.values()) : undefined
  }

  /** Lists a lease until its handler has ended. */
  keep(lease: RunningLease, running: Promise<void> | undefined, handled: Promise<unknown>): void {
    if (this.#leases.has(lease)) return
    this.#leases.add(lease)
    this.#onChange()
    const removed = this.#removeAtEnd(lease, running, handled)
    if (!running) return
    this.#running.set(running, removed)
    const forget = () => this.#running.delete(running)
    void running.then(forget)
    void removed.then(forget)
  }

  async #removeAtEnd(lease: RunningLease, running: Promise<void> | undefined, handled: Promise<unknown>) {
    if (running) {
      await handled
      await until(now() + STOPPING_MS, running, { unref: true })
    }
    // The server would refuse the report once the job has started again.
    await lease.flushReports()
    this.#leases.delete(lease)
    this.#onChange()
  }

  async flushReports(): Promise<void> {
    await Promise.all(Array.from(this.#leases, async (lease) => lease.flushReports()))
  }

  giveUp(): void {
    for (const lease of this.#leases) lease.giveUp()
  }
}
