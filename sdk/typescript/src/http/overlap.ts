/**
 * Decides whether a steady stream of requests keeps two in flight, each half as large. The client then works on one
 * while the server works on the other. That doubles the commits, so it loses where a slow disk takes most of the time.
 */

import { endOfTick, now } from '../base/clock.js'

/** The fewest jobs that justify a request of their own. */
export const OVERLAP_JOBS_MIN = 16
const RESPONSES_PER_DECISION = 16

export class Overlap {
  readonly #busyShareMin: number
  #pays = false
  #responses = 0
  #since = 0
  #busyMs = 0

  /** `busyShareMin` is the share of the time that the client must spend on responses. */
  constructor(busyShareMin: number) {
    this.#busyShareMin = busyShareMin
  }

  get pays(): boolean {
    return this.#pays
  }

  /**
   * Call this before callers or handlers see a response. The rest of the tick counts as their work, and so does the
   * time until `afterStarts` resolves, for handlers that start in later ticks.
   */
  noteResponse(jobs: number, afterStarts?: () => Promise<unknown>): void {
    if (jobs < OVERLAP_JOBS_MIN && !this.#pays) return
    const time = now()
    if (this.#responses++ % RESPONSES_PER_DECISION === 0) {
      this.#pays = this.#busyMs > (time - this.#since) * this.#busyShareMin
      this.#since = time
      this.#busyMs = 0
    }
    const ended = afterStarts ? endOfTick().then(afterStarts) : endOfTick()
    void ended.then(() => (this.#busyMs += now() - time))
  }
}
