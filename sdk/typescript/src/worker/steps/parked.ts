/** The calls whose steps are pending: sleeps, waits and retry delays. They are polled while the job runs. */

import { clearTimeout, now, setTimeout } from '../../base/clock.js'
import type { Call } from './call.js'
import type { Sequence } from './sequence.js'
import type { Journal } from './types.js'

const POLL_MS = 1000
/** Bounds the polls after a deadline, since the server's clock can be behind. */
const POLL_MIN_MS = 50

export class Parked {
  readonly #journal: Journal
  readonly #sequence: Sequence
  readonly #resumes = new Map<Call, () => void>()
  #next: { timer: NodeJS.Timeout; at: number } | undefined

  constructor(journal: Journal, sequence: Sequence) {
    this.#journal = journal
    this.#sequence = sequence
  }

  get calls(): Call[] {
    return [...this.#resumes.keys()]
  }

  has(call: Call): boolean {
    return this.#resumes.has(call)
  }

  /** Calls `resume` when the call's step has ended. */
  add(call: Call, resume: () => void): void {
    this.#resumes.set(call, resume)
    this.#schedule(call)
  }

  delete(call: Call): void {
    this.#resumes.delete(call)
  }

  /** Stops polling, and returns the calls. */
  clear(): Call[] {
    const { calls } = this
    this.#resumes.clear()
    this.#unschedule()
    return calls
  }

  async poll(): Promise<void> {
    this.#unschedule()
    if (!this.#journal.isWritable) return
    const { calls } = this
    const reading = calls.map((call) => this.#journal.store(call.write({ number: call.stored?.number })))
    const steps = await this.#sequence.hold(Promise.allSettled(reading))
    for (const [index, call] of calls.entries()) {
      const read = steps[index]
      const resume = this.#resumes.get(call)
      // A failed poll is harmless: the server resumes the suspended job when the wait ends.
      if (!resume || read?.status !== 'fulfilled' || !read.value) continue
      call.noteStored(read.value)
      if (read.value.state === 'pending') {
        this.#schedule(call)
      } else {
        this.delete(call)
        resume()
      }
    }
  }

  #schedule({ stored }: Call): void {
    const leftMs = Number(stored?.deadline ?? Infinity) - Date.now()
    const delayMs = Math.min(Math.max(Math.abs(leftMs), POLL_MIN_MS), POLL_MS)
    const at = now() + delayMs
    if (this.#next && this.#next.at <= at) return
    this.#unschedule()
    this.#next = { timer: setTimeout(() => void this.poll(), delayMs), at }
  }

  #unschedule(): void {
    clearTimeout(this.#next?.timer)
    this.#next = undefined
  }
}
