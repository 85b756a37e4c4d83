/** The log lines and progress of a resumed job. It leaves out what earlier runs have reported. */

import type { Lease } from '../lease.js'
import type { HandlerSteps } from './handler-steps.js'

const HELD_LINES_MAX = 1000

export class Logbook {
  readonly #steps: HandlerSteps
  readonly #lease: Pick<Lease, 'reporter'>
  /** The lines that were left out since the handler received the outcome with the order `#heldAfter`. */
  #held: string[] = []
  #heldAfter = 0

  constructor(steps: HandlerSteps, lease: Pick<Lease, 'reporter'>) {
    this.#steps = steps
    this.#lease = lease
  }

  progress(value: unknown): void {
    if (!this.#steps.isRetracing) this.#lease.reporter?.progress(value)
  }

  log(line: string): void {
    if (!this.#steps.isRetracing) return this.#lease.reporter?.log(line)
    if (this.#heldAfter !== this.#steps.receivedOrder) this.#held = []
    this.#heldAfter = this.#steps.receivedOrder
    this.#held.push(line)
    if (this.#held.length > HELD_LINES_MAX) this.#held.shift()
  }

  /** Logs the held lines if the handler has ended during its replay: it took another path, so they are new. */
  end(): void {
    const { isRetracing, isSuspended, receivedOrder } = this.#steps
    if (!isRetracing || isSuspended || this.#heldAfter !== receivedOrder) return
    for (const line of this.#held) this.#lease.reporter?.log(line)
  }
}
