/** The job queues behind the pools: their names, their creation and their parallelism. */

import { hasCode, MillpondError, unlessMissing } from '../base/errors.js'
import { call } from '../http/api.js'
import { JobQueue } from '../queues/job-queue.js'
import { anyQueuePath } from '../wire/paths.js'
import type { JobQueueInfo } from '../wire/types.js'
import type { Session } from '../worker/session.js'
import { LEASE_MAX_MS, SPAN_MAX_MS, type PoolSettings } from './options.js'

/** The dead-letter queue of every pool. Its jobs are the failure records. */
export const FAILURE_QUEUE = 'workpool~failures'
/** Marks a job queue as a pool. The value is the version of the task format. */
const ANNOTATIONS = { workpool: '1' }
const DEFAULTS = { retryLimit: 0, expireInMs: LEASE_MAX_MS, retentionMs: SPAN_MAX_MS }
const HEARTBEAT_MS = 30_000

export function notificationQueue(pool: string): string {
  return `${pool}~done`
}

export function isPool(queue: JobQueueInfo): boolean {
  return queue.spec.annotations.workpool === ANNOTATIONS.workpool
}

export class Pools {
  /** Called when this process first uses a pool. */
  onNewPool: (() => void) | undefined
  readonly #session: Session
  readonly #known = new Map<string, { uid: string; sweepMs: number }>()
  /** The last unfinished `configure` of each pool. */
  readonly #updates = new Map<string, { settings: PoolSettings; done: Promise<string> }>()

  constructor(session: Session) {
    this.#session = session
  }

  queue(name: string): JobQueue {
    return new JobQueue(this.#session, name)
  }

  /** Returns a pool's job queue, or undefined if it does not exist. */
  async find(name: string): Promise<JobQueueInfo | undefined> {
    const queue = await unlessMissing(this.queue(name).get())
    return queue && checkIsPool(queue)
  }

  /** Creates the queue of the failure records or of a pool's notifications, unless it exists. */
  ensureCompanion(name: string, heartbeatMs = HEARTBEAT_MS): Promise<JobQueueInfo> {
    return this.queue(name).ensure({ ...DEFAULTS, rerunLost: true, heartbeatMs })
  }

  /** Creates the pool if necessary, sets its parallelism and returns its `uid`. Calls apply in order. */
  configure(settings: PoolSettings): Promise<string> {
    const last = this.#updates.get(settings.name)
    if (last && haveSameLimits(last.settings, settings)) return last.done
    const apply = () => this.#apply(settings)
    const done: Promise<string> = (last ? last.done.then(apply, apply) : apply()).finally(() => {
      if (this.#updates.get(settings.name)?.done === done) this.#updates.delete(settings.name)
    })
    this.#updates.set(settings.name, { settings, done })
    return done
  }

  /** Reads the limit every time, because another process may have changed it. */
  async #apply({ name, maxParallelism, sweepMs }: PoolSettings): Promise<string> {
    const { connection } = this.#session
    const path = anyQueuePath(name)
    const current = await unlessMissing(
      connection.request<{ uid: string; spec: { concurrency_max?: number } }>('GET', path)
    ).catch((error: unknown) => {
      // Until the job queue exists, this route checks its name against the stricter rules of a plain queue.
      if (!hasCode(error, 'invalid_field') || error.field !== 'queue') throw error
    })
    let known = this.#known.get(name)
    if (!known || known.uid !== current?.uid || known.sweepMs !== sweepMs) {
      known = { uid: await this.#ensure(name, sweepMs), sweepMs }
      this.#known.set(name, known)
      this.onNewPool?.()
    }
    if (current?.spec.concurrency_max !== maxParallelism) {
      const request = { query: { updateMask: 'spec.concurrency_max' }, idempotent: true }
      await call(connection, 'PATCH', path, {
        ...request,
        body: { spec: { concurrencyMax: maxParallelism } }
      })
    }
    return known.uid
  }

  /** Creates the pool last, so that a snapshot that includes it also includes its companions. */
  async #ensure(name: string, sweepMs: number): Promise<string> {
    const existing = await this.find(name)
    await Promise.all([this.ensureCompanion(FAILURE_QUEUE), this.ensureCompanion(notificationQueue(name), sweepMs)])
    const options = { ...DEFAULTS, deadLetter: FAILURE_QUEUE, annotations: ANNOTATIONS }
    return (existing ?? (await this.queue(name).ensure(options))).uid
  }
}

function haveSameLimits(a: PoolSettings, b: PoolSettings): boolean {
  return a.maxParallelism === b.maxParallelism && a.sweepMs === b.sweepMs
}

function checkIsPool(queue: JobQueueInfo): JobQueueInfo {
  if (isPool(queue)) return queue
  throw new MillpondError('unsuited_resource', `${queue.id} is a job queue but not a work pool; choose another name`)
}
