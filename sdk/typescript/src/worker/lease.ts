/**
 * A worker's lease on one job. Only the server can say that it has ended, because the server extends leases after an
 * outage. So heartbeats and settlements are repeated until the server responds, or the worker's stop times out.
 */

import type { FencedJob, Verb } from '../send/batching.js'
import { now } from '../base/clock.js'
import { duration } from '../wire/convert.js'
import { errorText } from '../base/error-text.js'
import { hasCode, isQueueGone, messageOf, MillpondError } from '../base/errors.js'
import { jobQueuePath } from '../wire/paths.js'
import { Reporter, type Report } from './reporter.js'
import { isOutage, pauseBeforeRetry, persist, TRY_TIMEOUT_MS } from '../http/retry.js'
import type { Session } from './session.js'
import { briefError } from '../base/stored-error.js'
import type { TraceContext } from '../wire/types.js'
import { wellFormedJson } from '../base/well-formed.js'
import type { AbortReason, Job } from '../wire/generated.js'

/** Keeps the lease past the job's expiry, so that the handler's timeout error is the one that is stored. */
export const GRACE_MS = 5000
/** How often a settlement in SQL is tried again after the server has confirmed the lease that SQL found overdue. */
export const SQL_RENEWALS_MAX = 3
/** How long requests fail before that is reported. */
const OUTAGE_REPORT_MS = 30_000
const TOUCH_TIMEOUT_MIN_MS = 1000
/** After this many failures a settlement goes without its report. A restart of the server explains the first. */
const CARRY_FAILURES_MAX = 2
/** The server's limit. */
const OUTPUT_ERROR_BYTES_MAX = 1024

export interface LeasedJob {
  id: string
  leaseGeneration: string
  retryCount: number
  expireInMs: number
  heartbeatMs?: number
  startTime?: Date
  traceContext?: TraceContext
}

export interface Settlement {
  /** `none`: the handler settled the job, or lets the lease expire. `refused`: its own completion was refused. */
  verb: Exclude<Verb, 'touch'> | 'none' | 'refused'
  output?: unknown
  /** For `fail` and `terminal`: what the handler threw. */
  reason?: unknown
  /** For `fail` and `release`: the time until the job is ready again. */
  delayMs?: number
  /** For `release`: the numbers of the sleeps and waits that suspend the job. */
  waitFor?: number[]
  /** For `fail` and `terminal`: the number of the wait that threw `reason`, which the next run repeats. */
  failedStep?: number
  /** How long the worker holds the queue, before it sends the settlement. */
  holdMs?: number
  /** The settlement is sent once this resolves. */
  after?: Promise<unknown>
  /** Whether a completion that the handler sent itself may have been stored. */
  uncertain?: boolean
}

/** The worker that holds a lease. */
export interface Holder {
  session: Session
  queue: string
  /** Receives failed requests and lost leases. It must not throw. */
  report(error: unknown): void
  /** Tries to send a completion with the next fetch. The result is undefined if it was not sent. */
  completeWithFetch?(job: FencedJob): Promise<boolean | undefined> | undefined
  /** Returns the output to store in place of a result that the server refused. Default: `output_error` says why. */
  refusedOutput?: (refusal: unknown) => unknown
  /** Returns the failure to store in place of a completion whose output the server refused. Default: it completes. */
  refusedCompletion?: (refusal: unknown) => Settlement
  /** Sends heartbeats for a lease from outside the event loop, until the result is called. */
  keep?: (job: LeasedJob) => () => void
  /** Counts a finished job against the worker's concurrency while reports have a backlog, until the result is called. */
  keepSlot?: () => () => void
}

export class Lease<J extends LeasedJob = LeasedJob> {
  readonly job: J
  /** `ending` from the start of the settlement. */
  state: 'held' | 'ending' | 'ended' = 'held'
  /** Whether this worker's settlement was stored. */
  stored = false
  /** Why the settlement was not stored, if that was reported. */
  error: unknown
  /** Set once a cancellation or a refused heartbeat has shown that the server has ended the lease. */
  loss: MillpondError | undefined
  settledByApplication = false
  /** Whether the application's call passed the job object that the handler received. */
  settledByHandler = false
  /** Set before a transaction that completes the job commits. Its result then decides whether the lease was lost. */
  committing = false
  /** The completion in the handler's own transaction, which may yet commit or roll back. */
  completion: Settlement | undefined
  /** What the server has stored, if that is not the settlement that `settle` received. */
  substitute: Settlement | undefined
  /** When the last heartbeat that the server accepted was sent. */
  renewedAt = -Infinity
  readonly #holder: Holder
  readonly #fetchedAt: number
  readonly #stopKeeping: (() => void) | undefined
  #renewal: Promise<boolean> | undefined
  #reporter: Reporter | undefined
  #acceptsReports = true
  #flushed: Promise<unknown> | undefined
  #uncertain = false
  #stepFields: { wait_for?: number[]; failed_step?: number } | undefined
  #givenUp = false

  constructor(holder: Holder, job: J, fetchedAt: number) {
    this.#holder = holder
    this.#fetchedAt = fetchedAt
    this.job = job
    holder.session.leases.set(job.id, this)
    this.#stopKeeping = holder.keep?.(job)
  }

  get queue(): string {
    return this.#holder.queue
  }

  get isRenewing(): boolean {
    return this.#renewal !== undefined
  }

  /** The buffer of progress and logs, created on first use. It is undefined once it has been flushed. */
  get reporter(): Reporter | undefined {
    return this.#acceptsReports ? (this.#reporter ??= new Reporter(this.#holder, this.job, this.#fetchedAt)) : undefined
  }

  /** Sends the last report, if there is one. A settlement does that itself, unless the lease is lost. */
  flushReports(): Promise<unknown> | undefined {
    this.#acceptsReports = false
    return (this.#flushed ??= this.#reporter?.flush(() => this.#waitForServer()))
  }

  /** Sends the reports so far, and accepts further ones. */
  sendReports(): Promise<void> | undefined {
    return this.#reporter?.sendNow()
  }

  /** Shortens the wait for the last report, because a stop's timeout has passed. */
  hurry(): void {
    this.#reporter?.hurry()
  }

  /** Sends a heartbeat, and returns whether the lease is still held. Concurrent calls share one. */
  renew(): Promise<boolean> {
    return (this.#renewal ??= this.#touch().finally(() => (this.#renewal = undefined)))
  }

  /** Tries once to read the job's current state. */
  read(deadline?: number): Promise<Job> {
    const path = `${jobQueuePath(this.queue)}/jobs/${this.job.id}`
    return this.#holder.session.connection.request<Job>('GET', path, { deadline, retry: false, untraced: true })
  }

  /** Ends the lease. Failures are reported, not thrown. */
  async settle(settlement: Settlement): Promise<void> {
    if (this.state !== 'held') return
    const { verb, output, delayMs, after, uncertain = false } = settlement
    if (after) await after
    if (this.state !== 'held') return
    if (this.loss) return this.#endAsLost()
    this.state = 'ending'
    this.#uncertain = uncertain
    this.#stepFields = { wait_for: settlement.waitFor, failed_step: settlement.failedStep }
    try {
      this.#acceptsReports = false
      const flushing = verb === 'none' || verb === 'refused' ? this.flushReports() : this.#flushed
      if (flushing) await flushing
      if (verb === 'none') return
      this.stored = verb !== 'refused' && (await this.#storeOrShorten(verb, output, delayMs))
      if (!this.stored && this.completion) this.stored = await this.#awaitTransaction(settlement)
      if (!this.stored && this.#uncertain) this.stored = await this.#wasStored(verb)
      if (!this.stored) this.#reportLoss()
    } catch (error) {
      if (!this.#givenUp) this.#fail(error)
    } finally {
      this.#end()
    }
  }

  /** Stops sending requests, because the worker's stop has timed out. */
  giveUp(): void {
    this.#acceptsReports = false
    this.#reporter?.close()
    this.#givenUp = true
    if (this.state === 'ended') return
    this.#end()
    const message = `the worker stopped before the server confirmed the settlement of job ${this.job.id}`
    this.#fail(new MillpondError('worker_stopped', message, { value: this.job.id, effect: 'unknown' }))
  }

  #fail(error: unknown): void {
    this.error = error
    this.#holder.report(error)
  }

  #end(): void {
    if (this.state !== 'ended') this.#stopKeeping?.()
    this.state = 'ended'
    const { leases } = this.#holder.session
    if (leases.get(this.job.id) === this) leases.delete(this.job.id)
  }

  #endAsLost(): void {
    this.loss ??= leaseLost(this.job.id)
    this.#end()
    this.#reportLoss()
  }

  /** Returns once the server has responded to a heartbeat, which a lost lease sends only for this. */
  async #waitForServer(): Promise<void> {
    await this.renew()
    const job = { id: this.job.id, lease_generation: this.job.leaseGeneration }
    if (this.loss) await this.persist(() => this.#holder.session.batcher.settle('touch', this.queue, job, TRY_TIMEOUT_MS))
  }

  async #touch(): Promise<boolean> {
    const { id, leaseGeneration, heartbeatMs = Infinity } = this.job
    const timeoutMs = Math.min(Math.max(heartbeatMs / 3, TOUCH_TIMEOUT_MIN_MS), TRY_TIMEOUT_MS)
    const touch = async () => {
      if (this.state === 'ended') return false
      const [sentAt, job] = [now(), { id, lease_generation: leaseGeneration }]
      const touched = await this.#holder.session.batcher.settle('touch', this.queue, job, timeoutMs)
      if (touched) this.renewedAt = sentAt
      return touched
    }
    const held = await this.persist(touch).catch(falseIfQueueIsGone)
    // A heartbeat that crosses the settlement says nothing about the lease.
    if (!held && this.state === 'held' && !this.committing) this.#endAsLost()
    return held
  }

  /** An output that is too large or is not JSON must not change the job's fate, or hide its error. */
  async #storeOrShorten(verb: Verb, output: unknown, delayMs?: number): Promise<boolean> {
    try {
      // JSON would turn it into null, which counts as no output.
      if (typeof output === 'number' && !Number.isFinite(output)) throw new TypeError(`the output ${output} is not JSON`)
      return await this.#store(verb, output, delayMs)
    } catch (error) {
      if (!isUnstorable(error) || output === undefined) throw error
      const { refusedOutput, refusedCompletion } = this.#holder
      const repaired = refusedOutput ? undefined : withoutLoneSurrogates(output)
      if (repaired !== undefined) return this.#storeOrShorten(verb, repaired, delayMs)
      if (verb === 'complete' && refusedCompletion) {
        this.substitute = refusedCompletion(error)
        return this.#store('terminal', this.substitute.output)
      }
      if (!refusedOutput) this.#holder.report(error)
      if (verb !== 'complete') return this.#store(verb, briefError(output) ?? refusedOutput?.(error), delayMs)
      return refusedOutput ? this.#store(verb, refusedOutput(error)) : this.#completeWithoutOutput(error)
    }
  }

  async #completeWithoutOutput(refusal: unknown): Promise<boolean> {
    try {
      return await this.#store('complete', undefined, undefined, outputErrorOf(refusal))
    } catch (error) {
      // An older server cannot record the reason, and the completion matters more.
      if (!hasCode(error, 'unknown_field')) throw error
      return this.#store('complete', undefined)
    }
  }

  async #store(verb: Verb, output: unknown, delayMs?: number, outputError?: string): Promise<boolean> {
    const delay = delayMs === undefined ? undefined : duration('delayMs', delayMs)
    const { id, leaseGeneration } = this.job
    const job = { id, lease_generation: leaseGeneration, output, output_error: outputError, delay, ...this.#stepFields }
    if (this.#reporter && !this.#flushed) {
      const carry = (report: Report) => this.#send(verb, Object.assign({ report }, job))
      const carried = await (this.#flushed = this.#reporter.flushWith(carry, () => this.#waitForServer()))
      if (carried !== undefined) return carried
    }
    return this.#send(verb, job)
  }

  /** Sends a settlement, and repeats it through an outage unless its report may be the cause. */
  async #send(verb: Verb, job: FencedJob): Promise<boolean> {
    let failures = 0
    const note = (error: unknown): void => {
      this.#uncertain ||= error instanceof MillpondError && error.effect === 'unknown'
      if (!('report' in job)) return
      if (!isOutage(error)) throw error
      const mayConcernBody = error.code !== 'unreachable' && error.status !== 429
      if (mayConcernBody && ++failures >= CARRY_FAILURES_MAX) throw error
    }
    const combined = verb === 'complete' ? this.#holder.completeWithFetch?.(job) : undefined
    // If the combined request fails, the separate one finds out what is wrong.
    const stored = combined && (await combined.catch(note))
    if (typeof stored === 'boolean') return stored
    const send = () => this.#holder.session.batcher.settle(verb, this.queue, job)
    return this.persist(send, note).catch(falseIfQueueIsGone)
  }

  /**
   * Finds out why a settlement was refused after the handler had completed the job in a transaction. The server refuses
   * it if that has committed, and for as long as it is open.
   */
  async #awaitTransaction(settlement: Settlement): Promise<boolean> {
    const { verb, output, delayMs } = settlement
    const { leaseGeneration, retryCount } = this.job
    for (;;) {
      try {
        const job = await this.persist(() => this.read())
        if (job.state === 'completed' && job.retry_count === retryCount) break
        if (job.state !== 'active' || job.lease_generation !== leaseGeneration) return false
      } catch (error) {
        // A completed job can be deleted within a second, and the worker's key need not allow reads.
        if (hasCode(error, 'job_not_found') || (error instanceof MillpondError && error.status === 403)) break
        return falseIfQueueIsGone(error)
      }
      await pauseBeforeRetry()
      if (this.#givenUp || verb === 'none' || verb === 'refused') return false
      if (await this.#storeOrShorten(verb, output, delayMs)) return true
    }
    this.substitute = this.completion
    if ('reason' in settlement) this.#holder.report(settlement.reason)
    return true
  }

  /** The server refuses the repeat of a settlement that it has stored, so the job shows whether the lease was lost. */
  async #wasStored(verb: Settlement['verb']): Promise<boolean> {
    const { retryCount, startTime } = this.job
    let job: Job
    try {
      job = await this.persist(() => this.read())
    } catch (error) {
      // A finished job can be deleted within a second.
      if (hasCode(error, 'job_not_found')) return true
      return falseIfQueueIsGone(error)
    }
    // A job with `rerun_lost` runs again under the same retry count.
    const startedThen = (time?: string) => !startTime || Date.parse(time ?? '') === startTime.getTime()
    const isThisAttempt = job.retry_count === retryCount && startedThen(job.start_time)
    if (job.state === 'completed' && isThisAttempt) return true
    const record = job.attempts?.findLast(
      ({ queue, number, start_time }) =>
        queue === this.queue && number === retryCount + 1 && startedThen(start_time)
    )
    if (verb === 'release') return record?.outcome !== 'lease_expired'
    if (verb !== 'fail' && verb !== 'terminal') return false
    // A job that was cancelled with `finish_active` is cancelled in place of its retry.
    return record ? record.outcome === 'failed' : job.state === 'cancelled' && isThisAttempt
  }

  /** Repeats a request through an outage. `onFailure` can throw to stop. */
  persist<T>(request: () => Promise<T>, onFailure?: (error: MillpondError) => void): Promise<T> {
    let reportAt: number | undefined
    return persist(request, (error) => {
      onFailure?.(error)
      if (this.#givenUp) throw error
      if (now() < (reportAt ??= now() + OUTAGE_REPORT_MS)) return
      reportAt = Infinity
      const message = `still trying to report on job ${this.job.id}: ${messageOf(error)}`
      this.#holder.report(new MillpondError(error.code, message, { ...error, cause: error }))
    })
  }

  #reportLoss(): void {
    if (this.settledByApplication || this.#givenUp) return
    this.#fail(this.loss ?? leaseLost(this.job.id))
  }
}

export function leaseLost(id: string, reason?: AbortReason): MillpondError {
  const cause = reason ? `was ${reason} while it ran` : 'expired, or was cancelled, deleted or settled elsewhere'
  return new MillpondError('lease_lost', `lost the lease of job ${id}: it ${cause}`, { value: id })
}

/** Returns whether a settlement could not be serialized, or was refused for its content. */
function isUnstorable(error: unknown): boolean {
  if (!(error instanceof MillpondError)) return true
  // Serializing the result of `parentOutputs` throws `output_unavailable`.
  return error.status === 400 || error.status === 413 || error.code === 'output_unavailable'
}

/** Returns the message of a refusal as one line that the server accepts. */
export function outputErrorOf(refusal: unknown): string {
  const message = errorText(messageOf(refusal)) ?? 'the output is not JSON'
  // The job's position in a shared request means nothing to a reader.
  const text = message.replace(/^jobs\[\d+\]\./, '').replace(/[\s\p{Cc}]+/gu, ' ')
  const kept = Buffer.alloc(OUTPUT_ERROR_BYTES_MAX)
  return kept.toString('utf8', 0, kept.write(text))
}

/** Returns a repaired copy, or undefined if lone surrogates are not what is wrong with the output. */
function withoutLoneSurrogates(output: unknown): unknown {
  try {
    const json = JSON.stringify(output)
    const repaired = wellFormedJson(json)
    return repaired === json ? undefined : JSON.parse(repaired)
  } catch {
    return undefined
  }
}

function falseIfQueueIsGone(error: unknown): false {
  if (isQueueGone(error)) return false
  throw error
}
