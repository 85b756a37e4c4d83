/** Discovers the pools of the environment and keeps a worker on each of their queues. */

import { setTimeout as sleep } from 'node:timers/promises'

import { call, pages } from '../api.js'
import { hasCode, messageOf } from '../errors.js'
import type { Session } from '../job-queue.js'
import type { ActiveJob, JobQueueInfo } from '../types.js'
import { Worker, type Source } from '../worker.js'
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
      this.#discovery,
      ...[...this.#session.workers].map((worker) => worker.stop({ timeoutMs }))
    ])
  }

  async #run(): Promise<void> {
    while (!this.#stopping.signal.aborted) {
      const { signal } = (this.#wake = new AbortController())
      await this.#discover().catch((error) => this.#report('cannot list the work pools', error))
      await sleep(DISCOVERY_INTERVAL_MS, undefined, { signal }).catch(() => {})
    }
  }

  async #discover(): Promise<void> {
    const { signal } = this.#stopping
    const listed = pages<'jobQueues', JobQueueInfo>('jobQueues', (pageToken) =>
      call(this.#session.connection, 'GET', '/jobQueues', { query: { pageSize: 1000, pageToken }, signal })
    )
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
    const queue = this.#stores.pools.queue(name)
    const settledBySql = (this.#stores.database && role !== 'reportFailure') || undefined
    const started = new WeakSet<object>()
    const source: Source = {
      name,
      fetch: (options) => queue.fetch({ ...options, settledBySql }),
      touch: async (jobs) => {
        const [{ id, leaseGeneration }] = jobs as [ActiveJob]
        return (await this.#session.batcher.touch(name, { id, lease_generation: leaseGeneration }))
          ? [id]
          : []
      },
      fail: (jobs, options) => queue.fail(jobs, options),
      // An action that a stop abandons may have had its effect, so it uses its attempt.
      release: async (jobs) => {
        const all = [jobs].flat() as ActiveJob[]
        const used = all.filter((job) => started.has(job) && !job.rerunLost)
        await queue.fail(used, { output: STOPPED })
        return queue.release(all.filter((job) => !used.includes(job)))
      }
    }
    const handler = (job: ActiveJob, { signal }: { signal: AbortSignal }) => {
      started.add(job)
      return this.#handlers[role](job, signal)
    }
    return Worker.forJobs(this.#session, source, handler, {
      // The server enforces each pool's parallelism, so a change needs no new worker.
      concurrency: role === 'runTask' ? PARALLELISM_MAX : COMPANION_CONCURRENCY,
      onError: (error) => this.#report(`queue ${name}`, error)
    })
  }

  #report(subject: string, error: unknown): void {
    // The next discovery stops the worker of a deleted queue.
    if (hasCode(error, 'queue_not_found') || (error as Error).name === 'AbortError') return
    this.#log(`${subject}: ${forLog(messageOf(error))}`)
  }
}
