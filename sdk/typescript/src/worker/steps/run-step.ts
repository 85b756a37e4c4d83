/** `job.step`: replays a stored outcome, or runs the function and stores its outcome. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'

import { now } from '../../base/clock.js'
import { messageOf, MillpondError, TerminalError } from '../../base/errors.js'
import type { StepContext, StepOptions } from '../../wire/step-types.js'
import { RetryAfterError, SnoozeError } from '../delays.js'
import type { Call } from './call.js'
import { checked, needsNewerServer, refusal, resultJson } from './checks.js'
import { guardLosses, lossesOf } from './losses.js'
import { ErrorClasses, errorSnapshot, shownError } from './replayed-error.js'
import type { Outcome, StepRunner } from './runner.js'
import { hasOutlivedGroup } from './suspension.js'
import type { StoredStep, Write } from './types.js'

/** The advice for a step that may not follow its own failure. */
const OLDER_SERVER = 'upgrade the server, give each item its own name, or retry inside the step'
const NEW_KEY = 'give each item its own name, or retry inside the step or with the option retries'
const OTHER_STEPS = `a retry cannot run it again, since other steps have started; ${NEW_KEY}`

/** One call of a step's function. */
export interface StepTry {
  readonly name: string
  readonly occurrence: number
  readonly keyOccurrence: number
  /** From 1. */
  readonly try: number
}

interface Scope extends StepTry {
  /** Unset once the function has ended. */
  runner: StepRunner | undefined
  /** The step that has called this handler through `task.run`. */
  outer: Scope | undefined
}

/** The step whose function is the caller. Only the async context tells that from a parallel branch. */
const enclosing = new AsyncLocalStorage<Scope>()

/** Returns the running step of this job whose function is the caller. */
export function enclosingStep(job: object): StepTry | undefined {
  let scope = enclosing.getStore()
  while (scope && scope.runner?.journal.job !== job) scope = scope.outer
  return scope
}

export function isInStep(): boolean {
  return enclosing.getStore()?.runner !== undefined
}

/** A failed step, for the next one of its name. `position` is that of the calls that react to it. */
interface Predecessor {
  call: Call
  keyOccurrence: number
  hasReadKey: boolean
  position: number
}

interface Step {
  call: Call
  run: (step: StepContext) => unknown
  options: StepOptions
  /** The occurrence in its idempotency key. */
  keyOccurrence: number
  /** Whether this or an earlier try has read that key, so that a service may have acted on it. */
  hasReadKey: boolean
  predecessor: Predecessor | undefined
  /** The failed call of its name that has read its key, if no sleep, wait or `job.call` has followed that. */
  repeats: Call | undefined
}

export class RunSteps {
  readonly #runner: StepRunner
  readonly #classes: ErrorClasses
  readonly #predecessors = new Map<string, Predecessor>()
  /** The same for the failures that have read their key, which that of a parallel branch must not hide. */
  readonly #keyedPredecessors = new Map<string, Predecessor>()

  constructor(runner: StepRunner) {
    this.#runner = runner
    this.#classes = new ErrorClasses(runner.journal, runner.settings.errors)
  }

  /** Throws if the caller is the function of one of these steps. */
  refuseNested(): void {
    const outer = enclosing.getStore()
    if (outer?.runner === this.#runner)
      throw new Error(`it was called inside step ${JSON.stringify(outer.name)}; call it from the handler`)
  }

  async work(call: Call, run: Step['run'], options: StepOptions): Promise<void> {
    const runner = this.#runner
    if (options.retries !== undefined) runner.expectPending()
    call.skipsBreaker = options.circuitBreaker === false
    call.onLost = () => runner.sequence.schedule()
    const predecessor = this.#predecessors.get(call.name)
    this.#predecessors.delete(call.name)
    const keyed = this.#keyedPredecessors.get(call.name)
    this.#keyedPredecessors.delete(call.name)
    // A loop that waits and calls a failed step again is taken for a retry.
    const isRetry =
      predecessor !== undefined && runner.waitedFrom >= predecessor.position && !isPaced(call, predecessor)
    const step = {
      call,
      run,
      options,
      predecessor,
      repeats: keyed && runner.waitedFrom < keyed.position && !followsCall(call, keyed) ? keyed.call : undefined,
      keyOccurrence: isRetry ? predecessor.keyOccurrence : call.occurrence,
      hasReadKey: call.stored?.replay?.readKey === true || (isRetry && predecessor.hasReadKey)
    }
    const order = runner.history.orderOf(call.stored)
    if (order !== undefined) {
      // An older server has stored no failure, and the next new step of this name must still be refused.
      if (predecessor && order === 0) this.#predecessors.set(call.name, predecessor)
      if (keyed && order === 0) this.#keyedPredecessors.set(call.name, keyed)
      runner.sequence.replay(call, order)
      return this.#deliver(step, this.#outcomeOf(call, call.stored as StoredStep))
    }
    // The rest of the replay can show that it has lost a race.
    if (runner.isReplaying) await runner.postpone(call)
    await this.#tryUntilEnded(step)
  }

  async #tryUntilEnded(step: Step): Promise<void> {
    const { call, options, predecessor } = step
    const runner = this.#runner
    do {
      const isRetry = Boolean(options.retries && call.stored)
      if (call.stored?.state === 'pending') await runner.park(call)
      if (call.hasLost) await runner.untilAwaited(call)
      if (runner.dropIfLate(call, isRetry)) return
      this.#refuseNewKey(step)
      if (runner.mustStop) return runner.decline(call)
      const saving = runner.unsaved.save()
      if (saving) await saving
      if (runner.dropIfLate(call, isRetry)) return
      // Without a stored failure, a retry needs the failed call's occurrence and a loop's next item needs its own.
      if (predecessor && !predecessor.call.stored) runner.halt(repeatedAfterError(predecessor.call, OLDER_SERVER), true)
      runner.throwIfHalted()
      if (isRetry) void this.#warnIfCompensated(call)
    } while ((await this.#try(step)) === 'retrying')
  }

  /**
   * Throws if a step follows its own failure at once. A retry with a new key could repeat the effect, and a service would
   * skip another item with the old one. The job's retry runs the failed call again, which is right for both.
   */
  #refuseNewKey({ call, options, repeats: failed }: Step): void {
    if (!failed || call.stored || options.retries !== undefined) return
    if (!failed.stored || failed.stored.superseded) throw this.#runner.halt(repeatedAfterError(failed, NEW_KEY), true)
    // Running the failed call again could add its effect to that of a fallback.
    const { message, cause } = repeatedAfterError(failed, OTHER_STEPS)
    throw this.#runner.halt(new TerminalError(message, { cause }))
  }

  async #warnIfCompensated(call: Call): Promise<void> {
    const { failed, journal } = this.#runner
    if (!failed.some((each) => each.hasReaction && !call.stemsFrom(each)) || !(await hasOutlivedGroup(call))) return
    const remedy = 'before you compensate, await all branches with Promise.allSettled'
    journal.warn(`${call.label} is retried although its Promise.all has rejected; ${remedy}`)
  }

  async #try(step: Step): Promise<'ended' | 'retrying'> {
    const { call } = step
    const { journal, sequence } = this.#runner
    const after = call.after?.stored?.number
    const startedAt = now()
    let result: unknown
    try {
      result = await this.#runner.invoke(call, () => this.#invoke(step))
    } catch (error) {
      return this.#fail(step, error, now() - startedAt)
    }
    const durationMs = now() - startedAt
    const json = checked(call.name, () => resultJson(result))
    const lost = lossesOf(result)
    const replay = after === undefined && !lost ? undefined : { after, lost }
    const order = await sequence.arrive(call)
    const stored = (await journal.store(call.write({ durationMs, resultJson: json, order, replay }))) as StoredStep
    call.stored = { replay, ...stored }
    this.#deliver(step, this.#outcomeOf(call, call.stored))
    return 'ended'
  }

  async #invoke(step: Step): Promise<unknown> {
    const { call, run, keyOccurrence, predecessor } = step
    const { journal } = this.#runner
    const context = {
      get idempotencyKey() {
        step.hasReadKey = true
        if (predecessor) journal.warn(ambiguousKey(call, keyOccurrence))
        return createHash('sha256').update(`${journal.scope}/${keyOccurrence}/${call.name}`).digest('hex').slice(0, 32)
      }
    }
    const scope: Scope = {
      runner: this.#runner,
      outer: enclosing.getStore(),
      name: call.name,
      occurrence: call.occurrence,
      keyOccurrence,
      try: (call.stored?.tries ?? 0) + 1
    }
    try {
      return await enclosing.run(scope, run, context)
    } catch (error) {
      if (step.options.discardFailedChunks)
        journal.discardChunks({ name: scope.name, occurrence: scope.occurrence, try: scope.try })
      throw error
    } finally {
      scope.runner = undefined
      scope.outer = undefined
    }
  }

  async #fail(step: Step, error: unknown, durationMs: number): Promise<'ended' | 'retrying'> {
    const { call, options } = step
    const { journal, sequence, settings } = this.#runner
    // An abort is no outcome.
    this.#runner.throwIfHalted()
    this.#classes.learn(error)
    const tries = (call.stored?.tries ?? 0) + 1
    const replay = {
      after: call.after?.stored?.number,
      thrown: errorSnapshot(error),
      retryCount: journal.job.retryCount,
      readKey: step.hasReadKey || undefined
    }
    const outage = call.skipsBreaker ? false : settings.isOutage?.(error)
    const write = call.write({ durationMs, error: shownError(error), outage, tries, replay })
    if (options.retries === undefined) {
      this.#deliver(step, { error }, { ...write, order: await sequence.arrive(call) })
    } else if (error instanceof SnoozeError) {
      this.#runner.decline(call, error)
    } else if (options.retries === 0 || error instanceof TerminalError || settings.mayRetry?.(error) === false) {
      return this.#failFinally(step, error, write)
    } else {
      const retryDelayMs = error instanceof RetryAfterError ? error.delayMs : options.retryDelayMs
      if (tries - (call.stored?.triesRefunded ?? 0) > options.retries)
        return this.#failFinally(step, error, { ...write, exhausted: true, retryDelayMs })
      await this.#storeTry(call, { ...write, replay: undefined, retry: true, retryDelayMs })
      return 'retrying'
    }
    return 'ended'
  }

  async #failFinally(step: Step, error: unknown, write: Write): Promise<'ended' | 'retrying'> {
    const { call } = step
    const { sequence } = this.#runner
    await this.#storeTry(call, { ...write, final: true, order: await sequence.arrive(call) })
    if (write.exhausted && !call.stored?.final) {
      // The server has refunded the try, so later outcomes must not wait for this one.
      sequence.remove(call)
      return 'retrying'
    }
    this.#deliver(step, { error })
    return 'ended'
  }

  async #storeTry(call: Call, write: Write): Promise<void> {
    call.stored = await this.#runner.journal.store(write)
    if (!call.stored) throw needsNewerServer(call.name, 'retries')
  }

  #deliver({ call, options, keyOccurrence, hasReadKey }: Step, outcome: Outcome, write?: Write): void {
    this.#runner.deliver(call, outcome, write, () => {
      if ('value' in outcome || options.retries !== undefined) return
      const predecessor = { call, keyOccurrence, hasReadKey, position: this.#runner.sequence.position }
      this.#predecessors.set(call.name, predecessor)
      if (hasReadKey) this.#keyedPredecessors.set(call.name, predecessor)
    })
  }

  #outcomeOf(call: Call, { state, result, error, replay }: StoredStep): Outcome {
    if (state === 'failed') {
      const restored = this.#classes.restore(call.label, replay?.thrown, error)
      return { error: restored.error, replayed: { hasClass: restored.hasClass, retryCount: replay?.retryCount } }
    }
    guardLosses(result, replay?.lost, (problem) => this.#runner.halt(refusal(call.name, problem)))
    return { value: result }
  }
}

/**
 * Returns whether a wait since the step's failure was also the first wait after a success of it, and so is no backoff.
 * One that follows another failure does not count, since the retry loops of several steps can share its name.
 */
function isPaced(call: Call, { position }: Predecessor): boolean {
  const paces = new Set<string>()
  let followsSuccess = false
  for (const earlier of call.path()) {
    if (earlier.isSleepOrWait && !earlier.unwinds) {
      if (earlier.position >= position && paces.has(earlier.label)) return true
      if (followsSuccess) paces.add(earlier.label)
    }
    if (earlier.isSleepOrWait || earlier.failure) followsSuccess = false
    else if (earlier.label === call.label) followsSuccess = true
  }
  return false
}

/** Returns whether a `job.call` lies between a step and its failure. Programs for 0.5 rely on a new key then. */
function followsCall(step: Call, { position }: Predecessor): boolean {
  return step.path().some((earlier) => earlier.kind === 'call' && earlier.position >= position)
}

function ambiguousKey({ label, occurrence }: Call, keyOccurrence: number): string {
  const key = keyOccurrence === occurrence ? 'a new idempotency key' : "the failed call's idempotency key"
  return `${label} was called again after it failed, with ${key}; give each item its own name, or use the option retries`
}

function repeatedAfterError({ label, failure }: Call, remedy: string): MillpondError {
  const problem = `${label} was called again after it threw (${messageOf(failure?.error)})`
  return new MillpondError('invalid_state', `${problem}; ${remedy}`, { cause: failure?.error })
}
