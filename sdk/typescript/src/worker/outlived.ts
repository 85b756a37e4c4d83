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

  /** Lists a lease, and resolves once it has been removed. */
  async keep(lease: RunningLease, running: Promise<void> | undefined, handled: Promise<unknown>): Promise<void> {
    if (this.#leases.has(lease)) return
    this.#leases.add(lease)
    this.#onChange()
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
