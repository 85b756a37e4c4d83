/** The decisions that depend on what a handler means by its calls and errors. The runner delegates them all. */

import type { StepOptions } from '../../wire/step-types.js'
import type { Call, Outcome } from './call.js'
import type { Replay, StoredStep } from './types.js'

/** `unwinding_wait` is the deprecated `sleep` or `waitForSignal`, and `wait` any other sleep, wait or `job.call`. */
export type Feature = 'signals' | 'retries' | 'race' | 'wait' | 'unwinding_wait'

/** The rules for one run of a handler. */
export interface StepRules {
  /** Returns the calls whose errors the handler passes on by throwing `reason`. */
  passedOn(reason: unknown): Call[]
  /** Throws or rejects if the job must fail for good instead. The handler threw in reaction to the outcome of `last`. */
  checkThrown(reason: unknown, passed: Call[], last: Call | undefined): Promise<void> | undefined
  /** Chooses the idempotency key of a step. It is called once for each `job.step`, also in a replay. */
  keyOf(call: Call, options: StepOptions): IdempotencyKey
  /** Returns what `restore` needs besides the result's JSON. */
  describeResult(result: unknown): Replay | undefined
  /** Returns what `restore` needs to rebuild the error. It is stored as `replay.thrown`. */
  describeError(error: unknown): unknown
  /** Returns the value or error that the handler receives for a stored step. */
  restore(call: Call, step: StoredStep): Outcome
  /** Whether the worker is stopping, and must release the job instead of starting its next step. */
  readonly mustStop: boolean
  /** Whether a stop or suspension rejects the steps' promises, so that `finally` runs. Otherwise they stay pending. */
  readonly unwindsSteps: boolean
  noteFeature(feature: Feature): void
  /** Returns whether the handler may still be working in a parallel branch while it awaits these calls. */
  hasSiblings(calls: Call[]): Promise<boolean>
  /** Warns if a wait for a signal that begins now, or a step that is retried now, looks like a mistake. */
  warnIfSuspect(call: Call): void
}

export interface IdempotencyKey {
  /** The occurrence that is hashed into the key. A step that retries an earlier call has that call's. */
  readonly occurrence: number
  /** Whether that earlier call has read the key. */
  readonly wasRead: boolean
  noteRead(): void
  /** Notes that the handler is receiving the step's failure. */
  noteFailure(hasReadKey: boolean): void
  /** These halt the runner if a try must not start. They run before and after earlier outcomes are saved. */
  checkBeforeSave(): void
  checkAfterSave(): void
}
