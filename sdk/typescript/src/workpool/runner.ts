/** Discovers the pools of the environment and keeps a worker on each of their queues. */

import { now, sleep, until } from '../base/clock.js'
import { hasCode, messageOf } from '../base/errors.js'
import { STOP_MARGIN_MS } from '../http/retry.js'
import { list } from '../http/api.js'
import type { ActiveJob, JobQueueInfo } from '../wire/types.js'
import type { WorkerKind } from '../worker/attempt.js'
import type { Lease } from '../worker/lease.js'
import { NATIVE_KIND } from '../worker/native-kind.js'
import type { Session } from '../worker/session.js'
import { Worker } from '../worker/worker.js'
import type { Handlers } from './handlers.js'
import { PARALLELISM_MAX } from './options.js'
import { FAILURE_QUEUE, isPool, notificationQueue } from './pools.js'
import { forLog } from './task.js'
import type { Stores } from './transaction.js'

const DISCOVERY_INTERVAL_MS = 1000
/** Notifications per pool, and failure records, that one process handles at a time. */
const COMPANION_CONCURRENCY = 64
const STOPPED = { message: 'the process stopped before the action finished' }

type Role = 'runTask' | 'notify' | 'reportFailure'

export class Runner {
  readonly #session: Session
  readonly #stores: Stores
  readonly #handlers: Handlers
  readonly #log: (line: string) => void
  readonly #workers = new Map<string, Worker>()
  readonly #stopping = new AbortController()
  readonly #discovery: Promise<void>
  #wake = new AbortController()

  constructor(session: Session, stores: Stores, handlers: Handlers, log: (line: string) => void) {
    this.#session = session
    this.#stores = stores
    this.#handlers = handlers
    this.#log = log
    this.#discovery = this.#run()
  }

  /** Looks for pools now instead of at the next interval. */
  wake(): void {
    this.#wake.abort()
  }

  async stop(timeoutMs: number): Promise<void> {
    this.#stopping.abort()
    this.wake()
    await Promise.all([
      until(now() + timeoutMs + STOP_MARGIN_MS, this.#discovery),
      ...[...this.#session.workers].map((worker) => worker.stop({ timeoutMs }))
    ])
  }

  async #run(): Promise<void> {
    while (!this.#stopping.signal.aborted) {
      this.#wake = new AbortController()
      const { signal } = this.#wake
      await this.#discover().catch((error) => this.#report('cannot list the work pools', error))
      await sleep(DISCOVERY_INTERVAL_MS, signal)
    }
  }

  async #discover(): Promise<void> {
    const { signal } = this.#stopping
    const request = { query: { pageSize: 1000 }, signal, untraced: true }
    const listed = list<JobQueueInfo>(this.#session.connection, '/jobQueues', 'jobQueues', request)
    const existing = new Set<string>()
    const roles = new Map<string, Role>()
    for await (const queue of listed) {
      existing.add(queue.id)
      if (isPool(queue)) roles.set(queue.id, 'runTask').set(notificationQueue(queue.id), 'notify')
    }
    if (roles.size > 0 || existing.has(FAILURE_QUEUE)) roles.set(FAILURE_QUEUE, 'reportFailure')
    for (const [name, worker] of this.#workers) {
      if (roles.has(name) && existing.has(name)) continue
      this.#workers.delete(name)
      void worker.stop()
    }
    const starts = [...roles].map(async ([name, role]) => {
      try {
        if (!existing.has(name)) await this.#stores.pools.ensureCompanion(name)
        if (!this.#workers.has(name) && !signal.aborted) this.#workers.set(name, await this.#work(name, role))
      } catch (error) {
        this.#report(`queue ${name}`, error)
      }
    })
    await Promise.all(starts)
  }

  #work(name: string, role: Role): Promise<Worker> {
    const kind: WorkerKind<ActiveJob> = {
      ...NATIVE_KIND,
      abortsOn: 'loss',
      settledBySql: (this.#stores.database && role !== 'reportFailure') || undefined,
      run: async ([lease], attempt) => [await this.#handlers[role](lease as Lease<ActiveJob>, attempt.signal())],
      // An action that a stop abandons may have had its effect, so it uses its attempt.
      stopped: (job) => (job.rerunLost ? { verb: 'release' } : { verb: 'fail', output: STOPPED })
    }
    return Worker.start(this.#session, name, kind, {
      batchSize: 1,
      // The server enforces each pool's parallelism, so a change needs no new worker.
      concurrency: role === 'runTask' ? PARALLELISM_MAX : COMPANION_CONCURRENCY,
      onError: (error) => this.#report(`queue ${name}`, error)
    })
  }

  #report(subject: string, error: unknown): void {
    if (this.#stopping.signal.aborted && hasCode(error, 'closed')) return
    // The next discovery stops the worker of a deleted queue.
    if (hasCode(error, 'queue_not_found') || (error as Error).name === 'AbortError') return
    this.#log(`${subject}: ${forLog(messageOf(error))}`)
  }
}
