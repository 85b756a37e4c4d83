/** What the steps of a handler need from its job and its task. */

import type { ENDINGS } from '../../wire/failure.js'
import type { StandardSchema } from '../../wire/schema.js'
import type { JobStep } from '../../wire/step-types.js'
import type { ActiveJob, JobAddress, WorkflowVersion } from '../../wire/types.js'
import type { StepSource } from '../chunks.js'
import type { FailedTry, Settlement, StepFailure } from '../settlement.js'

export type StepKey = Pick<JobStep, 'kind' | 'name' | 'occurrence'>
export type ErrorClass = abstract new (...args: never[]) => Error
/** By the key under which an error of each is stored. */
export type ErrorClasses = ReadonlyMap<string, ErrorClass>

/** The path of an object in a result, its class, and the properties that its JSON lacks. */
export type Loss = [path: string[], type: string, properties: string[]]

/** Two hashes of a call's children, of which only one depends on their order. */
export interface Hashes {
  ordered: string
  unordered: string
}

export interface Digests {
  contents: Hashes
  ids?: Hashes | undefined
}

/** What this SDK stores with a step for later runs. The server does not interpret it, but it is a stored format. */
export interface Replay {
  /** The number of the failed step to which this one was a reaction. */
  after?: number
  digests?: Digests | undefined
  lost?: Loss[]
  /** The path and the Base64 text of each `ArrayBuffer` in the result of a task's step. */
  buffers?: [path: string[], bytes: string][]
  /** Where the JSON of a workflow's result stands for other types, or else why the result is not stored. */
  shape?: unknown
  unstorable?: string
  /** A snapshot of what the step threw, and the job's `retryCount` at that time. */
  thrown?: unknown
  retryCount?: number
  /** Set if a failed step has read its idempotency key. Version 0.5 never sets it. */
  readKey?: true | undefined
  /** A snapshot of a schema's output. */
  parsed?: unknown
  mismatch?: { message: string; field: string | undefined }
  /** How often the job has snoozed on a replayed failure since it received the outcome of this order. */
  snoozes?: { count: number; order: number }
}

export interface StoredStep extends JobStep {
  /** The position at which the handler received the outcome, or 0 if it has not. Version 0.4 stores none. */
  order?: number
  /** The greatest order that the handler had received when it called this. Default: the one before its own. */
  startedAfter?: number
  replay?: Replay
  signalTime?: Date
  signalNumber?: number
  /** Set on a call that was kept when the job's input was corrected, so that its children are not compared. */
  inputChanged?: boolean
}

/** The number of times that a repair has given a step a new idempotency key. */
export interface KeyGeneration extends Pick<StepKey, 'name' | 'occurrence'> {
  generation: number
}

export interface StoredJournal {
  steps: StoredStep[]
  input?: Replay
  /** The `input` of the job for whose failure this one was sent. */
  sourceInput?: Replay
  lingerMs?: number
  keyGenerations?: KeyGeneration[]
}

/** An item of the `:step` request. */
export interface Write extends Partial<
  Pick<StoredStep, 'occurrence' | 'number' | 'order' | 'replay' | 'tries' | 'final'>
> {
  kind: StepKey['kind'] | 'input'
  name: string
  durationMs?: number
  resultJson?: string
  error?: object
  /** With `error`: whether it counts for the circuit breaker. Default: the server decides. */
  outage?: boolean | undefined
  /** With `final`: only its retries have run out, so an open circuit breaker can store it as a retry instead. */
  exhausted?: boolean
  retry?: boolean
  retryDelayMs?: number
  cancel?: boolean
  /** The number of a signal that a wait gives back, or of a refused one that it takes. */
  refuse_signal?: number
  accept_signal?: number
  /** The greatest order that the handler had received when it called the step. */
  started_after?: number | undefined
}

/** The arguments of a `job.call` or `job.callAll`. Its jobs are checked only when they are sent. */
export interface Children {
  jobs: readonly unknown[]
  digests: Digests | undefined
  /** What the handler gets: the only result, all results, or all outcomes. */
  returns: 'one' | 'all' | 'settled'
  timeoutMs: number | undefined
  detached: boolean
}

/** How a child has ended. `output` is its result or its error. */
export interface ChildOutcome extends JobAddress {
  index: number
  state: 'completed' | keyof typeof ENDINGS
  output?: unknown
  /** Set in place of `output` if its handler has returned `null`. */
  null_output?: boolean
  existing?: boolean
}

/** Where the children of a job's calls are sent. */
export interface ChildStore {
  /** Sends the next page of children, and returns the call as it is stored. A `SnoozeError` asks for a later try. */
  send(key: StepKey & { startedAfter: number }, children: Children, offset: number): Promise<StoredStep>
  /** Yields pages with the outcomes of an ended call, in order. */
  read(step: StoredStep, filter?: 'unsuccessful'): AsyncIterable<ChildOutcome[]> | Iterable<ChildOutcome[]>
}

/** Where the steps of a job are stored, and what ends its attempt. */
export interface Journal {
  /** The job's part of an idempotency key. */
  readonly scope: string
  readonly job: Pick<ActiveJob, 'queue' | 'retryCount' | 'retryLimit' | 'originalRetryLimit' | 'workflow' | 'repaired'>
  readonly children: ChildStore
  /** Whether the client has a codec, so that a stored error must not quote a value. */
  readonly hidesValues?: boolean
  readonly timeoutMs: number
  readonly remainingMs: number
  /** The share of a stop's timeout that has passed, if the worker is stopping. */
  readonly stopProgress?: number | undefined
  /** False once the attempt has ended, or the handler has settled its job. */
  readonly isWritable: boolean
  /** Throws if no step may start. */
  throwIfEnded(): void
  /** Returns the step as it is stored, or nothing if the server is too old for such a write. */
  store(write: Write): Promise<StoredStep | undefined>
  /** Whether the server can be asked for `waitForSteps`, and the client has room for it. */
  readonly canWaitForSteps?: boolean
  /** Waits for one of these pending steps to end, and returns whether one has. It can return early, but never rejects. */
  waitForSteps?(reads: Write[]): Promise<boolean>
  /** Differs after each call of `job.complete`. */
  readonly completion?: object | undefined
  /** Stores the result of a step during which `job.complete` was called. After a commit, it only returns that step. */
  storeUnlessCommitted?(write: Write): Promise<StoredStep | undefined>
  /** Returns when the job last failed without using an attempt, because a circuit breaker refunded it. */
  readRefundTime?(): Promise<number | undefined>
  /** Follows the decision to release the job before a step, because the worker is stopping. */
  noteDeclined?(reason: unknown): void
  /** Removes the chunks of a try from the job's stream. */
  discardChunks(step: StepSource): void
  /** Shows a step as running if it is slow, until the result is called. */
  noteRunning?(key: StepKey): () => void
  /** Runs a step in its span. */
  trace<T>(key: StepKey, run: () => Promise<T>): Promise<T>
  /** Decides the attempt: it ends with `release`, or else as if the handler had thrown `reason`. */
  decide(reason: unknown, release?: Pick<Settlement, 'waitFor' | 'resumeAfterMs' | 'stepFailure'>): void
  /** Decides that the attempt fails with `reason`, which these steps have caused. */
  blame?(reason: unknown, stepFailure: StepFailure): void
  /** If `error` is a snooze that also holds other jobs back, stores that hold however the attempt ends. */
  keepHold?(error: unknown): void
  /** Notes that the job is released only because a test replays it. */
  noteReplay?(): void
  /** Undoes `decide`, so that the handler's own error settles the job. */
  undecide(): void
  /** Aborts the handler's signal. */
  abort(reason: Error): void
  /** Aborts the handler's signal after middleware has returned, which could otherwise take that for a failure. */
  abortAtEnd(): void
  /** Makes the job ready once it is suspended. Its later runs stay idle for `lingerMs` before they suspend it. */
  wake(lingerMs: number): Promise<void>
  /** Reports a warning about the job. */
  warn(message: string): void
  /** Warns of a task's mistake that a workflow would refuse, and stores that on the job. It must quote no value. */
  flag(message: string): void
  /** Tells the worker's listeners that a step will be tried again. */
  announceRetry?(failed: FailedTry): void
  /** Set if the run only replays. The runner halts with it once the handler has received every stored outcome. */
  readonly replayEnd?: Error
  /** Set if the job is never suspended. Ends the first of these waits, or throws. */
  skipTime?(numbers: number[]): void
}

/** Converts the handles of jobs and batches, which a step can return. */
export interface Handles {
  /** Returns the JSON of a handle, and nothing for any other object. */
  describe(value: object): object | undefined
  restore(json: object): object
}

export interface WorkflowSettings extends WorkflowVersion {
  handles: Handles
  /** Whether a test helper runs it. It then replays after each step, and has no retry delays. */
  isUnderTest: boolean
}

/** The options of a task that concern its steps. */
export interface StepSettings {
  signals?: Readonly<Record<string, StandardSchema>> | undefined
  errors?: readonly ErrorClass[] | undefined
  errorsByKey?: ErrorClasses | undefined
  workflow?: WorkflowSettings | undefined
  logFailures?: boolean
  mayRetry?: ((error: unknown) => boolean) | undefined
  isOutage?: ((error: unknown) => boolean) | undefined
}
