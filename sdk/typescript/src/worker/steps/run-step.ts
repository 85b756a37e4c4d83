/** `job.step`: replays a stored outcome, or runs the function and stores its outcome. */

import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'

import { now } from '../../base/clock.js'
import { TerminalError } from '../../base/errors.js'
import type { StepContext, WorkflowStepOptions } from '../../wire/step-types.js'
import { RetryAfterError, SnoozeError } from '../delays.js'
import type { Call, Outcome } from './call.js'
import { needsNewerServer, shownError } from './checks.js'
import type { IdempotencyKey } from './rules.js'
import type { StepRunner } from './runner.js'
import type { StoredStep, Write } from './types.js'

/** One call of a step's function. */
export interface StepTry {
  readonly name: string
  readonly occurrence: number
  readonly keyOccurrence: number
  /** `#N` if repairs have given the step N new keys, and else empty. */
  readonly keyGeneration: string
  /** From 1. */
  readonly try: number
}

interface Scope extends StepTry {
  /** Unset once the function has ended. */
  runner: StepRunner | undefined
  /** The step of another handler that has called this handler through `task.run`. */
  outer: Scope | undefined
}

/** The step whose function is running. Only the async context tells its code from that of a parallel branch. */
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

interface Step {
  call: Call
  run: (step: StepContext) => unknown
  options: WorkflowStepOptions
  key: IdempotencyKey
  /** Whether this or an earlier try has read that key, so that a service may have acted on it. */
  hasReadKey: boolean
  skipsBreaker: boolean
}

export class RunSteps {
  readonly #runner: StepRunner

  constructor(runner: StepRunner) {
    this.#runner = runner
  }

  /** Throws if the caller is the function of one of these steps. */
  refuseNested(): void {
    const outer = enclosing.getStore()
    if (outer?.runner === this.#runner)
      throw new Error(`it was called inside step ${JSON.stringify(outer.name)}; call it from the handler`)
  }

  async work(call: Call, run: Step['run'], options: WorkflowStepOptions): Promise<void> {
    const runner = this.#runner
    if (options.retries !== undefined) runner.rules.noteFeature?.('retries')
    call.whenLost(() => runner.sequence.schedule())
    const key = runner.rules.keyOf(call, options)
    const hasReadKey = call.stored?.replay?.readKey === true || key.wasRead === true
    const step = { call, run, options, key, hasReadKey, skipsBreaker: options.circuitBreaker === false }
    const order = runner.history.orderOf(call.stored)
    if (order !== undefined) {
      runner.sequence.replay(call, order)
      return this.#deliver(step, runner.rules.restore(call, call.stored as StoredStep, options))
    }
    if (runner.rules.holdsFailures && call.stored?.final) return this.#deliverHeld(step)
    // A new step waits for the end of the replay, which can show that it has lost a race.
    if (runner.isReplaying) await runner.postpone(call)
    await this.#tryUntilEnded(step)
  }

  async #tryUntilEnded(step: Step): Promise<void> {
    const { call, options, key } = step
    const runner = this.#runner
    do {
      const isRetry = call.stored !== undefined && (runner.rules.holdsFailures || Boolean(options.retries))
      if (call.stored?.state === 'pending') await runner.park(call)
      if (call.hasLostRace) await runner.untilAwaited(call)
      if (runner.dropIfLate(call, isRetry)) return
      key.checkBeforeSave?.()
      if (runner.rules.mustStop) return runner.decline(call)
      const saving = runner.unsaved.save()
      if (saving) await saving
      if (runner.dropIfLate(call, isRetry)) return
      key.checkAfterSave?.()
      runner.throwIfHalted()
      if (isRetry) runner.rules.warnIfSuspect?.(call)
    } while ((await this.#try(step)) === 'retrying')
  }

  async #try(step: Step): Promise<'ended' | 'retrying'> {
    const { call, options } = step
    const { journal, rules, sequence } = this.#runner
    const after = call.after?.stored?.number
    const startedAt = now()
    const { completion } = journal
    let result: unknown
    try {
      result = await this.#runner.invoke(call, () => this.#invoke(step))
    } catch (error) {
      return this.#fail(step, error, now() - startedAt)
    }
    const durationMs = now() - startedAt
    const { json, replay: description } = rules.describeResult(call, result, options)
    const replay = after === undefined && !description ? undefined : { after, ...description }
    const order = await sequence.arrive(call)
    const write = call.write({ durationMs, resultJson: json, order, replay })
    const completing = journal.completion === completion ? undefined : journal.storeUnlessCommitted?.(write)
    const stored = (await (completing ?? journal.store(write))) as StoredStep
    call.noteStored({ replay, ...stored })
    this.#deliver(step, rules.restore(call, call.stored as StoredStep, options))
    return 'ended'
  }

  async #invoke(step: Step): Promise<unknown> {
    const { call, run, key } = step
    const { history, journal } = this.#runner
    const generation = history.keyGenerationOf(call, key.occurrence)
    const keyGeneration = generation > 0 ? `#${generation}` : ''
    const context = {
      get idempotencyKey() {
        step.hasReadKey = true
        key.noteRead?.()
        const source = `${journal.scope}${keyGeneration}/${key.occurrence}/${call.name}`
        return createHash('sha256').update(source).digest('hex').slice(0, 32)
      }
    }
    const scope: Scope = {
      runner: this.#runner,
      outer: enclosing.getStore(),
      name: call.name,
      occurrence: call.occurrence,
      keyOccurrence: key.occurrence,
      keyGeneration,
      try: (call.stored?.tries ?? 0) + 1
    }
    try {
      return await enclosing.run(scope, async () => await run(context))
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
    const { journal, rules, sequence, settings } = this.#runner
    // An error after a halt or an abort is not the step's own, and is not stored.
    this.#runner.throwIfHalted()
    const tries = (call.stored?.tries ?? 0) + 1
    const replay = {
      after: call.after?.stored?.number,
      thrown: rules.describeError(error),
      retryCount: journal.job.retryCount,
      readKey: step.hasReadKey || undefined
    }
    const outage = step.skipsBreaker ? false : settings.isOutage?.(error)
    const write = call.write({ durationMs, error: shownError(error), outage, tries, replay })
    if (options.retries === undefined) {
      // The failure is not stored yet. `Unsaved` keeps it until something can depend on it.
      this.#deliver(step, { error }, { ...write, order: await sequence.arrive(call) })
    } else if (error instanceof SnoozeError) {
      this.#runner.decline(call, error)
    } else if (error instanceof TerminalError || settings.mayRetry?.(error) === false) {
      return this.#failFinally(step, error, write)
    } else if (options.retries === 0 && !rules.holdsFailures) {
      // A task's fallback follows at once, even in an outage.
      return this.#failFinally(step, error, write)
    } else {
      const retryDelayMs = this.#retryDelayMs(step, error)
      if (tries - (call.stored?.triesRefunded ?? 0) > options.retries)
        return this.#failFinally(step, error, { ...write, exhausted: true, retryDelayMs })
      // The server takes an undelayed retry with `replay` for a step without retries, which no breaker counts.
      await this.#storeTry(call, { ...write, replay: undefined, retry: true, retryDelayMs })
      return this.#retry(write, error)
    }
    return 'ended'
  }

  #retryDelayMs({ options }: Step, error: unknown): number | undefined {
    if (this.#runner.settings.workflow?.isUnderTest) return 0
    return error instanceof RetryAfterError ? error.delayMs : options.retryDelayMs
  }

  /** A workflow's retries take the place of the job's, so listeners hear of them. */
  #retry({ name, tries = 1, durationMs = 0 }: Write, error: unknown): 'retrying' {
    const { journal, settings } = this.#runner
    if (settings.workflow) journal.announceRetry?.({ name, tries, error, durationMs, isLogged: settings.logFailures })
    return 'retrying'
  }

  async #failFinally(step: Step, error: unknown, write: Write): Promise<'ended' | 'retrying'> {
    const { call } = step
    const { rules, sequence } = this.#runner
    await this.#storeTry(call, { ...write, final: true, order: rules.holdsFailures ? 0 : await sequence.arrive(call) })
    if (write.exhausted && !call.stored?.final) {
      // An open circuit breaker has refunded the try, so later outcomes must not wait for this one.
      sequence.remove(call)
      return this.#retry(write, error)
    }
    if (rules.holdsFailures) {
      call.noteStored({ replay: write.replay, ...(call.stored as StoredStep) })
      await this.#deliverHeld(step)
    } else {
      this.#deliver(step, { error })
    }
    return 'ended'
  }

  /** Delivers a stored failure that no run has received. Its receipt is saved once something can depend on it. */
  async #deliverHeld(step: Step): Promise<void> {
    const { call, options } = step
    const { rules, sequence } = this.#runner
    await this.#runner.hold(call)
    const stored = call.stored as StoredStep
    const receipt = call.write({ number: stored.number, order: sequence.append(call) })
    this.#deliver(step, rules.restore(call, stored, options), receipt)
  }

  async #storeTry(call: Call, write: Write): Promise<void> {
    call.noteStored(await this.#runner.journal.store(write))
    if (!call.stored) throw needsNewerServer(call.name, 'retries')
  }

  #deliver({ call, key, hasReadKey, skipsBreaker }: Step, outcome: Outcome, write?: Write): void {
    if ('value' in outcome) this.#runner.deliver(call, outcome)
    else this.#runner.deliver(call, { ...outcome, skipsBreaker }, write, () => key.noteFailure?.(hasReadKey))
  }
}
