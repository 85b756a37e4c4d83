/** The sending side of a task. */

import { MillpondError } from '../base/errors.js'
import { encode } from '../base/exact-json.js'
import { enclosingCheck } from '../http/check-hook.js'
import type { Connection } from '../http/connection.js'
import { costOf, type CostOptions } from '../tasks/cost.js'
import { JobHandle, type Sent } from '../tasks/handle.js'
import { linkedQueues, type SenderQueues } from '../tasks/sender-queues.js'
import { optionsOfSend, type Arguments, type SendSettings } from '../tasks/sending.js'
import { segment } from '../wire/paths.js'
import { parse, type Json, type StandardSchema } from '../wire/schema.js'
import type { SignalSchemas } from '../wire/step-types.js'
import type * as T from '../wire/types.js'
import { DirectQueue } from './queue.js'

/** The options of a task's jobs and queue. Their defaults are those of a task in the main client. */
export interface TaskOptions
  extends
    Omit<T.JobQueueOptions, 'annotations' | 'onFailure' | keyof CostOptions>,
    CostOptions,
    Pick<T.SendOptions, 'priority'> {
  /** Checks the input's JSON at the send. Default: none. */
  schema?: StandardSchema
  /** The schema of each signal. The task's handles check the data, and refuse other names. Default: any. */
  signals?: SignalSchemas
  /** Delays each job that has no `delayMs`, `startAt` or `debounceDelayMs` of its own, 0 to 100 years. Default: 0. */
  delayMs?: number
  /** The task, or its name, that runs when a job fails for good, is cancelled or expires. Default: none. */
  onFailure?: { name: string } | string | null
}

/** The options of one job. They override those of its task. */
export interface EnqueueOptions extends T.SendOptions, T.RequestTimeout {}

/** A task, from `Millpond.task`. */
export class Task<Input = void, Output = unknown, Signals extends SignalSchemas = SignalSchemas> {
  readonly name: string
  readonly #connection: Connection
  readonly #queues: SenderQueues
  readonly #queue: DirectQueue<Json<Output>>
  readonly #settings: SendSettings

  /** @internal */
  constructor(connection: Connection, queues: SenderQueues, name: string, settings: SendSettings) {
    this.name = name
    this.#connection = connection
    this.#queues = queues
    this.#queue = new DirectQueue(connection, name)
    this.#settings = settings
  }

  /** Stores a job and returns its handle. Concurrent calls are stored in any order. */
  enqueue(...args: Arguments<Input, EnqueueOptions>): Promise<JobHandle<Json<Output>, Signals, Input>>
  async enqueue(input?: unknown, given?: EnqueueOptions): Promise<JobHandle<Json<Output>, Signals, Input>> {
    const { schema, cost } = this.#settings
    const text = encode('input', input)
    const options = { ...optionsOfSend(this.#settings, given) }
    if ('db' in options) {
      const message = 'db is not an option of millpond/edge; to send in a transaction, use millpond'
      throw new MillpondError('unknown_field', message, { field: 'db' })
    }
    const wording = { subject: `the input of task ${this.name}`, hidesValues: this.#connection.codec !== undefined }
    // A validator may change its argument, so it gets its own copy.
    const parsed = schema && (await parse(schema, JSON.parse(text), wording))
    if (cost && options.cost === undefined) options.cost = costOf(cost, schema ? parsed : JSON.parse(text), wording)
    const excess = this.#queues.excessCost(this.name)
    if (excess) options.cost ??= excess
    const dropped = enclosingCheck()?.record(this.name, options)
    if (dropped) return this.#handle(dropped)
    const send = () => this.#queue.send(JSON.parse(text), options)
    return this.#handle(await this.#queues.sendTo([this.name, ...linkedQueues(options)], send))
  }

  /** Returns the handle of a job of this task, without a request. */
  job(id: string): JobHandle<Json<Output>, Signals, Input> {
    segment('id', id)
    return this.#handle({ id })
  }

  #handle(sent: Sent): JobHandle<Json<Output>, Signals, Input> {
    return new JobHandle(this.#connection, this.#queue, sent, this.#settings)
  }
}
