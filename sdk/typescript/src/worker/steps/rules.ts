/** The decisions in which tasks (`inferred/`) and workflows (`strict/`) differ. The runner delegates them all. */

import type { StandardSchema } from '../../wire/schema.js'
import type { StepOptions, WorkflowStepOptions } from '../../wire/step-types.js'
import type { Call, Outcome } from './call.js'
import type { Children, Replay, StoredStep } from './types.js'

/** `unwinding_wait` is the deprecated `sleep` or `waitForSignal`, and `wait` any other sleep, wait or `job.call`. */
export type Feature = 'signals' | 'retries' | 'race' | 'wait' | 'unwinding_wait'

/** The rules for one run of a handler. */
export interface StepRules {
  /** Whether the handler must ask for every stored step before anything new starts, and before it ends. */
  readonly expectsEveryStep: boolean
  /** Whether every failure of a step or call is final, and waits until no other step is running or retrying. */
  readonly holdsFailures: boolean
  /** Whether a stop or suspension rejects the steps' promises, so that `finally` runs. Otherwise they stay pending. */
  readonly unwindsSteps: boolean
  /** The same for a refusal, a timeout, a lost lease, or a call after the handler's end. */
  readonly unwindsOnHalt: boolean
  /** Whether the job must be released instead of starting its next step, as when the worker is stopping. */
  readonly mustStop: boolean
  /** Whether the job must run once more although its handler has returned. */
  readonly mustReplay: boolean
  /** How long the handler may take to ask for its next stored step, since it can await other things. */
  readonly graceMs: number
  /** Set if a signal that its schema refuses is kept from the handler. */
  readonly signals?: SignalScreen
  /** Throws if the handler may not make this call. */
  checkCall?(call: Call): void
  /** Throws if an outcome from before a manual retry no longer fits the handler's path. */
  checkOptional?(call: Call): void
  /** Throws if the caller may not await it. */
  checkAwaited?(call: Call): void
  /** Checks the options of a step, and returns them with their defaults. */
  optionsOf(given: WorkflowStepOptions): WorkflowStepOptions
  /** Throws or warns if a call has other children than in an earlier run. */
  checkChildren(call: Call, children: Children): void
  /** Takes a stored step that the handler has not asked for in time. It can halt the runner. */
  onMissing(step: StoredStep): void
  /** Returns the calls whose errors the handler passes on by throwing `reason`. */
  passedOn(reason: unknown): Call[]
  /** Throws or rejects if the job must fail for good instead. The handler threw in reaction to the outcome of `last`. */
  checkThrown(reason: unknown, passed: Call[], last: Call | undefined): Promise<void> | undefined
  /** Chooses the idempotency key of a step. It is called once for each `job.step`, also in a replay. */
  keyOf(call: Call, options: StepOptions): IdempotencyKey
  /** Returns a step's result as it is stored. */
  describeResult(call: Call, result: unknown, options: WorkflowStepOptions): StoredResult
  /** Returns what `restore` needs to rebuild the error. It is stored as `replay.thrown`. */
  describeError(error: unknown): unknown
  /** Returns the value or error that the handler receives for a stored step. */
  restore(call: Call, step: StoredStep, options: WorkflowStepOptions): Outcome
  noteFeature?(feature: Feature): void
  /** Warns if a wait for a signal that begins now, or a step that is retried now, looks like a mistake. */
  warnIfSuspect?(call: Call): void
}

export interface StoredResult {
  json: string | undefined
  /** What `restore` needs besides the JSON. */
  replay: Replay | undefined
}

/** The outcome of a sleep, wait or call, and what its receipt stores for later runs. */
export interface Received {
  outcome: Outcome
  replay?: Replay | undefined
}

export interface SignalScreen {
  /** Gives back the signals that the schema refuses. Returns the outcome if the wait then holds one that it accepts. */
  screen(call: Call, schema: StandardSchema | undefined, isCurrent: () => boolean): Promise<Received | undefined>
  /** Returns the outcome of a wait that an earlier run has received. */
  replay(call: Call, schema: StandardSchema | undefined): Promise<Outcome>
  /** Returns when a job that is suspended for these calls must run again, in case a new release accepts a signal. */
  recheckMs(calls: Call[]): number | undefined
}

export interface IdempotencyKey {
  /** The occurrence that is hashed into the key. A step that retries an earlier call has that call's. */
  readonly occurrence: number
  /** Whether that earlier call has read the key. */
  readonly wasRead?: boolean
  noteRead?(): void
  /** Notes that the handler is receiving the step's failure. */
  noteFailure?(hasReadKey: boolean): void
  /** These halt the runner if a try must not start. They run before and after earlier outcomes are saved. */
  checkBeforeSave?(): void
  checkAfterSave?(): void
}
