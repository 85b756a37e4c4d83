/**
 * The steps of one call of a handler. Once the job is suspended or a step cannot be stored, the runner halts: no
 * further step starts, and that reason settles the job whatever the handler does.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'

import { now, setImmediate } from '../../base/clock.js'
import { invalidField, messageOf, MillpondError, TerminalError } from '../../base/errors.js'
import { parse, rethrowAsTerminal, type StandardSchema } from '../../wire/schema.js'
import type { JobStep, StepContext, Steps, WaitOptions } from '../../wire/step-types.js'
import { checkName, refusal, resultJson, sleepMs, waitMs } from './checks.js'
import { SignalTimeoutError, SuspendedError } from './errors.js'

/** Further calls of a halted handler never settle. A loop that catches every error would block the process. */
const REFUSED_CALLS_MAX = 10

export type StepKey = Pick<JobStep, 'kind' | 'name' | 'occurrence'>
export type StoredStep = Pick<JobStep, 'number' | 'state' | 'result'>

/** Where the steps of a job are stored, and what ends its attempt. */
export interface Journal {
  /** The job's part of an idempotency key. */
  readonly scope: string
  /** Throws if no step may start. */
  throwIfEnded(): void
  /** Returns what an earlier run has stored. It returns no promise if that is known to be nothing. */
  find(key: StepKey): Promise<StoredStep | undefined> | undefined
  /** Stores a step unless it exists, and returns the stored one. */
  store(key: StepKey, durationMs: number | undefined, json?: string): Promise<StoredStep>
  /** Runs a step in its span. */
  trace<T>(key: StepKey, run: () => Promise<T>): Promise<T>
  /** Decides the attempt: it waits for the steps with these numbers, or else fails with `reason`. */
  decide(reason: unknown, waitFor?: number[]): void
  /** Ends the attempt without waiting for its handler. */
  abandon(reason: unknown): void
  /** Reports a warning about the job. */
  warn(message: string): void
}

/** The step whose function is the caller. Only the async context tells that from a parallel branch. */
const enclosing = new AsyncLocalStorage<{ runner: StepRunner | undefined; name: string }>()

export class StepRunner {
  readonly #journal: Journal
  /** The last occurrence of each kind and name. */
  readonly #counts = new Map<string, number>()
  /** Rejects each pending sleep and wait, by its number. */
  readonly #pending = new Map<number, (reason: unknown) => void>()
  readonly #stepErrors = new Set<unknown>()
  /** What the steps of each name have thrown last. */
  readonly #thrown = new Map<string, { cause: unknown }>()
  /** The number of the wait that threw each timeout or schema mismatch. */
  readonly #waitErrors = new Map<unknown, number>()
  #inFlight = 0
  #onIdle: (() => void) | undefined
  /** With `yieldsToStepError`, the error of a step counts instead if the handler passes it on. */
  #halted: { reason: unknown; yieldsToStepError?: boolean } | undefined
  /** Whether the code that runs is the handler's immediate reaction to the suspension. */
  #isUnwinding = false
  #hasWarned = false
  #hasEnded = false
  #refusedCalls = 0

  constructor(journal: Journal) {
    this.#journal = journal
  }

  step(name: string, run: (step: StepContext) => unknown): Promise<unknown> {
    return this.#call(async () => {
      if (this.#halted?.reason instanceof SuspendedError) await this.#warnIfLeftBehind(name)
      const key = this.#nextKey('run', name)
      const thrown = this.#thrown.get(name)
      if (typeof run !== 'function') this.#halt(refusal(name, invalidField('run', run, 'a function')))
      this.#inFlight += 1
      try {
        const finding = this.#journal.find(key)
        const found = finding && (await finding.catch(this.#halt))
        if (finding) this.#throwIfHalted()
        // A retry needs the failed call's occurrence and a loop's next item needs its own, but they look the same.
        if (thrown && !found) this.#halt(repeatedAfterError(name, thrown.cause), true)
        return (found ?? (await this.#journal.trace(key, () => this.#runAndStore(key, run)))).result
      } finally {
        this.#land()
      }
    })
  }

  sleep(name: string, until: number | Date): Promise<void> {
    return this.#call(async () => {
      await this.#wait(this.#nextKey('sleep', name), this.#checked(name, sleepMs, until))
    })
  }

  waitForSignal(name: string, options: WaitOptions = {}): Promise<unknown> {
    return this.#call(async () => {
      const step = await this.#wait(this.#nextKey('wait', name), this.#checked(name, waitMs, options))
      try {
        if (step.state === 'timed_out') throw new SignalTimeoutError(name)
        return options.schema ? await this.#parseSignal(name, options.schema, step.result) : step.result
      } catch (error) {
        // Any other error is the validator's own, and the automatic retry needs the same signal.
        if (error instanceof TerminalError) this.#waitErrors.set(error, step.number)
        throw error
      }
    })
  }

  /** Returns the number of the wait whose timeout or schema mismatch is `error`. */
  waitThatThrew(error: unknown): number | undefined {
    return this.#waitErrors.get(error)
  }

  /** Takes the handler's outcome, waits for the steps in flight, and returns the job's. A suspension has no result. */
  async finish<T>(outcome: PromiseSettledResult<T>): Promise<T | undefined> {
    this.#hasEnded = true
    await this.#idle()
    if (this.#pending.size > 0) this.#rejectPending(this.#halted?.reason ?? handlerEnded())
    if (this.#halted) {
      const { reason, yieldsToStepError } = this.#halted
      if (!yieldsToStepError || outcome.status === 'fulfilled' || !this.#stepErrors.has(outcome.reason)) {
        if (reason instanceof SuspendedError) return undefined
        throw reason
      }
      // A step had failed first, and the handler took longer to pass that on.
      this.#journal.decide(outcome.reason)
    }
    if (outcome.status === 'rejected') throw outcome.reason
    return outcome.value
  }

  #call<T>(body: () => Promise<T>): Promise<T> {
    if (this.#refusedCalls >= REFUSED_CALLS_MAX) {
      const halted = this.#halted
      if (halted) void this.#idle().then(() => this.#journal.abandon(halted.reason))
      return new Promise(() => {})
    }
    const result = body()
    // A handler that awaits its calls one by one never reaches those after the first that throws.
    result.catch(() => {})
    return result
  }

  #nextKey(kind: StepKey['kind'], name: string): StepKey {
    try {
      if (this.#hasEnded && !this.#halted) throw handlerEnded()
      this.#throwIfHalted()
    } catch (error) {
      this.#refusedCalls += 1
      throw error
    }
    this.#checked(name, checkName, name)
    const outer = enclosing.getStore()
    if (outer?.runner === this) {
      this.#halt(refusal(name, `it was called inside step ${JSON.stringify(outer.name)}; call it from the handler`))
    }
    return this.#count(kind, name)
  }

  #count(kind: StepKey['kind'], name: string): StepKey {
    const occurrence = (this.#counts.get(`${kind} ${name}`) ?? 0) + 1
    this.#counts.set(`${kind} ${name}`, occurrence)
    return { kind, name, occurrence }
  }

  async #warnIfLeftBehind(name: string): Promise<void> {
    if (this.#isUnwinding || (await this.#journal.find(this.#count('run', name))) || this.#hasWarned) return
    this.#hasWarned = true
    const rule = 'a branch beside a sleep or wait may await only steps'
    this.#journal.warn(`step ${JSON.stringify(name)} did not run, because the job was already suspended; ${rule}`)
  }

  async #runAndStore(key: StepKey, run: (step: StepContext) => unknown): Promise<StoredStep> {
    const { name, occurrence } = key
    const hash = createHash('sha256').update(`${this.#journal.scope}/${occurrence}/${name}`)
    const scope = { runner: this as StepRunner | undefined, name }
    const startedAt = now()
    let result: unknown
    try {
      const context = { idempotencyKey: hash.digest('hex').slice(0, 32) }
      // The promise defers a synchronous throw until the other steps of a `Promise.all` have started.
      result = await new Promise((resolve) => resolve(enclosing.run(scope, run, context)))
    } catch (error) {
      this.#thrown.set(name, { cause: error })
      this.#stepErrors.add(error)
      throw error
    } finally {
      scope.runner = undefined
    }
    return this.#journal.store(key, now() - startedAt, this.#checked(name, resultJson, result)).catch(this.#halt)
  }

  async #wait(key: StepKey, durationMs: number | undefined): Promise<StoredStep> {
    this.#inFlight += 1
    try {
      const found = await this.#journal.find(key)
      const step = found && found.state !== 'pending' ? found : await this.#journal.store(key, durationMs)
      return step.state === 'pending' ? new Promise((_, reject) => this.#pending.set(step.number, reject)) : step
    } catch (error) {
      this.#halt(error)
    } finally {
      this.#land()
    }
  }

  async #parseSignal(name: string, schema: StandardSchema, data: unknown): Promise<unknown> {
    // An asynchronous schema must end before another branch suspends the job.
    this.#inFlight += 1
    try {
      return await parse(schema, data, `the data of signal ${JSON.stringify(name)}`, 'data')
    } catch (error) {
      rethrowAsTerminal(error)
    } finally {
      this.#land()
    }
  }

  /** Notes that a call is no longer in flight. */
  #land(): void {
    if (--this.#inFlight > 0) return
    this.#onIdle?.()
    // The branch that has just got its result must first have the chance to start its next step.
    if (this.#pending.size > 0) setImmediate(() => this.#suspendIfIdle())
  }

  async #idle(): Promise<void> {
    if (this.#inFlight === 0) return
    const earlier = this.#onIdle
    await new Promise<void>((resolve) => (this.#onIdle = resolve))
    earlier?.()
  }

  #suspendIfIdle(): void {
    if (this.#inFlight > 0 || this.#hasEnded) return
    if (!this.#halted) {
      this.#halted = {
        reason: new SuspendedError('the job is suspended until its sleep or wait ends'),
        yieldsToStepError: true
      }
      this.#journal.decide(this.#halted.reason, [...this.#pending.keys()])
      this.#isUnwinding = true
      // A tick that a microtask queues runs after all microtasks, and before any timer or I/O.
      queueMicrotask(() => process.nextTick(() => (this.#isUnwinding = false)))
    }
    this.#rejectPending(this.#halted.reason)
  }

  #rejectPending(reason: unknown): void {
    for (const reject of this.#pending.values()) reject(reason)
    this.#pending.clear()
  }

  #throwIfHalted(): void {
    if (this.#halted) throw this.#halted.reason
    try {
      this.#journal.throwIfEnded()
    } catch (error) {
      this.#halt(error)
    }
  }

  #checked<Given, Valid>(name: string, check: (given: Given) => Valid, given: Given): Valid {
    try {
      return check(given)
    } catch (error) {
      this.#halt(refusal(name, error))
    }
  }

  readonly #halt: (reason: unknown, yieldsToStepError?: boolean) => never = (reason, yieldsToStepError) => {
    if (!this.#halted) this.#journal.decide(reason)
    this.#halted ??= { reason, yieldsToStepError }
    throw reason
  }
}

/** Returns a handler's calls. `runner` is not called for a job that uses none. */
export function stepCalls(runner: () => StepRunner): Steps {
  return {
    step: (name, run) => runner().step(name, run) as Promise<never>,
    sleep: (name, until) => runner().sleep(name, until),
    waitForSignal: (name: string, options?: WaitOptions) => runner().waitForSignal(name, options)
  }
}

function repeatedAfterError(name: string, cause: unknown): MillpondError {
  const problem = `step ${JSON.stringify(name)} was called again after it threw (${messageOf(cause)})`
  return new MillpondError('invalid_state', `${problem}; give each item its own name, or retry inside the step`, {
    cause
  })
}

function handlerEnded(): MillpondError {
  return new MillpondError('invalid_state', 'the handler has ended; await every step, sleep and wait')
}
