/** The final failures of a workflow's steps and calls that wait until no other step is running or retrying. */

import type { Call } from './call.js'

export class HeldFailures {
  readonly #resumes = new Map<Call, () => void>()
  /** The number of outcomes that the handler had received with its last such failure. */
  #lastPosition = 0

  get calls(): Call[] {
    return [...this.#resumes.keys()]
  }

  /**
   * A failure that was held together with one that the handler has received. It must follow before anything new starts,
   * or a manual retry would repeat its step after a compensation.
   */
  get overdue(): Call | undefined {
    return this.calls.find(({ position }) => position < this.#lastPosition)
  }

  has(call: Call): boolean {
    return this.#resumes.has(call)
  }

  add(call: Call, resume: () => void): void {
    this.#resumes.set(call, resume)
  }

  delete(call: Call): void {
    this.#resumes.delete(call)
  }

  release(call: Call): void {
    this.#resumes.get(call)?.()
    this.#resumes.delete(call)
  }

  noteReceived(position: number): void {
    this.#lastPosition = position
  }
}
