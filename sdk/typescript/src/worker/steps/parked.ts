/**
 * The calls whose steps are pending: sleeps, waits and retry delays. Only a poll ends one. A step wait, which is a
 * request that the server holds, says when to poll, and without one they are polled once a second.
 */

import { clearTimeout, now, setTimeout } from '../../base/clock.js'
import { STEPS_PER_REQUEST } from '../../wire/request-limits.js'
import type { Call } from './call.js'
import type { Sequence } from './sequence.js'
import type { Journal, Write } from './types.js'

const POLL_MS = 1000
/** Bounds the polls after a deadline, since the server's clock can be behind. */
const POLL_MIN_MS = 50

export class Parked {
  readonly #journal: Journal
  readonly #sequence: Sequence
  readonly #resumes = new Map<Call, () => void>()
  #next: { timer: NodeJS.Timeout; at: number } | undefined
  /** The calls of the latest step wait, until it has returned and its poll has ended. */
  #covered: Set<Call> | undefined
  /** Keeps a step wait that fails or returns at once from being repeated in a loop. */
  #nextStepWaitAt = 0

  constructor(journal: Journal, sequence: Sequence) {
    this.#journal = journal
    this.#sequence = sequence
  }

  get calls(): Call[] {
    return [...this.#resumes.keys()]
  }

  get size(): number {
    return this.#resumes.size
  }

  get canWaitForSteps(): boolean {
    return this.#journal.canWaitForSteps === true && now() >= this.#nextStepWaitAt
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

  /** Starts a step wait, unless the one in flight covers as many calls as it can. The server then ends that one. */
  waitForSteps(): void {
    if (!this.canWaitForSteps) return
    const calls = this.calls.slice(0, STEPS_PER_REQUEST)
    if (!this.#covers(calls)) void this.#sendStepWait(calls)
  }

  async poll(): Promise<void> {
    this.#unschedule()
    if (!this.#journal.isWritable) return
    const { calls } = this
    const resumes = new Map(this.#resumes)
    const reading = calls.map((call) => this.#journal.store(readOf(call)))
    const steps = await this.#sequence.hold(Promise.allSettled(reading))
    for (const [index, call] of calls.entries()) {
      const read = steps[index]
      const resume = this.#resumes.get(call)
      // Polls can overlap, so the call may have been resumed and parked again since it was read.
      if (resume !== resumes.get(call)) continue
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

  async #sendStepWait(calls: Call[]): Promise<void> {
    const covered = new Set(calls)
    const startedAt = now()
    this.#covered = covered
    const hasEnded = await this.#journal.waitForSteps?.(calls.map(readOf))
    if (hasEnded && this.#covered === covered) await this.poll()
    if (this.#covered !== covered) return
    this.#covered = undefined
    if (calls.every((call) => this.has(call))) this.#nextStepWaitAt = startedAt + POLL_MS
    // The runner decides whether to send another.
    if (this.size > 0) this.#sequence.schedule()
  }

  #covers(calls: Call[]): boolean {
    return calls.every((call) => this.#covered?.has(call))
  }

  #onPollDue(): void {
    const { calls } = this
    this.#unschedule()
    if (!this.canWaitForSteps || !this.#covers(calls)) void this.poll()
    else for (const call of calls) this.#schedule(call)
  }

  #schedule({ stored }: Call): void {
    const leftMs = Number(stored?.deadline ?? Infinity) - Date.now()
    const delayMs = Math.min(Math.max(Math.abs(leftMs), POLL_MIN_MS), POLL_MS)
    const at = now() + delayMs
    if (this.#next && this.#next.at <= at) return
    this.#unschedule()
    this.#next = { timer: setTimeout(() => this.#onPollDue(), delayMs), at }
  }

  #unschedule(): void {
    clearTimeout(this.#next?.timer)
    this.#next = undefined
  }
}

function readOf(call: Call): Write {
  return call.write({ number: call.stored?.number })
}
