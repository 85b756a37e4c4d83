/**
 * The requests about one lease. Only the server can say that it has ended, because the server extends leases after an
 * outage. So they are repeated until the server responds, or the worker's stop times out.
 */

import { now } from '../base/clock.js'
import { hasCode, isQueueGone, MillpondError } from '../base/errors.js'
import { isOutage, persist, TRY_TIMEOUT_MS } from '../http/retry.js'
import type { SettleOutcome, Verb } from '../send/batching.js'
import { duration } from '../wire/convert.js'
import type { Job } from '../wire/generated.js'
import { jobPath } from '../wire/paths.js'
import type { Owner } from './owner.js'
import type { Report } from './reporter.js'
import type { LeasedJob, Settlement } from './settlement.js'

/** How long requests fail before that is reported. */
const OUTAGE_REPORT_MS = 30_000
/** After this many failures a settlement goes without its report. A restart of the server explains the first. */
const CARRY_FAILURES_MAX = 2

export class LeaseRequests {
  readonly #owner: Owner
  readonly #job: LeasedJob
  #isUncertain = false
  #isRefunded = false
  #isClosed = false

  constructor(owner: Owner, job: LeasedJob) {
    this.#owner = owner
    this.#job = job
  }

  /** Whether the response to a settlement may have been lost. */
  get isUncertain(): boolean {
    return this.#isUncertain
  }

  /** Whether the server has reported that the failure used no retry. */
  get isRefunded(): boolean {
    return this.#isRefunded
  }

  /** Ends all repeats. */
  close(): void {
    this.#isClosed = true
  }

  /** Tries once to send a heartbeat, and returns whether the lease is held. */
  touch(timeoutMs = TRY_TIMEOUT_MS): Promise<boolean> {
    const job = { id: this.#job.id, lease_generation: this.#job.leaseGeneration }
    return this.#isAccepted(this.#owner.session.batcher.settle('touch', this.#owner.queue, job, timeoutMs))
  }

  /** Tries once to read the job's current state. */
  read(deadline?: number): Promise<Job> {
    const path = jobPath(this.#owner.queue, this.#job.id)
    return this.#owner.session.connection.request<Job>('GET', path, { deadline, retry: false, untraced: true })
  }

  /** Sends a settlement, and repeats it through an outage unless its report may be the cause. */
  async settle(verb: Verb, settlement: Settlement, report?: Report) {
    const { output, outputError, delayMs, waitFor, resumeAfterMs, stepFailure, outage, hasTimedOut, keepsNull } =
      settlement
    const { session, queue, loop } = this.#owner
    const { id, leaseGeneration: lease_generation } = this.#job
    const delay = delayMs === undefined ? undefined : duration('delayMs', delayMs)
    const { server } = session.connection
    const sendsNull = keepsNull && server.supports('null_output')
    const job = {
      id,
      lease_generation,
      output: sendsNull ? undefined : output,
      null_output: sendsNull || undefined,
      outage: verb === 'fail' && server.supports('outage') ? outage : undefined,
      timed_out: (hasTimedOut && server.supports('timed_out')) || undefined,
      departed: settlement.hasDeparted,
      output_error: outputError,
      delay,
      wait_for: waitFor,
      resume_after: resumeAfterMs === undefined ? undefined : duration('resumeAfterMs', resumeAfterMs),
      failed_steps: stepFailure?.numbers.length ? stepFailure.numbers : undefined,
      failed_step: stepFailure?.numbers.length || verb === 'release' ? undefined : stepFailure?.wait,
      report
    }
    let failures = 0
    const note = (error: unknown): void => {
      this.#isUncertain ||= error instanceof MillpondError && error.effect === 'unknown'
      if (!report) return
      if (!isOutage(error)) throw error
      const mayConcernBody = error.code !== 'unreachable' && error.status !== 429
      if (mayConcernBody && ++failures >= CARRY_FAILURES_MAX) throw error
    }
    const combined = verb === 'complete' ? loop?.completeWithFetch(job) : undefined
    // If the combined request fails, the separate one finds out what is wrong.
    const stored = combined && (await combined.catch(note))
    if (typeof stored === 'boolean') return stored
    return this.#isAccepted(this.persist(() => session.batcher.settle(verb, queue, job), note))
  }

  #isAccepted(request: Promise<SettleOutcome>): Promise<boolean> {
    return request.then((outcome) => {
      this.#isRefunded ||= outcome === 'refunded'
      return outcome !== 'stale'
    }, falseIfQueueIsGone)
  }

  /** Finds out what became of the transaction in which the handler completed the job. */
  async readTransaction(): Promise<'committed' | 'undecided' | 'lost'> {
    try {
      const job = await this.persist(() => this.read())
      if (job.state === 'completed' && job.retry_count === this.#job.retryCount) return 'committed'
      return job.state === 'active' && job.lease_generation === this.#job.leaseGeneration ? 'undecided' : 'lost'
    } catch (error) {
      // A completed job can be deleted within a second, and the worker's key need not allow reads.
      if (hasCode(error, 'job_not_found') || (error instanceof MillpondError && error.status === 403))
        return 'committed'
      if (isQueueGone(error)) return 'lost'
      throw error
    }
  }

  /** The server refuses the repeat of a settlement that it has stored, so the job shows whether the lease was lost. */
  async wasStored({ verb, uncertain, hasDeparted }: Settlement): Promise<boolean> {
    if (!uncertain && !this.#isUncertain) return false
    const { retryCount, startTime } = this.#job
    let job: Job
    try {
      job = await this.persist(() => this.read())
    } catch (error) {
      // A finished job can be deleted within a second.
      if (hasCode(error, 'job_not_found')) return true
      return falseIfQueueIsGone(error)
    }
    // After a refund, or with `rerun_lost`, a job runs again under the same retry count.
    const startedThen = (time?: string) => !startTime || Date.parse(time ?? '') === startTime.getTime()
    const isThisAttempt = job.retry_count === retryCount && startedThen(job.start_time)
    if (job.state === 'completed' && isThisAttempt) return true
    const record = job.attempts?.findLast(
      ({ queue, number, start_time }) =>
        queue === this.#owner.queue && number === retryCount + 1 && startedThen(start_time)
    )
    if (verb === 'release' || hasDeparted) return record?.outcome !== 'lease_expired'
    if (verb !== 'fail' && verb !== 'terminal') return false
    // A job that was cancelled with `finish_active` is cancelled in place of its retry.
    return record ? record.outcome === 'failed' : job.state === 'cancelled' && isThisAttempt
  }

  /** Repeats a request through an outage. `onFailure` can throw to stop. */
  persist<T>(request: () => Promise<T>, onFailure?: (error: MillpondError) => void): Promise<T> {
    let reportAt: number | undefined
    let isHeld: boolean | undefined
    return persist(request, {
      othersPass: async () => {
        isHeld = await this.touch().catch(() => undefined)
        return isHeld !== undefined
      },
      onFailure: (error) => {
        onFailure?.(error)
        if (this.#isClosed || (isHeld === false && !isOutage(error))) throw error
        reportAt ??= now() + OUTAGE_REPORT_MS
        if (now() < reportAt) return
        reportAt = Infinity
        const message = `still trying to report on job ${this.#job.id}: ${error.message}`
        this.#owner.report(new MillpondError(error.code, message, { ...error, cause: error }))
      }
    })
  }
}

function falseIfQueueIsGone(error: unknown): false {
  if (isQueueGone(error)) return false
  throw error
}
