/** The log lines and progress of a resumed job. It leaves out what earlier runs have reported. */

import { now } from '../../base/clock.js'
import { TRY_TIMEOUT_MS } from '../../http/retry.js'
import type { ActiveJob } from '../../wire/types.js'
import type { Lease } from '../lease.js'
import { truncated } from '../reporter.js'
import type { HandlerSteps } from './handler-steps.js'
import type { StoredStep } from './types.js'

const HELD_LINES_MAX = 1000

/**
 * An outcome that an earlier run has received but not saved, such as the failure of a call. The replay goes on without it,
 * so a race can have another winner, and only the job's log shows which of the lines from there on are new.
 */
export interface Gap {
  order: number
  /** How often the attempt has logged each line, less the times that this run has skipped it. */
  logged: Map<string, number>
}

/** Returns the first gap after the last outcome on which a step depends, if the job's whole log can be read. */
export async function readGap(lease: Lease<ActiveJob>, steps: StoredStep[]): Promise<Gap | undefined> {
  const orders = new Set(steps.map(({ order = 0 }) => order))
  let order = Math.max(0, ...steps.map(({ order = 0, startedAfter = order - 1 }) => startedAfter)) + 1
  while (orders.has(order)) order += 1
  if (order > Math.max(0, ...orders)) return undefined
  const job = await lease.requests.read(now() + TRY_TIMEOUT_MS).catch(() => undefined)
  if (!job || job.logs_dropped_count) return undefined
  const logged = new Map<string, number>()
  for (const { attempt, text } of job.logs ?? [])
    if (attempt === lease.job.retryCount + 1) logged.set(text, (logged.get(text) ?? 0) + 1)
  return { order, logged }
}

export class Logbook {
  readonly #steps: HandlerSteps
  readonly #lease: Pick<Lease, 'reporter'>
  readonly #gap: Gap | undefined
  /** The lines that were left out since the handler received the outcome with the order `#heldAfter`. */
  #held: string[] = []
  #heldAfter = 0

  constructor(steps: HandlerSteps, lease: Pick<Lease, 'reporter'>, gap: Gap | undefined) {
    this.#steps = steps
    this.#lease = lease
    this.#gap = gap
  }

  progress(value: unknown): void {
    if (!this.#steps.isRetracing) this.#lease.reporter?.progress(value)
  }

  log(line: string): void {
    if (!this.#steps.isRetracing || this.#isNewAfterGap(line)) return this.#lease.reporter?.log(line)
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

  /** Matches a line with one in the job's log, and returns whether it follows the gap and has none. */
  #isNewAfterGap(line: string): boolean {
    if (!this.#gap || typeof line !== 'string') return false
    const { order, logged } = this.#gap
    const text = truncated(line)
    const count = logged.get(text) ?? 0
    logged.set(text, count - 1)
    return count <= 0 && this.#steps.receivedOrder > order
  }
}
