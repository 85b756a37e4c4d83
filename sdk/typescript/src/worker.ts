/** Runs handlers on the jobs of a queue. One fetch at a time fills all free slots, and carries the completions. */

import { Attempt, TerminalError, type Rules, type Task } from './attempt.js'
import { JOB_LIMITS, type FencedJob } from './batching.js'
import { defer, endOfTick, now, sleep, TIMER_MAX_MS, until } from './clock.js'
import { countThatFits } from './coalescer.js'
import { fromWire, rethrowWithClientField, toWire } from './convert.js'
import { checkInteger, hasCode, invalidField, messageOf, MillpondError, refuseUnknown } from './errors.js'
import type { Fetched } from './fetcher.js'
import { GRACE_MS, type Lease, type Settlement } from './lease.js'
import { STOP_MARGIN_MS } from './retry.js'
import type { Session } from './session.js'
import { storedError } from './stored-error.js'
import type { ActiveJob, JobFilter } from './types.js'
import type { Watch } from './watcher.js'
import { JOBS_PER_REQUEST, LONG_POLL, type FetchRequest, type WatchFilter } from './wire.js'

const RECONNECT_MS = 1000
const STOP_TIMEOUT_MS = 30_000
const CONCURRENCY_MAX = 10_000
const OPTIONS = [
  ...['concurrency', 'timeoutMs', 'signal', 'onError'],
  ...['minPriority', 'maxPriority', 'groupLimit', 'ignoreGroups']
]

export interface HandlerContext {
  /** Aborts with a `MillpondError` whose code is `handler_timeout`, `lease_lost` or `worker_stopped`. */
  readonly signal: AbortSignal
}

export interface BatchHandlerContext extends HandlerContext {
  /**
   * Returns the signal of one job of the batch. It aborts with `signal`, and earlier if that job times out or loses
   * its lease while others go on. The job can then run elsewhere, and the handler's result for it is discarded.
   */
  readonly signalOf: (job: { id: string }) => AbortSignal
}

/** Returning completes the job with that output; throwing fails the attempt and stores the error. */
export type Handler<Data, Output> = (
  job: ActiveJob<Data>,
  context: HandlerContext
) => Output | Promise<Output>

/**
 * Returning nothing completes all jobs, and throwing fails all. To settle each job separately, return one result
 * per job, in order, as `Promise.allSettled` does. Give `BatchHandlerContext` as `Context` to use `signalOf`.
 */
export type BatchHandler<Data, Output, Context = HandlerContext> = (
  jobs: ActiveJob<Data>[],
  context: Context
) => void | PromiseSettledResult<Output>[] | Promise<void | PromiseSettledResult<Output>[]>

export interface WorkerOptions extends JobFilter {
  /** Maximum handler calls in flight, 1 to 10,000. Default: 1. */
  concurrency?: number
  /** Abort the handler and fail the attempt after this long. Default and upper bound: the job's `expireInMs`. */
  timeoutMs?: number
  /** Stops the worker gracefully when it aborts. */
  signal?: AbortSignal
  /** Receives lost leases and failures to fetch or settle, but not errors of the handler. Default: a process warning. */
  onError?: (error: unknown) => void
}

export interface BatchWorkerOptions extends WorkerOptions {
  /** Maximum jobs per call, 1 to 1,000. The worker does not wait for a batch to fill. */
  batchSize: number
}

export interface StopOptions {
  /**
   * How long running handlers may finish. They are then aborted, and the server has 1 s more to take their jobs
   * back. Default: 30 s.
   */
  timeoutMs?: number
}

/** @internal What a worker does with its jobs. */
export interface Program extends Task<ActiveJob> {
  /** Default: the job is released. */
  stopped?(job: ActiveJob): Settlement
  settledBySql?: boolean
}

/** A completion that waits for the next fetch. */
interface Completion {
  id: string
  json: string
  /** `undefined` if it was not sent. */
  resolve(stored: boolean | undefined): void
  reject(error: unknown): void
}

/** A running worker, from `JobQueue.work` or `JobQueue.workBatches`. It keeps the process alive until it stops. */
export class Worker {
  /** Resolves when the worker has stopped and its jobs are settled, or a stop has timed out. */
  readonly stopped: Promise<void>
  readonly #rules: Rules<ActiveJob>
  readonly #program: Program
  readonly #watch: Watch
  readonly #request: FetchRequest
  readonly #batchSize: number
  readonly #attempts = new Set<Attempt<ActiveJob>>()
  readonly #stopping = new AbortController()
  readonly #started: Promise<void>
  #freeSlots: number
  /** Whether the last fetch returned all that it asked for, so that more jobs are likely. */
  #backlog = false
  #wake: (() => void) | undefined
  #giveUp!: () => void
  /** Set while no fetch is in flight. */
  #completions: Completion[] | undefined

  /** @internal */
  static async forJobs<Data>(
    session: Session,
    queue: string,
    handler: Handler<Data, unknown>,
    options: WorkerOptions
  ) {
    refuseUnknown(options, OPTIONS)
    checkFunction('handler', handler)
    const run: Program['run'] = async ([lease], attempt) => [
      { verb: 'complete', output: await handler(lease?.job as ActiveJob<Data>, contextOf(attempt)) }
    ]
    return Worker.start(session, queue, { run }, { ...options, batchSize: 1 })
  }

  /** @internal */
  static async forBatches<Data>(
    session: Session,
    queue: string,
    handler: BatchHandler<Data, unknown, BatchHandlerContext>,
    options: BatchWorkerOptions
  ) {
    refuseUnknown(options, [...OPTIONS, 'batchSize'])
    checkFunction('handler', handler)
    const run: Program['run'] = async (leases, attempt) => {
      const jobs = leases.map(({ job }) => job as ActiveJob<Data>)
      return settlementsOf(await handler(jobs, batchContextOf(attempt)), leases)
    }
    return Worker.start(session, queue, { run }, options)
  }

  /** @internal */
  static async start(session: Session, queue: string, program: Program, options: BatchWorkerOptions) {
    const worker = new Worker(session, queue, program, options)
    return worker.#started.then(() => worker)
  }

  private constructor(session: Session, queue: string, program: Program, options: BatchWorkerOptions) {
    const { concurrency = 1, batchSize, timeoutMs = TIMER_MAX_MS, signal, onError, ...filters } = options
    this.#freeSlots = checkInteger('concurrency', concurrency, 1, CONCURRENCY_MAX)
    this.#batchSize = checkInteger('batchSize', batchSize, 1, JOBS_PER_REQUEST)
    checkInteger('timeoutMs', timeoutMs, 1, TIMER_MAX_MS)
    if (onError !== undefined) checkFunction('onError', onError)
    signal?.throwIfAborted()
    const filter = toWire<WatchFilter>(filters)
    const grace = `${GRACE_MS / 1000}s`
    this.#request = { ...filter, include_metadata: true, grace, settled_by_sql: program.settledBySql }
    this.#program = program
    this.#rules = {
      ...{ session, queue, failure, timeoutError, signals: 'call' },
      timeoutMs: (job) => Math.min(timeoutMs, job.expireInMs),
      stopped: (job) => program.stopped?.(job) ?? { verb: 'release' },
      completeWithFetch: (job) => this.#completeWithFetch(job),
      report: (error) =>
        defer(() =>
          onError ? onError(error) : process.emitWarning(`worker of ${queue}: ${messageOf(error)}`)
        )
    }
    this.#watch = session.watchers.add(queue, concurrency, () => filter)

    const stop = () => void this.stop()
    signal?.addEventListener('abort', stop)
    session.workers.add(this)
    // The first fetch does not wait, so a missing queue or an invalid filter fails the start.
    this.#started = this.#fetch(false)
    const drained = this.#started.then(
      () => this.#run(),
      () => this.#watch.close()
    )
    this.stopped = Promise.race([drained, new Promise<void>((resolve) => (this.#giveUp = resolve))]).finally(
      () => {
        signal?.removeEventListener('abort', stop)
        session.workers.delete(this)
      }
    )
  }

  /** Stops fetching and waits for running handlers. A later call can shorten the wait. */
  async stop(options: StopOptions = {}): Promise<void> {
    const deadline = now() + stopTimeoutMs(options)
    this.#stopping.abort()
    this.#watch.withdraw()
    this.#wake?.()
    if (await until(deadline, this.stopped)) return
    for (const attempt of this.#attempts) attempt.interrupt()
    if (await until(now() + STOP_MARGIN_MS, this.stopped)) return
    for (const attempt of this.#attempts) attempt.giveUp()
    void this.#watch.close()
    this.#giveUp()
    await this.stopped
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopping
    while (!signal.aborted) {
      try {
        await this.#step()
      } catch (error) {
        if (error === signal.reason || hasCode(error, 'closed')) break
        this.#rules.report(error)
        this.#backlog = false
        await sleep(RECONNECT_MS, signal)
      }
    }
    await Promise.all([...this.#attempts].map((attempt) => attempt.settled))
    // The jobs of an abandoned fetch would otherwise stay active until they expire.
    await this.#watch.fetcher.drain()
    await this.#watch.close()
  }

  /** Waits until a handler finishes or the queue has a job, and fetches. */
  async #step(): Promise<void> {
    const completions: Completion[] = (this.#completions = [])
    let ready = this.#backlog
    try {
      if (this.#freeSlots === 0) await new Promise<void>((resolve) => (this.#wake = resolve))
      else ready ||= await this.#watch.wait(this.#maxJobs())
      // Handlers that finish in the same tick share the request.
      await endOfTick()
    } catch (error) {
      for (const completion of completions) completion.resolve(undefined)
      throw error
    } finally {
      this.#completions = undefined
    }
    const running = !this.#stopping.signal.aborted && this.#freeSlots > 0
    if (running && completions.length > 0 && countThatFits(completions, JOB_LIMITS) === completions.length)
      return this.#completeAndFetch(completions)
    for (const completion of completions) completion.resolve(undefined)
    if (running && ready) await this.#fetch(!this.#backlog && !this.#watch.fetcher.supported)
  }

  /** `longPoll` is for a server without watches. */
  async #fetch(longPoll: boolean): Promise<void> {
    const { signal } = this.#stopping
    const request = { ...this.#request, max_jobs: this.#maxJobs(), wait: longPoll ? LONG_POLL : undefined }
    const fetching = this.#watch.fetcher.fetch(
      this.#rules.queue,
      request,
      longPoll ? { signal } : { stopping: signal }
    )
    this.#beginAll(await fetching.catch(rethrowWithClientField), request.max_jobs)
  }

  async #completeAndFetch(completions: Completion[]): Promise<void> {
    const request = { ...this.#request, max_jobs: this.#maxJobs() }
    const texts = completions.map(({ json }) => json)
    let fetched: Fetched
    try {
      fetched = await this.#watch.fetcher.completeAndFetch(this.#rules.queue, texts, request)
    } catch (error) {
      // The separate calls retry, and report what is wrong.
      for (const completion of completions) completion.reject(error)
      return
    }
    const completed = new Set(fetched.completedIds)
    for (const completion of completions) completion.resolve(completed.has(completion.id))
    this.#beginAll(fetched, request.max_jobs)
  }

  #completeWithFetch(job: FencedJob): Promise<boolean | undefined> | undefined {
    const completions = this.#completions
    // The response cannot tell two attempts of one job apart, and an earlier one is no longer in `leases`.
    if (!completions || this.#rules.session.leases.get(job.id)?.job.leaseGeneration !== job.lease_generation)
      return
    const json = JSON.stringify(job)
    this.#interrupt()
    return new Promise((resolve, reject) => completions.push({ id: job.id, json, resolve, reject }))
  }

  /** Ends the wait of `#step`. */
  #interrupt(): void {
    this.#watch.wake(false)
    this.#wake?.()
  }

  #maxJobs(): number {
    return Math.min(this.#freeSlots, Math.floor(JOBS_PER_REQUEST / this.#batchSize)) * this.#batchSize
  }

  #beginAll({ jobs: fetched, sentAt }: Fetched, maxJobs: number): void {
    const jobs = fromWire<ActiveJob[]>(fetched)
    this.#backlog = jobs.length === maxJobs
    this.#watch.announce()
    while (jobs.length > 0) {
      const task = this.#stopping.signal.aborted ? undefined : this.#program
      const attempt = new Attempt(this.#rules, jobs.splice(0, this.#batchSize), sentAt, task)
      this.#freeSlots -= 1
      this.#attempts.add(attempt)
      // The slot is free before the jobs are settled, so the settlement and the next fetch can share a commit.
      void attempt.handled.then(() => {
        this.#freeSlots += 1
        this.#interrupt()
      })
      void attempt.settled.then(() => this.#attempts.delete(attempt))
    }
  }
}

/** @internal Returns the timeout of a stop. */
export function stopTimeoutMs(options: StopOptions): number {
  refuseUnknown(options, ['timeoutMs'])
  return checkInteger('timeoutMs', options.timeoutMs ?? STOP_TIMEOUT_MS, 0, TIMER_MAX_MS)
}

function failure(reason: unknown): Settlement {
  return { verb: reason instanceof TerminalError ? 'terminal' : 'fail', output: storedError(reason) }
}

function timeoutError(timeoutMs: number): Error {
  return new MillpondError('handler_timeout', `the handler timed out after ${timeoutMs} ms`)
}

function contextOf(attempt: Attempt<ActiveJob>): HandlerContext {
  return {
    get signal() {
      return attempt.signal()
    }
  }
}

function batchContextOf(attempt: Attempt<ActiveJob>): BatchHandlerContext {
  let leases: Map<string, Lease<ActiveJob>> | undefined
  const signalOf: BatchHandlerContext['signalOf'] = (job) => {
    const lease = (leases ??= new Map(attempt.leases.map((lease) => [lease.job.id, lease]))).get(job?.id)
    if (!lease) throw invalidField('job', job?.id ?? job, 'a job of this batch')
    return attempt.signal(lease)
  }
  return Object.assign(contextOf(attempt), { signalOf })
}

function checkFunction(field: string, value: unknown): void {
  if (typeof value !== 'function') throw invalidField(field, value, 'a function')
}

function settlementsOf(result: void | PromiseSettledResult<unknown>[], leases: Lease[]): Settlement[] {
  if (result === undefined) return leases.map(() => ({ verb: 'complete' }))
  const valid = (outcome?: { status?: string }) =>
    outcome?.status === 'fulfilled' || outcome?.status === 'rejected'
  if (!Array.isArray(result) || result.length !== leases.length || !result.every(valid))
    throw invalidField(
      "the handler's result",
      result,
      `undefined or ${leases.length} results of Promise.allSettled`
    )
  return result.map((outcome) =>
    outcome.status === 'fulfilled' ? { verb: 'complete', output: outcome.value } : failure(outcome.reason)
  )
}
