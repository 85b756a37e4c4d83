/** Matches the calls of a handler with the steps that its earlier runs have stored. */

import type { Call } from './call.js'
import type { KeyGeneration, StepKey, StoredJournal, StoredStep } from './types.js'

/** Stands in for the order of outcomes from version 0.4, which stored none. They are replayed in call order. */
const UNORDERED = 0

/** The stored steps of one kind and name by occurrence, and the occurrences that this run's calls have taken. */
interface Series {
  steps: Map<number, StoredStep>
  claimed: Set<number>
  firstUnclaimed: number
}

export class History {
  readonly lastOrder: number
  readonly #series = new Map<string, Series>()
  readonly #byNumber = new Map<number, StoredStep>()
  readonly #calls = new Map<StoredStep, Call>()
  /** The steps that the handler should ask for, the earliest last. */
  readonly #expected: StoredStep[]
  readonly #lastUnorderedStart: number
  readonly #callCount: number
  readonly #keyGenerations: KeyGeneration[]

  constructor({ steps, keyGenerations = [] }: StoredJournal, expectsEveryStep: boolean) {
    this.#keyGenerations = keyGenerations
    for (const step of steps) {
      this.#seriesOf(step).steps.set(step.occurrence, step)
      this.#byNumber.set(step.number, step)
    }
    this.lastOrder = Math.max(0, ...steps.map(({ order }) => order ?? 0))
    this.#expected = steps.filter((step) => (expectsEveryStep ? this.#isRequired(step) : this.#isReplayed(step)))
    this.#expected.sort((a, b) => this.dueOrder(b) - this.dueOrder(a) || b.number - a.number)
    this.#callCount = steps.filter(({ kind }) => kind !== 'signal').length
    const unordered = steps.filter((step) => step.order === undefined && step.kind !== 'signal' && !step.error)
    this.#lastUnorderedStart = Math.max(
      ...unordered.map(({ startTime, endTime, kind }) => Number(kind === 'run' ? endTime : startTime))
    )
  }

  /** Whether an earlier run has made a call that this one has yet to make. */
  get hasUncalled(): boolean {
    return this.#calls.size < this.#callCount
  }

  /** Returns the first step after the order `last` that the handler has yet to ask for. */
  missingAfter(last: number): StoredStep | undefined {
    while (this.#calls.has(this.#expected.at(-1) as StoredStep)) this.#expected.pop()
    return this.#expected.findLast((step) => this.dueOrder(step) > last && !this.#calls.has(step))
  }

  /** Returns the order by which the handler must have asked for a step. One without its own precedes all new outcomes. */
  dueOrder({ order, superseded }: StoredStep): number {
    return order && !superseded ? order : this.lastOrder + 0.5
  }

  /** Returns whether a stored reaction to this call's failure has not been called again. */
  lacksReactionTo({ stored }: Call): boolean {
    return [...this.#byNumber.values()].some(
      (step) => step.replay?.after === stored?.number && !this.#calls.has(step) && !this.#retriedCause(step)
    )
  }

  find(key: StepKey): StoredStep | undefined {
    return this.#seriesOf(key).steps.get(key.occurrence)
  }

  /** Returns the generation of a step's key, which it shares with the occurrences since `first`. */
  keyGenerationOf({ name, occurrence }: StepKey, first: number): number {
    const shared = this.#keyGenerations.filter(
      (each) => each.name === name && each.occurrence >= first && each.occurrence <= occurrence
    )
    return Math.max(0, ...shared.map(({ generation }) => generation))
  }

  /** Stops expecting outcomes, as after a deploy that has removed a step. */
  skipMissing(): void {
    this.#expected.length = 0
  }

  /** Returns the order in which the handler has received a step's outcome, if it has. */
  orderOf(step: StoredStep | undefined): number | undefined {
    if (!step || step.superseded || step.state === 'pending' || step.order === 0) return undefined
    if (step.order !== undefined) return step.order
    return step.kind === 'run' || Number(step.endTime) <= this.#lastUnorderedStart ? UNORDERED : undefined
  }

  /**
   * Gives a call its occurrence and its stored step, or returns false if it has to wait. A step that ran in reaction to a
   * failure, as in `finally`, is reserved while the failed step runs again: a parallel branch must not take it.
   */
  claim(call: Call): boolean {
    const series = this.#seriesOf(call)
    const { steps, claimed } = series
    let occurrence = series.firstUnclaimed
    const retried = this.#reservedFor(steps.get(occurrence))
    if (retried) {
      while (claimed.has(occurrence) || this.#reservedFor(steps.get(occurrence))) occurrence += 1
      // Unless another branch stored such a step too, the call may be the reserved one, as in a `catch` around `all`.
      const other = steps.get(occurrence)
      if (!other?.order || other.superseded || other.order > currentOrder(retried)) return false
    }
    claimed.add(occurrence)
    while (claimed.delete(series.firstUnclaimed)) series.firstUnclaimed += 1
    call.assignOccurrence(occurrence, steps.get(occurrence))
    if (call.stored) this.#calls.set(call.stored, call)
    return true
  }

  /** A step that reacted to a failure is not replayed once that is retried, since the retry can take another path. */
  #isReplayed(step: StoredStep): boolean {
    return Boolean(step.order) && !step.superseded && !this.#retriedCause(step)
  }

  /** Nothing depends on the loser of a race, and a wait that is repeated has a later step in its place. */
  #isRequired(step: StoredStep): boolean {
    return step.kind !== 'signal' && !step.optional && step.state !== 'cancelled' && this.find(step) === step
  }

  #reservedFor(step: StoredStep | undefined): StoredStep | undefined {
    // Only a step that every run replays is reserved, so that every run numbers its calls in the same way.
    const failed = step?.order && !step.superseded ? this.#retriedCause(step) : undefined
    const call = failed && this.#calls.get(failed)
    return call && call.state !== 'delivered' && !call.hasLostRace ? failed : undefined
  }

  /** Returns the failed step to which this one was a reaction, if that has run again since or is about to. */
  #retriedCause({ replay, order = 0 }: StoredStep): StoredStep | undefined {
    const failed = this.#byNumber.get(replay?.after ?? -1)
    return failed && currentOrder(failed) > order ? failed : undefined
  }

  #seriesOf({ kind, name }: StepKey): Series {
    const key = `${kind} ${name}`
    const series = this.#series.get(key) ?? { steps: new Map(), claimed: new Set(), firstUnclaimed: 1 }
    this.#series.set(key, series)
    return series
  }
}

/** Returns a step's order. A superseded step runs again, so its next outcome follows all that are stored. */
function currentOrder(step: StoredStep): number {
  return step.superseded ? Infinity : (step.order ?? 0)
}
