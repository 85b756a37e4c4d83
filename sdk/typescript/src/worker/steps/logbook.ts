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
  /** How often the attempt has logged each line, less the times that this run has. */
  counts: Map<string, number>
  /** How many lines the log has dropped, less those of this run that it lacks. */
  droppedCount: number
  /** The lines that have arrived since a failure or timeout whose receipt is not saved. */
  reactions: Set<string>
}

/** Reads the job's log, if an earlier run can have received an outcome without saving it. */
export async function readEarlierLog(lease: Lease<ActiveJob>, steps: StoredStep[]): Promise<EarlierLog | undefined> {
  const gapOrder = firstGap(steps)
  const failedAt = Math.min(...steps.filter(isUnreceivedFailure).map(({ endTime }) => Number(endTime)))
  if (gapOrder === Infinity && failedAt === Infinity) return undefined
  const job = await lease.requests.read(now() + TRY_TIMEOUT_MS).catch(() => undefined)
  if (!job) return undefined
  const lines = (job.logs ?? []).filter(({ attempt }) => attempt === lease.job.retryCount + 1)
  const counts = new Map<string, number>()
  for (const { text } of lines) counts.set(text, (counts.get(text) ?? 0) + 1)
  const reactions = new Set(lines.filter(({ time }) => Date.parse(time) >= failedAt).map(({ text }) => text))
  return { gapOrder, counts, droppedCount: job.logs_dropped_count ?? 0, reactions }
}

/** Returns the first missing order after the last outcome on which a step depends. */
function firstGap(steps: StoredStep[]): number {
  const orders = new Set(steps.map(({ order = 0 }) => order))
  let order = Math.max(0, ...steps.map(({ order = 0, startedAfter = order - 1 }) => startedAfter)) + 1
  while (orders.has(order)) order += 1
  return order > Math.max(0, ...orders) ? Infinity : order
}

function isUnreceivedFailure({ state, order, superseded }: StoredStep): boolean {
  return (state === 'failed' || state === 'timed_out') && !order && !superseded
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
    const { isRetracing, hasRunStep, receivedOrder } = this.#steps
    const earlier = this.#earlier
    if (!earlier || hasRunStep || typeof line !== 'string') return isRetracing
    const text = truncated(line)
    const count = earlier.counts.get(text) ?? 0
    if (count > 0) earlier.counts.set(text, count - 1)
    if (!isRetracing) return count > 0 && earlier.reactions.has(text)
    if (count > 0) return true
    earlier.droppedCount -= 1
    return earlier.droppedCount >= 0 || receivedOrder < earlier.gapOrder
  }
}
