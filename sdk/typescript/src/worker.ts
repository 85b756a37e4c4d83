/** Runs handlers on the jobs of a queue. One long poll at a time fetches jobs for all free slots. */

import { setTimeout as sleep } from 'node:timers/promises'

import { Attempt, type AttemptSettings, type Outcomes } from './attempt.js'
import { JOB_LIMITS, type FencedJob } from './batching.js'
import { countThatFits, endOfTick } from './coalescer.js'
import { checkInteger, hasCode, invalidField, messageOf, refuseUnknown } from './errors.js'
import type { JobQueue, Session } from './job-queue.js'
import type { ActiveJob, FetchOptions, JobFilter } from './types.js'
import { JOBS_PER_REQUEST } from './wire.js'

const POLL_MS = 20_000
/** Keeps the lease past the job's expiry, so that the handler's timeout error is the one that is stored. */
const GRACE_MS = 5000
const RECONNECT_MS = 1000
const STOP_TIMEOUT_MS = 30_000
const CONCURRENCY_MAX = 10_000
/** The longest delay of a Node timer. */
const TIMER_MAX_MS = 2 ** 31 - 1
const OPTIONS = [
  ...['concurrency', 'timeoutMs', 'signal', 'onError'],
  ...['minPriority', 'maxPriority', 'groupLimit', 'ignoreGroups']
]

export interface HandlerContext {
  /** Aborts with a `MillpondError` whose code is `handler_timeout`, `lease_lost` or `worker_stopped`. */
  readonly signal: AbortSignal
}

/** Returning completes the job with that output; throwing fails the attempt and stores the error. */
export type Handler<Data, Output> = (
  job: ActiveJob<Data>,
  context: HandlerContext
) => Output | Promise<Output>

/**
 * Returning nothing completes all jobs, and throwing fails all. To settle each job separately, return one result
 * per job, in order, as `Promise.allSettled` does.
 */
export type BatchHandler<Data, Output> = (
  jobs: ActiveJob<Data>[],
  context: HandlerContext
) => void | PromiseSettledResult<Output>[] | Promise<void | PromiseSettledResult<Output>[]>

export interface WorkerOptions extends JobFilter {
  /** Maximum handler calls in flight, 1 to 10,000. Default: 1. */
  concurrency?: number
  /** Abort the handler and fail the attempt after this long. Default and upper bound: the job's `expireInMs`. */
  timeoutMs?: number
  /** Stops the worker gracefully when it aborts. */
  signal?: AbortSignal
  /** Receives failures to fetch or settle, but not errors of the handler. Default: a process warning. */
  onError?: (error: unknown) => void
}

export interface BatchWorkerOptions extends WorkerOptions {
  /** Maximum jobs per call, 1 to 1,000. The worker does not wait for a batch to fill. */
  batchSize: number
}

export interface StopOptions {
  /** How long running handlers may finish. They are then aborted and their jobs released. Default: 30 s. */
  timeoutMs?: number
}

export type Source = AttemptSettings['queue'] &
  Pick<JobQueue, 'fetch'> & {
    completeAndFetch?(completions: string[], options: FetchOptions): Promise<ActiveJob[]>
  }

/** A completion that waits for the next fetch. */
interface Completion {
  json: string
  resolve(stored: boolean): void
}

/** A running worker, from `JobQueue.work` or `JobQueue.workBatches`. It keeps the process alive until it stops. */
export class Worker {
  /** Resolves when the worker has stopped and its jobs are settled. */
  readonly stopped: Promise<void>
  readonly #queue: Source
  readonly #settings: AttemptSettings
  readonly #filter: JobFilter
  readonly #batchSize: number
  readonly #attempts = new Set<Attempt>()
  readonly #stopping = new AbortController()
  readonly #started: Promise<void>
  #freeSlots: number
  #wake: (() => void) | undefined
  /** Set from the moment that all slots are busy until the next fetch. */
  #completions: Completion[] | undefined

  /** @internal */
  static async forJobs<Data>(
    session: Session,
    queue: Source,
    handler: Handler<Data, unknown>,
    options: WorkerOptions
  ) {
    refuseUnknown(options, OPTIONS)
    checkFunction('handler', handler)
    const worker = new Worker(session, queue, { ...options, batchSize: 1 }, async ([job], context) => [
      { status: 'fulfilled', value: await handler(job as ActiveJob<Data>, context) }
    ])
    return worker.#started.then(() => worker)
  }

  /** @internal */
  static async forBatches<Data>(
    session: Session,
    queue: Source,
    handler: BatchHandler<Data, unknown>,
    options: BatchWorkerOptions
  ) {
    refuseUnknown(options, [...OPTIONS, 'batchSize'])
    checkFunction('handler', handler)
    const worker = new Worker(session, queue, options, async (jobs, context) => {
      const count = jobs.length
      return checkOutcomes(await handler(jobs as ActiveJob<Data>[], context), count)
    })
    return worker.#started.then(() => worker)
  }

  private constructor(
    session: Session,
    queue: Source,
    options: BatchWorkerOptions,
    handle: AttemptSettings['handle']
  ) {
    const { concurrency = 1, batchSize, timeoutMs = TIMER_MAX_MS, signal, onError, ...filter } = options
    this.#freeSlots = checkInteger('concurrency', concurrency, 1, CONCURRENCY_MAX)
    this.#batchSize = checkInteger('batchSize', batchSize, 1, JOBS_PER_REQUEST)
    checkInteger('timeoutMs', timeoutMs, 1, TIMER_MAX_MS)
    if (onError !== undefined) checkFunction('onError', onError)
    signal?.throwIfAborted()
    // Deferred, so that a listener that throws does not end the worker.
    const report = (error: unknown) =>
      queueMicrotask(() =>
        onError ? onError(error) : process.emitWarning(`worker of ${queue.name}: ${messageOf(error)}`)
      )
    this.#queue = queue
    this.#filter = filter
    const complete = (job: FencedJob) => this.#complete(job)
    this.#settings = { queue, batcher: session.batcher, complete, handle, timeoutMs, report }

    const stop = () => void this.stop()
    signal?.addEventListener('abort', stop)
    session.workers.add(this)
    // The first fetch does not wait, so a missing queue or an invalid filter fails the start.
    this.#started = this.#fetch(0)
    this.stopped = this.#started
      .then(
        () => this.#run(),
        () => {}
      )
      .finally(() => {
        signal?.removeEventListener('abort', stop)
        session.workers.delete(this)
      })
  }

  /** Stops fetching and waits for running handlers. A later call can shorten the wait. */
  async stop(options: StopOptions = {}): Promise<void> {
    refuseUnknown(options, ['timeoutMs'])
    const timeoutMs = checkInteger('timeoutMs', options.timeoutMs ?? STOP_TIMEOUT_MS, 0, TIMER_MAX_MS)
    this.#stopping.abort()
    this.#wake?.()
    const timer = setTimeout(() => this.#attempts.forEach((attempt) => attempt.abandon()), timeoutMs)
    await this.stopped
    clearTimeout(timer)
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopping
    while (!signal.aborted) {
      if (this.#completions || this.#freeSlots === 0) {
        await this.#refill()
        continue
      }
      try {
        await this.#fetch(POLL_MS)
      } catch (error) {
        if (error === signal.reason || hasCode(error, 'closed')) break
        this.#settings.report(error)
        await sleep(RECONNECT_MS, undefined, { signal }).catch(() => {})
      }
    }
    for (const completion of this.#takeCompletions()) completion.resolve(false)
    await Promise.all([...this.#attempts].map((attempt) => attempt.settled))
  }

  async #fetch(waitMs: number): Promise<void> {
    await this.#beginAll(await this.#queue.fetch({ ...this.#fetchOptions(), waitMs }))
  }

  /** Waits for handlers to finish, then completes their jobs and fetches the next ones in one request. */
  async #refill(): Promise<void> {
    if (this.#freeSlots === 0 && !this.#completions?.length)
      await new Promise<void>((resolve) => (this.#wake = resolve))
    // Handlers that finish in the same tick share the request.
    await endOfTick()
    const completions = this.#takeCompletions()
    const fits = completions.length > 0 && countThatFits(completions, JOB_LIMITS) === completions.length
    let jobs: ActiveJob[] | undefined
    if (fits) {
      const texts = completions.map(({ json }) => json)
      // After a failure or a stop, the separate calls retry and report what is wrong.
      jobs = await this.#queue.completeAndFetch?.(texts, this.#fetchOptions()).catch(() => undefined)
    }
    for (const completion of completions) completion.resolve(jobs !== undefined)
    if (jobs) await this.#beginAll(jobs).catch((error) => this.#settings.report(error))
  }

  #takeCompletions(): Completion[] {
    const completions = this.#completions ?? []
    this.#completions = undefined
    return completions
  }

  async #complete(job: FencedJob): Promise<void> {
    const stored = await new Promise<boolean>((resolve) => {
      if (!this.#completions) return resolve(false)
      this.#completions.push({ json: JSON.stringify(job), resolve })
      this.#wake?.()
    })
    if (!stored) await this.#settings.batcher.complete(this.#queue.name, job)
  }

  #fetchOptions(): FetchOptions {
    const calls = Math.min(this.#freeSlots, Math.floor(JOBS_PER_REQUEST / this.#batchSize))
    const { signal } = this.#stopping
    return { ...this.#filter, maxJobs: calls * this.#batchSize, graceMs: GRACE_MS, signal }
  }

  async #beginAll(jobs: ActiveJob[]): Promise<void> {
    while (jobs.length > 0 && !this.#stopping.signal.aborted) this.#begin(jobs.splice(0, this.#batchSize))
    if (this.#freeSlots === 0) this.#completions = []
    await this.#queue.release(jobs)
  }

  #begin(jobs: ActiveJob[]): void {
    const attempt = new Attempt(this.#settings, jobs)
    this.#freeSlots -= 1
    this.#attempts.add(attempt)
    // The slot is free before the jobs are settled, so the settlement and the next fetch can share a commit.
    void attempt.handled.then(() => {
      this.#freeSlots += 1
      this.#wake?.()
    })
    void attempt.settled.then(() => this.#attempts.delete(attempt))
  }
}

function checkFunction(field: string, value: unknown): void {
  if (typeof value !== 'function') throw invalidField(field, value, 'a function')
}

function checkOutcomes(result: void | Outcomes, count: number): void | Outcomes {
  const valid = (outcome?: { status?: string }) =>
    outcome?.status === 'fulfilled' || outcome?.status === 'rejected'
  if (result === undefined || (Array.isArray(result) && result.length === count && result.every(valid)))
    return result
  throw invalidField("the handler's result", result, `undefined or ${count} results of Promise.allSettled`)
}
