/** The journal of a run that only replays, for the check of waiting jobs. It starts nothing and stores nothing. */

import { now } from '../../base/clock.js'
import type { ActiveJob } from '../../wire/types.js'
import { SuspendedError } from './errors.js'
import type { ChildStore, Journal, StoredStep, Write } from './types.js'

export interface ReplaySource {
  job: ActiveJob
  steps: StoredStep[]
  readOutcomes: ChildStore['read']
  hidesValues: boolean
  timeoutMs: number
}

export class ReadOnlyJournal implements Journal {
  readonly scope = ''
  readonly isWritable = false
  readonly replayEnd = new SuspendedError('the check of waiting jobs has replayed the stored steps')
  readonly job: ActiveJob
  readonly children: ChildStore
  readonly hidesValues: boolean
  readonly timeoutMs: number
  readonly deadline: number
  /** Why the run has ended, once it has. A job that can go on ends with `replayEnd`. */
  #ending: { reason: unknown } | undefined
  readonly #steps: StoredStep[]
  readonly #aborter = new AbortController()

  constructor({ job, steps, readOutcomes, hidesValues, timeoutMs }: ReplaySource) {
    this.job = job
    this.children = { send: () => Promise.reject(this.replayEnd), read: readOutcomes }
    this.hidesValues = hidesValues
    this.timeoutMs = timeoutMs
    this.deadline = now() + timeoutMs
    this.#steps = steps
  }

  get remainingMs(): number {
    return this.deadline - now()
  }

  get signal(): AbortSignal {
    return this.#aborter.signal
  }

  throwIfEnded(): void {
    if (this.remainingMs <= 0) this.decide(new Error(`the replay has taken over ${this.timeoutMs} ms`))
    if (this.#ending) throw this.#ending.reason
  }

  /** Returns a stored step as it is, except that a wait gives back a signal that its schema refuses. */
  store({ kind, number, refuse_signal }: Write): Promise<StoredStep | undefined> {
    if (kind === 'input') return Promise.resolve(undefined)
    const step = this.#steps.find((each) => each.number === number)
    if (!step) return Promise.reject(this.replayEnd)
    return Promise.resolve(refuse_signal === undefined ? step : { ...step, state: 'pending' })
  }

  /** Ends the run instead of calling the step's function. */
  trace(): Promise<never> {
    this.decide(this.replayEnd)
    return Promise.reject(this.replayEnd)
  }

  decide(reason: unknown): void {
    this.#ending ??= { reason }
  }

  abort(reason: Error): void {
    this.#aborter.abort(reason)
  }

  undecide(): void {}
  abortAtEnd(): void {}
  discardChunks(): void {}
  warn(): void {}
  flag(): void {}
  async wake(): Promise<void> {}
}
