/** The native client. */

import { call, pages } from './api.js'
import { now, until } from './clock.js'
import { connect, warnIfOverridden, type Connection, type ConnectOptions } from './connection.js'
import { rethrowWithClientField, toWire } from './convert.js'
import { refuseUnknown } from './errors.js'
import { JobQueue } from './job-queue.js'
import { MessageBatcher } from './message-batching.js'
import { Queue } from './queue.js'
import { STOP_MARGIN_MS } from './retry.js'
import { Session } from './session.js'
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
  'onWarning'
]

export class Millpond {
  readonly #connection: Connection
  readonly #session: Session
  readonly #messages: MessageBatcher

  private constructor(connection: Connection) {
    this.#connection = connection
    this.#session = new Session(connection)
    this.#messages = new MessageBatcher(connection)
  }

  /** Connects to `url`, or to an attached server on `database` or `dataDir`, or else to 127.0.0.1:8400. */
  static async connect(options: ConnectOptions = {}): Promise<Millpond> {
    refuseUnknown(options, OPTIONS)
    warnIfOverridden(options, 'database')
    return new Millpond(await connect(options))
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
    // The keys of the response are the caller's refs, so it bypasses the conversion of names.
    const request = this.#connection.request<{ ids: Record<Ref, string> }>('POST', '/jobs:flow', {
      body: toWire({ jobs })
    })
    return (await request.catch(rethrowWithClientField)).ids
  }

  /** Sends a job to every queue that subscribes to `event`, in one commit. */
  async publish(event: string, data?: unknown, options: T.SendOptions = {}): Promise<T.PublishResult[]> {
    const request = { body: { event, job: { ...options, data } }, fieldPrefix: /^job\./ }
    return (await call<{ results: T.PublishResult[] }>(this.#connection, 'POST', '/jobs:publish', request))
      .results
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
