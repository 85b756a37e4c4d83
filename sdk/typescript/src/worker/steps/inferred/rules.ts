/** The rules of tasks, which guess what a handler means. ../README.md lists each guess and the program that needs it. */

import { TerminalError } from '../../../base/errors.js'
import { errorsIn, fieldOf } from '../../../base/stored-error.js'
import type { StepOptions } from '../../../wire/step-types.js'
import { SnoozeError } from '../../delays.js'
import { labelOf, type Call, type Outcome } from '../call.js'
import { checked, checkStepOptions, refusal, resultJson } from '../checks.js'
import { storeIfPossible } from '../ending.js'
import type { Feature, IdempotencyKey, StepRules, StoredResult } from '../rules.js'
import type { StepRunner } from '../runner.js'
import type { Children, StepKey, StoredStep } from '../types.js'
import { checkSameChildren } from './children.js'
import { warnIfCompensated } from './compensation.js'
import { learnClasses } from './error-classes.js'
import { RepeatedSteps } from './keys.js'
import { bufferBytesOf, describeLosses, guardLosses } from './losses.js'
import { errorSnapshot, restoreError } from './replayed-error.js'

const FUTILE_SNOOZES_MAX = 100
const REPLAY_GRACE_MS = 2000
/** The Base64 text of buffers that one job stores. A program may ignore any number, so they must not fill its journal. */
const BUFFER_BYTES_MAX = 4 * 1024 * 1024
/** Counts futile snoozes across workers. It is a superseded failure, the only kind of step that can be rewritten. */
const SNOOZE_COUNTER: StepKey = { kind: 'run', name: 'snooze after a caught failure', occurrence: 1 }

export class InferredRules implements StepRules {
  readonly expectsEveryStep = false
  readonly holdsFailures = false
  readonly unwindsOnHalt = true
  readonly mustReplay = false
  readonly #runner: StepRunner
  readonly #repeats = new RepeatedSteps()
  /** The latest wait for each signal. */
  readonly #latestWaits = new Map<string, Call>()
  /**
   * What the handler expects of a suspension, judging by its features so far. Version 0.4 always threw into it, so a
   * handler may rely on `finally` unless it has used a later feature, which leaves its promises pending.
   */
  #style: 'unknown' | 'pending' | 'unwinding' = 'unknown'

  #bufferBytes: number

  constructor(runner: StepRunner, steps: StoredStep[]) {
    this.#runner = runner
    this.#bufferBytes = steps.reduce((sum, { replay }) => sum + bufferBytesOf(replay), 0)
  }

  get graceMs(): number {
    const { journal, lingerMs } = this.#runner
    return Math.min(Math.max(REPLAY_GRACE_MS, lingerMs), journal.remainingMs / 4)
  }

  /** Unwinding would run the handler's `catch`, so such a handler goes on until the stop's timeout has passed. */
  get mustStop(): boolean {
    return (this.#runner.journal.stopProgress ?? -1) >= (this.unwindsSteps ? 1 : 0)
  }

  get unwindsSteps(): boolean {
    return this.#style !== 'pending'
  }

  noteFeature(feature: Feature): void {
    if (feature === 'unwinding_wait') this.#style = 'unwinding'
    else if (this.#style === 'unknown') this.#style = 'pending'
  }

  optionsOf(given: StepOptions): StepOptions {
    checkStepOptions(given)
    return given
  }

  checkChildren(call: Call, children: Children): void {
    checkSameChildren(this.#runner.journal, call, children)
  }

  onMissing(step: StoredStep): void {
    // A step that is only removed does no harm.
    if (!this.#runner.hasRunStep && !this.#runner.waitingCall) return
    const problem = `an earlier run stored ${labelOf(step)}, but this one has not asked for it`
    this.#runner.journal.flag(`${problem}; a renamed step runs again, so keep its name while jobs are waiting`)
  }

  passedOn(reason: unknown): Call[] {
    const { failed, callsByError, sequence } = this.#runner
    const passed = errorsIn(reason, callsByError).flatMap((error) => callsByError.get(error) ?? [])
    // An error whose message ends with that of a step wraps it too, but only if it directly follows an outcome. After
    // other I/O it can be that I/O's own error, with the same text.
    const text = fieldOf(reason, 'message')
    if (passed.length > 0 || !sequence.current || typeof text !== 'string') return passed
    const quoted = failed.findLast((call) => {
      // The handler has dealt with this failure, and moved on to other I/O.
      if (call.hasReaction && !sequence.current?.stemsFrom(call)) return false
      const message = fieldOf(call.failure?.error, 'message')
      return typeof message === 'string' && message !== '' && text.endsWith(`: ${message}`)
    })
    return quoted ? [quoted] : []
  }

  checkThrown(reason: unknown, passed: Call[], last: Call | undefined): Promise<void> | undefined {
    if (reason instanceof SnoozeError && passed.length === 0 && last) return limitSnoozes(this.#runner, last)
    const { history } = this.#runner
    const misread = passed.find((call) => call.failure?.replayed?.hasClass === false && history.lacksReactionTo(call))
    if (!misread) return undefined
    // Without the class, `catch` has skipped its fallback. Running the step again could add its effect to the fallback's.
    const problem = `the handler has passed on the stored error of ${misread.label}, which an earlier run handled`
    throw new TerminalError(`${problem}; add its class to the option errors, and retry the job`, { cause: reason })
  }

  keyOf(call: Call, options: StepOptions): IdempotencyKey {
    return this.#repeats.keyOf(this.#runner, call, options)
  }

  describeResult({ name }: Call, result: unknown): StoredResult {
    const json = checked(name, () => resultJson(result))
    const replay = describeLosses(result, BUFFER_BYTES_MAX - this.#bufferBytes)
    this.#bufferBytes += bufferBytesOf(replay)
    return { json, replay }
  }

  describeError(error: unknown): unknown {
    learnClasses(this.#runner.journal, error)
    return errorSnapshot(error, this.#runner.settings)
  }

  restore(call: Call, step: StoredStep): Outcome {
    if (step.state === 'failed') return restoreError(this.#runner, call, step)
    return { value: guardLosses(step.result, step.replay, (problem) => this.#runner.halt(refusal(call.name, problem))) }
  }

  warnIfSuspect(call: Call): void {
    if (call.kind === 'run') return void warnIfCompensated(this.#runner, call)
    const earlier = this.#latestWaits.get(call.name)
    this.#latestWaits.set(call.name, call)
    if (call.stored || earlier?.state !== 'open' || earlier === call || earlier.hasLostRace) return
    // An open wait that began together with a call that has ended has probably lost a `Promise.race`.
    if (!this.#runner.deliveredPositions.has(earlier.position)) return
    const remedy = 'to end a wait that loses a race, pass it to job.race and to nothing else'
    this.#runner.journal.flag(`${call.label} began beside an earlier one, which gets the next signal; ${remedy}`)
  }
}

/**
 * Fails a job that keeps snoozing in direct reaction to a replayed failure, which no later run changes. Running the step
 * again could add its effect to that of a fallback. `last` is the call to whose outcome the handler was reacting.
 */
async function limitSnoozes(runner: StepRunner, last: Call): Promise<void> {
  const { failed, history, journal } = runner
  const caught = failed.findLast((call) => call.failure?.replayed && !call.stored?.final && last.stemsFrom(call))
  if (!caught || runner.hasRunStep || runner.hasAdvanced) return
  if ([...last.path(), last].some((call) => call.isSleepOrWait && call.stemsFrom(caught))) return
  const counter = history.find(SNOOZE_COUNTER)
  const earlier = counter?.replay?.snoozes
  const count = earlier?.order === history.lastOrder ? earlier.count + 1 : 1
  const problem = `the job keeps snoozing after the caught failure of ${caught.label}, which does not run again`
  const remedy = 'pass its error as the cause of the SnoozeError, or throw an unrelated snooze inside a step'
  const message = `${problem}; ${remedy}`
  await storeIfPossible(runner, () =>
    journal.store({
      ...SNOOZE_COUNTER,
      started_after: runner.sequence.receivedOrder,
      error: { message },
      tries: (counter?.tries ?? 0) + 1,
      // A manual retry starts from 0.
      replay: { snoozes: { count: count % FUTILE_SNOOZES_MAX, order: history.lastOrder } },
      retry: true,
      retryDelayMs: 0
    })
  )
  if (count === FUTILE_SNOOZES_MAX) throw new TerminalError(message, { cause: caught.failure?.error })
}
