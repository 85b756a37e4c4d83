/** Steps without a server, for `Task.run`. Time passes whenever the handler waits. */

import { now } from '../../base/clock.js'
import { invalidField, MillpondError } from '../../base/errors.js'
import type { StepSource } from '../chunks.js'
import type { StepName } from '../surrogates.js'
import { resultJson, WORKFLOW_HINT } from './checks.js'
import type { ChildOutcome, Children, ChildStore, Journal, StepKey, StoredJournal, StoredStep, Write } from './types.js'

const CALL_MS = 60_000

/** Runs the children of a call in place. */
export type RunChildren = (name: string, children: Children) => Promise<ChildOutcome[] | 'timed_out'>

/** What the end of a step means for the chunks that it has emitted. */
export interface StepStream {
  endStep(step: StepName): void
  discard(step: StepSource): void
}

export class LocalJournal implements Journal {
  readonly scope: string
  readonly job: Journal['job']
  readonly timeoutMs = Infinity
  readonly remainingMs = Infinity
  readonly isWritable = true
  readonly children: ChildStore = {
    send: (key, children) => this.#call(key, children),
    read: ({ number }, filter) => [
      structuredClone(this.#outcomes.get(number)?.filter(({ state }) => !filter || state !== 'completed') ?? [])
    ]
  }
  readonly #stream: StepStream
  readonly #runChildren: RunChildren
  readonly #outcomes = new Map<number, ChildOutcome[]>()
  readonly #signals: Map<string, unknown>
  readonly #steps: StoredStep[] = []
  /** The job's simulated time, minus the monotonic time. */
  #offsetMs = Date.now() - now()

  /** The first wait for each name in `signals` gets that data. */
  constructor(
    scope: string,
    job: Journal['job'],
    signals: Record<string, unknown>,
    runChildren: RunChildren,
    stream: StepStream
  ) {
    if (typeof signals !== 'object' || signals === null)
      throw invalidField('signals', signals, 'an object of data by name')
    this.scope = scope
    this.#runChildren = runChildren
    this.#stream = stream
    this.job = job
    this.#signals = new Map(Object.entries(signals))
  }

  /** Returns a copy of the steps, for a replay. */
  load(): StoredJournal {
    return { steps: structuredClone(this.#steps) }
  }

  store(write: Write): Promise<StoredStep> {
    this.#stream.endStep(write)
    const step = this.#steps[write.number ?? -1] ?? this.#create(write)
    if (write.number !== undefined && write.order) {
      step.order = write.order
      step.replay = write.replay ?? step.replay
    }
    if (write.refuse_signal !== undefined) {
      step.state = 'pending'
      step.signalTime = undefined
    }
    if (step.state === 'pending' && Number(step.deadline) <= now() + this.#offsetMs) timeOut(step)
    if (write.cancel && step.signalTime) this.#signals.set(step.name, step.result)
    // The children of a call have already run, and must not run again if it is awaited later.
    if (write.cancel && !step.call) Object.assign(step, { state: 'cancelled', superseded: true })
    return Promise.resolve(structuredClone(step))
  }

  skipTime(numbers: number[]): void {
    const endOf = (step: StoredStep) => Number(step.deadline ?? Number.MAX_VALUE)
    const [first] = numbers.flatMap((number) => this.#steps[number] ?? []).sort((a, b) => endOf(a) - endOf(b))
    if (!first?.deadline) {
      const remedy = 'pass signals in the second argument of run'
      throw new MillpondError(
        'invalid_state',
        `the wait for signal ${JSON.stringify(first?.name)} would never end: ${remedy}`
      )
    }
    this.#offsetMs = first.deadline.getTime() - now()
    timeOut(first)
  }

  discardChunks(step: StepSource): void {
    this.#stream.discard(step)
  }

  trace<T>(_: StepKey, run: () => Promise<T>): Promise<T> {
    return run()
  }

  warn(message: string): void {
    process.emitWarning(`task ${this.job.queue}: ${message}`)
  }

  flag(message: string): void {
    this.warn(`${message}${WORKFLOW_HINT}`)
  }

  throwIfEnded(): void {}
  decide(): void {}
  undecide(): void {}
  abort(): void {}
  abortAtEnd(): void {}
  async wake(): Promise<void> {}

  async #call({ kind, name, occurrence }: StepKey, children: Children): Promise<StoredStep> {
    const step = this.#create({ kind, name, occurrence, order: 0, replay: { digests: children.digests } })
    const outcomes = await this.#runChildren(name, children)
    // The call ends later, so that a signal from the test wins a race against it, however quick the children are.
    step.endTime = new Date(now() + this.#offsetMs + CALL_MS)
    const total = children.jobs.length
    if (outcomes === 'timed_out') {
      step.state = outcomes
      step.call = { total, started: total, completed: 0, failed: 0 }
    } else {
      const completed = outcomes.filter(({ state }) => state === 'completed').length
      step.state = completed === total ? 'completed' : 'failed'
      step.call = { total, started: total, completed, failed: total - completed }
      this.#outcomes.set(step.number, outcomes)
    }
    return { ...step }
  }

  #create(write: Write): StoredStep {
    const { kind, name, durationMs, error } = write
    const startTime = new Date(now() + this.#offsetMs)
    const step = {
      ...structuredClone(write),
      number: this.#steps.length,
      state: error ? 'failed' : 'completed',
      superseded: write.retry,
      startTime
    } as StoredStep
    let json = write.resultJson
    if (kind === 'wait' && this.#signals.has(name)) {
      json = resultJson(this.#signals.get(name))
      this.#signals.delete(name)
      step.signalTime = startTime
    } else if (kind !== 'run') {
      step.state = 'pending'
    }
    if (kind !== 'run') {
      const cancelled = this.#steps.findLast(
        (each) => each.kind === kind && each.name === name && each.occurrence === step.occurrence
      )
      if (durationMs !== undefined) step.deadline = cancelled?.deadline ?? new Date(startTime.getTime() + durationMs)
    }
    if (json !== undefined) step.result = JSON.parse(json)
    this.#steps.push(step)
    return step
  }
}

function timeOut(step: StoredStep): void {
  step.endTime = step.deadline
  step.state = step.kind === 'wait' ? 'timed_out' : 'completed'
}
