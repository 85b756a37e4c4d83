/** The public types of steps, sleeps and signals. */

import type { JobSignalSent, StepKind, StepState } from './generated.js'
import type { Json, OutputOf, StandardSchema } from './schema.js'

/** The calls with which a job resumes where it stopped. A name has 1 to 255 bytes. */
export interface Steps {
  /**
   * Calls `run` and stores its result, which must be JSON of up to 1 MiB. Later runs of the job return that result
   * without calling it. If `run` throws, nothing is stored, and a further step of that name fails the attempt.
   */
  step<Result>(this: void, name: string, run: (step: StepContext) => Result): Promise<Json<Awaited<Result>>>
  /** Suspends the job for a number of milliseconds, or until a time. The handler then runs again from the top. */
  sleep(this: void, name: string, until: number | Date): Promise<void>
  /** Suspends the job until it has a signal of this name, and returns the schema's output for its data. */
  waitForSignal<Schema extends StandardSchema>(
    this: void,
    name: string,
    options: WaitOptions & { schema: Schema }
  ): Promise<OutputOf<Schema>>
  /** Suspends the job until it has a signal of this name, and returns its data. The type is not checked at run time. */
  waitForSignal<Data = unknown>(this: void, name: string, options?: WaitOptions): Promise<Data>
}

export interface StepContext {
  /** The same in every run of this step. A crash can repeat a step, so pass it to the service that the step calls. */
  readonly idempotencyKey: string
}

export interface WaitOptions {
  /** Throw `SignalTimeoutError` after this long, up to 100 years. Default: no limit. */
  timeoutMs?: number
  /** Checks the signal's data. A mismatch throws `TerminalError`. Default: none. */
  schema?: StandardSchema
}

export interface SignalOptions {
  /** A job accepts one signal per name and key, of up to 255 bytes. Default: a new key for each call. */
  idempotencyKey?: string
}

export interface SentSignal extends JobSignalSent {
  /** False if the job already had a signal with this `idempotencyKey`. */
  created: boolean
  /** The job that has the signal, which after a redrive is the new one. */
  queue: string
}

export interface RetryOptions {
  /** Delete the stored steps, so that all of them run again. Default: false. */
  discardSteps?: boolean
}

/** A stored step, sleep or wait of a job, or a signal that was sent to it. */
export interface JobStep {
  /** Its position in the job's list, from 0. */
  number: number
  kind: StepKind
  name: string
  /** 1 for the first use of the name. */
  occurrence: number
  /** A signal is pending until a wait takes it. */
  state: StepState
  /** What a `run` returned, or the data of a wait's signal or of a pending signal. */
  result?: unknown
  startTime: Date
  endTime?: Date
  /** When a sleep ends or a wait times out. */
  deadline?: Date
  /** True for a wait whose timeout or signal failed the job. The next run waits again. */
  superseded?: boolean
}

/** The sleep or wait of a suspended job that ends first. */
export interface JobWait extends Pick<JobStep, 'name' | 'deadline'> {
  kind: 'sleep' | 'wait'
}
