/** The log lines and progress of a run that continues an attempt. It leaves out what earlier runs have reported. */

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
    if (this.#held.push(line) > HELD_LINES_MAX) this.#held.shift()
  }

  /** A handler that ends before it has caught up has taken another path since its last outcome, so those lines are new. */
  end(): void {
    const { isRetracing, isSuspended, receivedOrder } = this.#steps
    if (!isRetracing || isSuspended || this.#heldAfter !== receivedOrder) return
    for (const line of this.#held) this.#lease.reporter?.log(line)
  }
}
