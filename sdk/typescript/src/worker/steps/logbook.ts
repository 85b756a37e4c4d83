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
 * The lines of the job's attempt. Only they show what is new after an outcome that an earlier run has received but not
 * saved, such as the failure of a call: this run gets it last, as if it were new, so a race can have another winner.
 */
export interface EarlierLog {
  /** The first order that is missing among the stored ones, or `Infinity`. */
  gapOrder: number
  /** By text: how often the attempt has logged it, less the times that this run has, and when it last arrived. */
  lines: Map<string, { count: number; time: number }>
  /** How many lines the log has dropped, less those of this run that it lacks. */
  droppedCount: number
}

/** Reads the job's log, if an earlier run can have received an outcome without saving it. */
export async function readEarlierLog(lease: Lease<ActiveJob>, steps: StoredStep[]): Promise<EarlierLog | undefined> {
  const gapOrder = firstGap(steps)
  if (gapOrder === Infinity && !mayHaveUnsavedFailure(steps)) return undefined
  const job = await lease.requests.read(now() + TRY_TIMEOUT_MS).catch(() => undefined)
  if (!job) return undefined
  const lines: EarlierLog['lines'] = new Map()
  for (const { attempt, text, time } of job.logs ?? [])
    if (attempt === lease.job.retryCount + 1)
      lines.set(text, { count: (lines.get(text)?.count ?? 0) + 1, time: Date.parse(time) })
  return { gapOrder, lines, droppedCount: job.logs_dropped_count ?? 0 }
}

/** Returns the first missing order after the last outcome on which a step depends. */
function firstGap(steps: StoredStep[]): number {
  const orders = new Set(steps.map(({ order = 0 }) => order))
  let order = Math.max(0, ...steps.map(({ order = 0, startedAfter = order - 1 }) => startedAfter)) + 1
  while (orders.has(order)) order += 1
  return order > Math.max(0, ...orders) ? Infinity : order
}

/** A run that has received a failure or a timeout, and was then suspended, has also left the call that it waited for. */
function mayHaveUnsavedFailure(steps: StoredStep[]): boolean {
  const open = steps.filter(({ order, kind, state }) => !order && kind !== 'signal' && state !== 'cancelled')
  return open.length > 1 && open.some(({ state, superseded }) => !superseded && ['failed', 'timed_out'].includes(state))
}

export class Logbook {
  readonly #steps: HandlerSteps
  readonly #lease: Pick<Lease, 'reporter'>
  readonly #earlier: EarlierLog | undefined
  /** The lines that were left out since the handler received the outcome with the order `#heldAfter`. */
  #held: string[] = []
  #heldAfter = 0

  constructor(steps: HandlerSteps, lease: Pick<Lease, 'reporter'>, earlier: EarlierLog | undefined) {
    this.#steps = steps
    this.#lease = lease
    this.#earlier = earlier
  }

  progress(value: unknown): void {
    if (!this.#steps.isRetracing) this.#lease.reporter?.progress(value)
  }

  log(line: string): void {
    if (!this.#isRepeat(line)) return this.#lease.reporter?.log(line)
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

  #isRepeat(line: string): boolean {
    const { isRetracing, receivedOrder, receivedEndTime } = this.#steps
    const earlier = this.#earlier
    if (!earlier || this.#steps.isInStep || typeof line !== 'string') return isRetracing
    const logged = earlier.lines.get(truncated(line))
    // A line that arrived before a new outcome has ended was no reaction to that.
    if (logged?.count && (isRetracing || logged.time >= Number(receivedEndTime))) {
      logged.count -= 1
      return true
    }
    if (!isRetracing) return false
    earlier.droppedCount -= 1
    return earlier.droppedCount >= 0 || receivedOrder < earlier.gapOrder
  }
}
