/** The requests of a leased job's calls. The server knows children by position, so each is safe to repeat. */

import { now } from '../../base/clock.js'
import { MillpondError } from '../../base/errors.js'
import { throwIfEncoded } from '../../codec/envelope.js'
import { isTooLarge, isTransient, type RequestOptions } from '../../http/connection.js'
import { tryTimeoutMs } from '../../http/retry.js'
import { isUnknownField } from '../../http/server.js'
import { sendWithFallback } from '../../send/newer-fields.js'
import { throughMiddleware } from '../../send/outgoing.js'
import { withCarrier } from '../../tracing/carrier.js'
import { duration, toWire } from '../../wire/convert.js'
import type { JobStepResult } from '../../wire/generated.js'
import type { JobInput } from '../../wire/parts.js'
import { jobPath } from '../../wire/paths.js'
import { BYTES_PER_REQUEST, JOBS_PER_REQUEST } from '../../wire/request-limits.js'
import { SnoozeError } from '../../worker/delays.js'
import type { Lease } from '../../worker/lease.js'
import type { Session } from '../../worker/session.js'
import { checked, refusal } from '../../worker/steps/checks.js'
import { REFUSALS, type LeaseJournal } from '../../worker/steps/journal.js'
import type { ChildOutcome, Children, ChildStore, StepKey, StoredStep } from '../../worker/steps/types.js'
import { pagesOf, rethrowForPage, withTaskQueues, type CheckedJob } from '../job-batches/pages.js'
import type { BatchJob } from '../job-batches/types.js'

const QUOTA_DELAY_MS = 5000
/** The server's time for each child of a request, beyond the usual timeout. */
const CHILD_MS = 25

/** The body of a `:call`. */
interface Body {
  name: string
  offset: number
  started_after: number | undefined
  jobs: JobInput[]
}

interface Outcomes {
  children: ChildOutcome[]
  next_page_token?: string
}

/** Yields the pages of a call's outcomes. `job` is the path of its job, and `get` requests one page. */
export async function* readOutcomes(
  job: string,
  { number }: StoredStep,
  state: 'unsuccessful' | undefined,
  get: (path: string, query: RequestOptions['query']) => Promise<Outcomes>
): AsyncGenerator<ChildOutcome[]> {
  let pageToken: string | undefined
  do {
    const page = await get(`${job}/steps/${number}/children`, {
      state,
      page_size: JOBS_PER_REQUEST,
      page_token: pageToken
    })
    for (const { output } of page.children) throwIfEncoded(output)
    yield page.children
    pageToken = page.next_page_token
  } while (pageToken)
}

export class CallRequests implements ChildStore {
  readonly #session: Session
  readonly #lease: Lease
  readonly #journal: LeaseJournal

  constructor(session: Session, lease: Lease, journal: LeaseJournal) {
    this.#session = session
    this.#lease = lease
    this.#journal = journal
  }

  get #path(): string {
    return jobPath(this.#lease.queue, this.#lease.job.id)
  }

  async send(call: StepKey & { startedAfter: number }, children: Children, offset: number): Promise<StoredStep> {
    const { name, occurrence, startedAfter } = call
    const { jobs, digests, timeoutMs, detached } = children
    const fields = {
      lease_generation: this.#lease.job.leaseGeneration,
      name,
      occurrence,
      started_after: this.#session.connection.server.supports('started_after') ? startedAfter : undefined,
      total: jobs.length,
      offset,
      timeout: timeoutMs === undefined ? undefined : duration('timeoutMs', timeoutMs),
      detached,
      workflow: this.#journal.workflow,
      replay: digests && { digests }
    }
    try {
      const next = jobs.slice(offset, offset + JOBS_PER_REQUEST) as BatchJob[]
      const { value } = await pagesOf(this.#session, next, offset).next()
      return await this.#sendPage(value?.page ?? [], fields)
    } catch (error) {
      throw this.#verdictOn(name, error)
    }
  }

  read(step: StoredStep, state?: 'unsuccessful'): AsyncGenerator<ChildOutcome[]> {
    return readOutcomes(this.#path, step, state, (path, query) => {
      const options = { query, retry: false, untraced: true }
      return this.#journal.persist(() => this.#session.connection.request('GET', path, options))
    })
  }

  #sendPage(page: CheckedJob[], fields: Omit<Body, 'jobs'>): Promise<StoredStep> {
    if (page.length === 0) return this.#post(page, { ...fields, jobs: [] })
    const queueOf = (index: number) => page[index]!.queue
    const destination = page.every(({ queue }) => queue === queueOf(0)) ? queueOf(0) : undefined
    const given = page.map(({ job }) => job)
    return throughMiddleware(this.#session, queueOf, given, (changed) => {
      const jobs = changed.map((job, index) => toWire<JobInput>({ ...job, queue: queueOf(index) }))
      return this.#session.tracing.send({ name: 'call', destination, jobs }, (carrier) =>
        this.#post(page, { ...fields, jobs: jobs.map((job) => withCarrier(job, carrier)) })
      )
    })
  }

  /** Sends a page in as many requests as it takes: it can be too large, and a reopened call can accept only a part. */
  async #post(page: CheckedJob[], body: Body): Promise<StoredStep> {
    let { offset } = body
    let size = body.jobs.length
    for (;;) {
      const start = offset - body.offset
      const step = await this.#postIfItFits(page, { ...body, offset, jobs: body.jobs.slice(start, start + size) })
      if (!step) {
        size = Math.ceil(size / 2)
        continue
      }
      offset = step.call!.started
      const isSent = step.state !== 'pending' || offset >= body.offset + body.jobs.length
      if (isSent || this.#journal.stopProgress !== undefined) return step
    }
  }

  /** Returns undefined if the request has several jobs, and is too large for the server or a proxy. */
  async #postIfItFits(page: CheckedJob[], body: Body): Promise<StoredStep | undefined> {
    const { name, offset, jobs } = body
    const json = checked(name, () => JSON.stringify(body), 'call')
    const canSplit = jobs.length > 1
    if (canSplit && Buffer.byteLength(json) > BYTES_PER_REQUEST) return undefined
    const request = () => {
      // The attempt does not wait for the upload of a race's loser.
      this.#journal.throwIfEnded()
      const deadline = now() + tryTimeoutMs(json.length) + jobs.length * CHILD_MS
      const { connection } = this.#session
      const posting = sendWithFallback<JobStepResult>(connection, (adapt, lacking) => {
        const sent = lacking.length > 0 ? JSON.stringify({ ...body, jobs: jobs.map(adapt) }) : json
        return connection.request('POST', `${this.#path}:call`, { json: sent, deadline, retry: false, untraced: true })
      })
      return posting.catch((error: unknown) => rethrowForPage(error, offset))
    }
    this.#journal.stopwatch.beginWrite()
    try {
      const response = await this.#lease.persist(() => withTaskQueues(page, request))
      // Every page starts after the children that this run knows to be stored.
      return this.#journal.stepOf(response, { isNew: true })
    } catch (error) {
      if (canSplit && isTooLarge(error)) return undefined
      if (body.started_after === undefined || !isUnknownField(error, 'startedAfter')) throw error
      this.#session.connection.server.noteLacking('started_after')
      return this.#postIfItFits(page, { ...body, started_after: undefined })
    } finally {
      this.#journal.stopwatch.endWrite()
    }
  }

  /** Returns the error that ends the attempt. One of the application's own, such as its middleware's, is retried. */
  #verdictOn(name: string, error: unknown): unknown {
    if (!(error instanceof MillpondError)) return error
    const { code, status = 0, retryable, message } = error
    if (code === 'not_found' || code === 'method_not_allowed')
      return refusal(name, 'this Millpond server does not support calls; upgrade it', 'call')
    if (REFUSALS.includes(status) || status === 403 || code === 'invalid_field' || code === 'unknown_field')
      return refusal(name, error, 'call')
    if (!retryable || isTransient(error) || !this.#journal.isWritable) return error
    // The jobs that would free a full quota may need this job's slot.
    this.#journal.warn(`call ${JSON.stringify(name)} is postponed: ${message}`)
    return new SnoozeError({ delayMs: QUOTA_DELAY_MS, cause: error })
  }
}
