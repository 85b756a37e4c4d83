/** One call of a worker's handler: its timeout, its heartbeats and the settlement of its jobs. */

import { setTimeout as sleep } from 'node:timers/promises'
import { serializeError } from 'serialize-error'

import type { FencedJob, JobBatcher } from './batching.js'
import { errorText } from './error-text.js'
import { messageOf, MillpondError } from './errors.js'
import type { JobQueue } from './job-queue.js'
import type { ActiveJob } from './types.js'

/** Heartbeats per heartbeat interval, so that one late heartbeat does not end the lease. */
const HEARTBEATS = 3
const SETTLE_RETRY_MS = 1000

/** Thrown by a handler, fails the job without using its remaining retries. */
export class TerminalError extends Error {
  override readonly name: string = 'TerminalError'
}

/** Returned by a handler that has settled its job itself, or that lets the lease expire. */
export const NO_SETTLEMENT = Symbol('no settlement')

export type Outcomes = PromiseSettledResult<unknown>[]

export interface AttemptSettings {
  queue: Pick<JobQueue, 'name' | 'touch' | 'release' | 'fail'>
  batcher: JobBatcher
  complete(job: FencedJob): Promise<unknown>
  /** Returns the outcome of each job, or undefined if all succeeded without output. */
  handle(jobs: ActiveJob[], context: { signal: AbortSignal }): Promise<Outcomes | void>
  timeoutMs: number
  report(error: unknown): void
}

export class Attempt {
  /** Resolves when the handler has ended or was aborted. */
  readonly handled: Promise<unknown>
  /** Resolves when the jobs are settled, or settling has failed and was reported. */
  readonly settled: Promise<void>
  readonly #settings: AttemptSettings
  readonly #controller = new AbortController()
  readonly #expires: number
  /** The jobs whose leases are still held. */
  #jobs: ActiveJob[]
  #end!: (outcomes: Outcomes | 'release') => void
  #running = true
  #abandoned = false

  constructor(settings: AttemptSettings, jobs: ActiveJob[]) {
    this.#settings = settings
    this.#jobs = jobs
    const expireInMs = Math.min(...jobs.map((job) => job.expireInMs))
    this.#expires = performance.now() + expireInMs
    const ended = new Promise<Outcomes | 'release'>((resolve) => (this.#end = resolve))
    const rejectAll = (reason: unknown): Outcomes => jobs.map(() => ({ status: 'rejected', reason }))

    const timeoutMs = Math.min(settings.timeoutMs, expireInMs)
    const timeout = setTimeout(() => {
      const error = new MillpondError('handler_timeout', `the handler timed out after ${timeoutMs} ms`)
      this.#abort(error, rejectAll(error))
    }, timeoutMs)
    const heartbeatMs = Math.min(...jobs.map((job) => job.heartbeatMs ?? Infinity))
    const heartbeat = heartbeatMs < Infinity ? this.#startHeartbeats(heartbeatMs / HEARTBEATS) : undefined

    // The handler gets a copy, because it may reorder or empty the array.
    settings.handle([...jobs], contextOf(this.#controller)).then(
      (outcomes) => this.#end(outcomes ?? jobs.map(() => ({ status: 'fulfilled', value: undefined }))),
      (reason) => this.#end(rejectAll(reason))
    )
    this.handled = ended
    this.settled = ended.then(async (outcomes) => {
      this.#running = false
      clearTimeout(timeout)
      clearInterval(heartbeat)
      if (outcomes === 'release')
        await settings.queue.release(this.#jobs).catch((error) => settings.report(error))
      else
        await Promise.all(outcomes.map((outcome, index) => this.#settle(jobs[index] as ActiveJob, outcome)))
    })
  }

  /** Aborts a handler that is still running and returns its jobs to the queue. */
  abandon(): void {
    this.#abandoned = true
    this.#abort(
      new MillpondError('worker_stopped', 'the worker stopped before the handler finished'),
      'release'
    )
  }

  #abort(reason: MillpondError, outcomes: Outcomes | 'release'): void {
    if (!this.#running) return
    this.#end(outcomes)
    this.#controller.abort(reason)
  }

  #startHeartbeats(intervalMs: number): NodeJS.Timeout {
    let inFlight = false
    return setInterval(() => {
      if (inFlight) return
      inFlight = true
      this.#touch()
        .catch((error) => this.#settings.report(error))
        .finally(() => (inFlight = false))
    }, intervalMs)
  }

  async #touch(): Promise<void> {
    const active = new Set(await this.#settings.queue.touch(this.#jobs))
    this.#jobs = this.#jobs.filter((job) => active.has(job.id))
    if (this.#jobs.length > 0) return
    this.#abort(
      new MillpondError('lease_lost', 'the job expired, or was cancelled, deleted or settled elsewhere'),
      []
    )
  }

  async #settle(job: ActiveJob, outcome: PromiseSettledResult<unknown>): Promise<void> {
    if (outcome.status === 'fulfilled' && outcome.value === NO_SETTLEMENT) return
    const reason: unknown = outcome.status === 'rejected' ? outcome.reason : undefined
    const verb =
      outcome.status === 'fulfilled' ? 'complete' : reason instanceof TerminalError ? 'terminal' : 'fail'
    try {
      await this.#store(job, verb, outcome.status === 'fulfilled' ? outcome.value : storedError(reason))
    } catch (error) {
      this.#settings.report(error)
      // An output that is too large or not JSON must not make a finished job run again.
      const invalidOutput = !(error instanceof MillpondError) || error.status === 400 || error.status === 413
      if (!invalidOutput) return
      const output = outcome.status === 'rejected' ? { message: errorText(reason) } : undefined
      await this.#store(job, verb, output).catch((error) => this.#settings.report(error))
    }
  }

  /** Settles one job. Outlasts a server outage for as long as the lease could. */
  async #store(job: ActiveJob, verb: 'complete' | 'fail' | 'terminal', output: unknown): Promise<unknown> {
    const { queue, batcher } = this.#settings
    const fenced = { id: job.id, lease_generation: job.leaseGeneration, output }
    for (;;) {
      try {
        if (verb === 'terminal') return await queue.fail(job, { output, terminal: true })
        return await (verb === 'fail' ? batcher.fail(queue.name, fenced) : this.#settings.complete(fenced))
      } catch (error) {
        const retryable = error instanceof MillpondError && error.retryable
        if (!retryable || this.#abandoned || performance.now() > this.#expires) throw error
        await sleep(SETTLE_RETRY_MS)
      }
    }
  }
}

/** Node creates a controller's signal on first use. That costs more than a short job, and most handlers never use it. */
function contextOf(controller: AbortController): { signal: AbortSignal } {
  return {
    get signal() {
      return controller.signal
    }
  }
}

function storedError(reason: unknown): unknown {
  // A failed connection to a host with several addresses has no message of its own.
  if (reason instanceof AggregateError) return { ...serializeError(reason), message: messageOf(reason) }
  return typeof reason === 'object' && reason !== null
    ? serializeError(reason)
    : { message: messageOf(reason) }
}
