/** A reference to one job of a task. */

import { encode } from '../base/exact-json.js'
import { call } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import type { JobQueue } from '../queues/job-queue.js'
import { jobPath } from '../wire/paths.js'
import { parse, type InputOf } from '../wire/schema.js'
import type { JobStep, RetryOptions, SentSignal, SignalOptions, SignalSchemas } from '../wire/step-types.js'
import type * as T from '../wire/types.js'
import { declaredSchema } from '../worker/steps/checks.js'

/** @internal */
export interface Sent {
  id: string
  created?: boolean
  reason?: T.RefusalReason
  existingId?: string
}

export class JobHandle<Result = unknown, Signals extends SignalSchemas = SignalSchemas> {
  /** If the send was debounced, or refused by a key or policy, this is the ID of the existing job. */
  readonly id: string
  readonly queue: string
  /** Whether the send created a job. Undefined in a transaction or a flow, and from `task.job`. */
  readonly created: boolean | undefined
  /** Why no job was created. */
  readonly reason: T.RefusalReason | undefined
  readonly #connection: Connection
  readonly #queue: JobQueue<unknown, Result>
  readonly #signals: SignalSchemas | undefined

  /** @internal */
  constructor(
    connection: Connection,
    queue: JobQueue<unknown, Result>,
    sent: Sent,
    signals: SignalSchemas | undefined
  ) {
    this.id = sent.existingId ?? sent.id
    this.queue = queue.name
    this.created = sent.created
    this.reason = sent.reason
    this.#connection = connection
    this.#queue = queue
    this.#signals = signals
  }

  /** Waits for the job's result as {@link JobQueue.result} does. In a transaction, call it after the commit. */
  result(options?: T.ResultOptions): Promise<Result> {
    return this.#queue.result(this.id, options)
  }

  /** Returns the job with its state, progress, logs and failed attempts. Rejects with `job_not_found`. */
  async get(): Promise<T.Job<unknown, Result>> {
    return call(this.#connection, 'GET', jobPath(this.queue, this.id))
  }

  /** Returns a sentence that explains what the job waits for, or what became of it. */
  async why(): Promise<string> {
    return (await this.#connection.request<{ sentence: string }>('GET', `${jobPath(this.queue, this.id)}:why`)).sentence
  }

  /** Cancels the job if it is queued or active, and returns whether it was. */
  async cancel(): Promise<boolean> {
    return (await this.#queue.cancelJobs(this.id)).length > 0
  }

  /** Runs the job once more if it has failed for good, and returns whether it had. */
  async retry(options?: RetryOptions): Promise<boolean> {
    return (await this.#queue.retryJobs(this.id, options)).length > 0
  }

  /** Sends a signal, as {@link JobQueue.sendSignal} does, after checking it against the task's `signals`. */
  async sendSignal<Name extends keyof Signals & string>(
    name: Name,
    data?: InputOf<Signals[Name]>,
    options?: SignalOptions
  ): Promise<SentSignal> {
    const schema = declaredSchema(this.#signals, name)
    if (schema)
      await parse(
        schema,
        data === undefined ? data : JSON.parse(encode('data', data)),
        `the data of signal ${JSON.stringify(name)}`,
        'data'
      )
    return this.#queue.sendSignal(this.id, name, data, options)
  }

  /** Returns the job's steps, sleeps, waits and signals, in the order in which they were stored. */
  steps(): Promise<JobStep[]> {
    return this.#queue.steps(this.id)
  }
}
