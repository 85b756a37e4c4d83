/** The native client. */

import { call, pages } from './api.js'
import { now, until } from './clock.js'
import { connect, warnIfOverridden, type Connection, type ConnectOptions } from './connection.js'
import { hasCode, invalidField, refuseUnknown } from './errors.js'
import { JobQueue } from './job-queue.js'
import { MessageBatcher } from './message-batching.js'
import { publish, sendFlow } from './multi-queue.js'
import { segment } from './paths.js'
import { Queue } from './queue.js'
import { STOP_MARGIN_MS } from './retry.js'
import { nativeTracing, Session } from './session.js'
import type * as T from './types.js'
import { stopTimeoutMs, type StopOptions } from './worker.js'

const OPTIONS = [
  'url',
  'apiKey',
  'environment',
  'dataDir',
  'database',
  'directDatabaseUrl',
  'databaseSchema',
  'requestTimeoutMs',
  'onWarning',
  'tracing'
]

export interface ClientOptions extends ConnectOptions {
  /**
   * Whether to create OpenTelemetry spans for jobs and store the trace context with them, once the application has
   * registered a provider. Default: true.
   */
  tracing?: boolean
}

export class Millpond {
  readonly #connection: Connection
  readonly #session: Session
  readonly #messages: MessageBatcher

  private constructor(connection: Connection, tracing = true) {
    this.#connection = connection
    this.#session = new Session(connection, nativeTracing(connection, tracing))
    this.#messages = new MessageBatcher(connection)
  }

  /** Connects to `url`, or to an attached server on `database` or `dataDir`, or else to 127.0.0.1:8400. */
  static async connect(options: ClientOptions = {}): Promise<Millpond> {
    refuseUnknown(options, OPTIONS)
    const { tracing = true } = options
    if (typeof tracing !== 'boolean') throw invalidField('tracing', tracing, 'a boolean')
    warnIfOverridden(options, 'database')
    return new Millpond(await connect(options), tracing)
  }

  /** @internal */
  static over(connection: Connection): Millpond {
    return new Millpond(connection)
  }

  /** Creates the environment that was passed to `connect`, unless it exists. */
  ensureEnvironment(): Promise<void> {
    return this.#connection.ensureEnvironment()
  }

  /** Returns a handle to a job queue. The types are not checked at run time. */
  jobQueue<Data = unknown, Output = unknown>(name: string): JobQueue<Data, Output> {
    return new JobQueue(this.#session, name)
  }

  /** Returns a handle to a plain queue. */
  queue<Data = unknown>(name: string): Queue<Data> {
    return new Queue(this.#connection, this.#messages, name)
  }

  /** Yields all job queues, ordered by name. */
  jobQueues(): AsyncGenerator<T.JobQueueInfo, void, undefined> {
    return pages('jobQueues', (pageToken) =>
      call(this.#connection, 'GET', '/jobQueues', { query: { pageSize: 1000, pageToken } })
    )
  }

  /** Yields the schedules of one queue or of all, ordered by queue and key. */
  schedules(queue?: string): AsyncGenerator<T.Schedule, void, undefined> {
    return pages('schedules', (pageToken) =>
      call(this.#connection, 'GET', '/jobSchedules', { query: { queue, pageToken } })
    )
  }

  /** Yields the workers of one queue or of all, with the jobs that they hold. */
  workers(queue?: string): AsyncGenerator<T.WorkerInfo, void, undefined> {
    return pages('workers', (pageToken) =>
      call(this.#connection, 'GET', '/workers', { query: { queue, pageToken } })
    )
  }

  /** Sends up to 1,000 jobs that depend on each other, all or none. Returns their IDs by `ref`. */
  async flow<Ref extends string>(jobs: readonly (T.FlowJob & { ref: Ref })[]): Promise<Record<Ref, string>> {
    return (await this.sendFlow(jobs)).ids
  }

  /** Sends jobs as `flow` does, and also returns the ID of the flow. */
  async sendFlow<Ref extends string>(jobs: readonly (T.FlowJob & { ref: Ref })[]): Promise<T.SentFlow<Ref>> {
    return sendFlow(this.#session, jobs)
  }

  /** Returns a flow with the states of its jobs, or undefined if none of them is stored. */
  async getFlow(id: string): Promise<T.Flow | undefined> {
    try {
      return await call(this.#connection, 'GET', `/jobFlows/${segment('id', id)}`)
    } catch (error) {
      if (hasCode(error, 'job_not_found')) return undefined
      throw error
    }
  }

  /** Sends a job to every queue that subscribes to `event`, in one commit. */
  async publish(event: string, data?: unknown, options: T.SendOptions = {}): Promise<T.PublishResult[]> {
    return publish(this.#session, event, data, options)
  }

  /** Waits until the server has done all work that is due: expiry, retention and schedules. */
  async supervise(options: T.SuperviseOptions = {}): Promise<void> {
    await call(this.#connection, 'POST', '/jobs:supervise', { body: options, idempotent: true })
  }

  /** Stops the workers gracefully, waits for pending sends, and closes the connection, all within the timeout. */
  async close(options: StopOptions = {}): Promise<void> {
    const deadline = now() + stopTimeoutMs(options) + STOP_MARGIN_MS
    await Promise.all([...this.#session.workers].map((worker) => worker.stop(options)))
    await until(deadline, Promise.all([this.#session.drain(), this.#messages.drain()]))
    await until(deadline, this.#connection.close())
  }
}
