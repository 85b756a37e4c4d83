/**
 * `drain()`. A handler can send jobs or free a key, so each batch that ends starts a new round, in which the loops
 * fetch again. A drain ends when each of its loops has found nothing in the current round.
 */

import assert from 'node:assert'
import { now, until } from '../../base/clock.js'
import type { DrainOptions, DrainResult } from '../types/index.js'
import { checkName } from '../validation/jobs.js'

type Loop = { wip: { name: string }; isDrained(round: number): boolean; hurry(): void }

export interface DrainRequest extends DrainOptions {
  /** Default: every queue. */
  name?: string
}

interface Drain extends DrainRequest {
  processed: number
  failed: number
  end: () => void
}

/** Accepts `(options)` or `(name, options)`, where the name may be undefined. */
export function readDrainRequest([first, second]: unknown[]): DrainRequest {
  const name = typeof first === 'string' ? first : undefined
  const { timeoutSeconds } = ((first === name ? second : first) ?? {}) as DrainOptions
  if (name !== undefined) checkName(name)
  assert(
    timeoutSeconds === undefined || (typeof timeoutSeconds === 'number' && timeoutSeconds > 0),
    'timeoutSeconds must be a number > 0'
  )
  return { name, timeoutSeconds }
}

const covers = (drain: Drain, queue: string): boolean => drain.name === undefined || drain.name === queue

/** The drains of one instance that are in progress. */
export class Drains {
  round = 0
  readonly #loops: ReadonlySet<Loop>
  readonly #open = new Set<Drain>()

  constructor(loops: ReadonlySet<Loop>) {
    this.#loops = loops
  }

  async run({ name, timeoutSeconds }: DrainRequest): Promise<DrainResult> {
    let drain!: Drain
    const ended = new Promise<void>((end) => this.#open.add((drain = { name, processed: 0, failed: 0, end })))
    this.#startRound()
    this.check()
    const finished = await (timeoutSeconds ? until(now() + timeoutSeconds * 1000, ended) : ended.then(() => true))
    this.#open.delete(drain)
    return { processed: drain.processed, failed: drain.failed, timedOut: !finished }
  }

  includes(queue: string): boolean {
    return [...this.#open].some((drain) => covers(drain, queue))
  }

  /** Counts the jobs of a batch that is settled. */
  count(queue: string, processed: number, failed: number): void {
    if (this.#open.size === 0) return
    for (const drain of this.#open) {
      if (!covers(drain, queue)) continue
      drain.processed += processed
      drain.failed += failed
    }
    // A busy queue that is not being drained must not keep the others from finishing a round.
    if (this.includes(queue)) this.#startRound()
  }

  /** Ends the drains that have no loop left to wait for. */
  check(): void {
    for (const drain of this.#open) {
      const isDone = (loop: Loop) => !covers(drain, loop.wip.name) || loop.isDrained(this.round)
      if ([...this.#loops].every(isDone)) drain.end()
    }
  }

  #startRound(): void {
    this.round += 1
    for (const loop of this.#loops) if (this.includes(loop.wip.name)) loop.hurry()
  }
}
