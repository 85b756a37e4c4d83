/**
 * Coalesces single sends and settlements of jobs into shared requests. A send that overlaps another names that one's last
 * job in `after`. The order then holds across retries and takeovers, because it depends only on stored data.
 */

import { now } from '../base/clock.js'
import { encodeBody } from '../codec/bodies.js'
import type { Codec } from '../codec/envelope.js'
import { bodyOf, Coalescer, type Item, type Limits } from '../http/coalescer.js'
import type { Connection } from '../http/connection.js'
import { isReadOnly, record } from '../http/recording.js'
import { tryTimeoutMs } from '../http/retry.js'
import type { JobsAffected, JobsSent } from '../wire/generated.js'
import type { JobInput, JobReference, SendOutcome } from '../wire/parts.js'
import { jobQueuePath } from '../wire/paths.js'
import { BYTES_PER_REQUEST, JOBS_PER_REQUEST } from '../wire/request-limits.js'
import { sendInPages } from './bulk-send.js'
import { hasNewerField, sendWithFallback, type Adapt } from './newer-fields.js'
import { ofGeneratedId, withIds } from './one-job.js'

export const JOB_LIMITS: Limits = { items: JOBS_PER_REQUEST, bytes: BYTES_PER_REQUEST }
/** Above this length a request has the link to itself, so that sharing a slow one does not time it out. */
const OVERLAP_LENGTH_MAX = 2 << 20

/** What a worker reports about a job. `terminal` is a failure that skips the remaining retries. */
export type Verb = 'complete' | 'fail' | 'terminal' | 'release' | 'touch'

/** A job in one attempt. The fence makes it safe to repeat the settlement. */
export type FencedJob = JobReference & { lease_generation: string; report?: object }

/** `stale`: the attempt is not active. `refunded`: the failure used no retry, because of an outage. */
export type SettleOutcome = 'stored' | 'refunded' | 'stale'

interface NewJob extends Item {
  /** Whether it has a key or the caller's ID. It can then exist already, or be refused and then stored by a retry. */
  mayConflict: boolean
  generatedId: boolean
  hasNewerField: boolean
  /** Whether the codec has been applied. Otherwise the connection does that. */
  encoded?: boolean
}

interface Settling extends Item {
  verb: Verb
  queue: string
  timeoutMs: number | undefined
}

export class JobBatcher {
  readonly #connection: Connection
  readonly #sends: Coalescer<NewJob, SendOutcome>
  readonly #settlements: Coalescer<Settling, SettleOutcome>
  /** Kept apart, because an older server refuses every one of them. */
  readonly #settlementsWithReports: Coalescer<Settling, SettleOutcome>

  constructor(connection: Connection) {
    this.#connection = connection
    const limits = JOB_LIMITS
    const post = this.#postSend.bind(this)
    const ordering = { post, allows: (jobs: NewJob[]) => this.#mayOverlap(jobs) }
    this.#sends = new Coalescer({ limits, regroups: true, post, ordering })
    const settling = { limits, regroups: false, post: (_: string, items: Settling[]) => this.#postSettlements(items) }
    this.#settlements = new Coalescer(settling)
    this.#settlementsWithReports = new Coalescer({ ...settling, failsTogether: true })
  }

  /** Sends one job, with a generated `id` unless it has one. */
  async send(queue: string, job: JobInput, timeoutMs = this.#connection.requestTimeoutMs): Promise<SendOutcome> {
    // A shared request is sent in the context of only one of its callers.
    if (isReadOnly()) return record(queue, { id: job.id ?? undefined })
    return this.#sends.add(queue, newJob(job), timeoutMs)
  }

  /**
   * Sends jobs in requests of their own, each of which is atomic. A request has up to 1,000 jobs and 16 MiB, or less
   * if a proxy refuses that. `timeoutMs` covers all of them.
   */
  async sendAll(queue: string, jobs: readonly JobInput[], timeoutMs = this.#connection.requestTimeoutMs) {
    if (isReadOnly()) return Promise.all(jobs.map((job) => this.send(queue, job)))
    // Encoded first, so that data which is not JSON stores nothing, and encoding does not use up the timeout.
    const { codec } = this.#connection
    const encoded = codec ? await Promise.all(jobs.map((job) => encodedJob(codec, job))) : jobs.map(newJob)
    const deadline = timeoutMs === undefined ? undefined : now() + timeoutMs
    return sendInPages(encoded, JOB_LIMITS, {
      post: (page, after) => this.#postSend(queue, page, deadline, after),
      mayOverlap: (page) => this.#mayOverlap(page)
    })
  }

  /** Tries once to settle or touch one attempt. */
  async settle(verb: Verb, queue: string, job: FencedJob, timeoutMs?: number): Promise<SettleOutcome> {
    const coalescer = job.report ? this.#settlementsWithReports : this.#settlements
    return coalescer.add(`${verb} ${queue}`, {
      id: job.id,
      json: JSON.stringify(job),
      verb,
      queue,
      timeoutMs
    })
  }

  /** Waits for the coalesced sends made so far. Call it before closing the connection. */
  drain(): Promise<void> {
    return this.#sends.drain()
  }

  #mayOverlap(jobs: NewJob[]): boolean {
    if (!this.#connection.server.supports('after') || jobs.some((job) => job.mayConflict)) return false
    return jobs.reduce((sum, { json }) => sum + json.length, 0) <= OVERLAP_LENGTH_MAX
  }

  #postSend(queue: string, jobs: NewJob[], deadline?: number, after?: string): Promise<SendOutcome[]> {
    if (!jobs.some((job) => job.hasNewerField)) return this.#postJobs(queue, jobs, deadline, after)
    return sendWithFallback(this.#connection, (adapt, lacking) =>
      this.#postJobs(queue, lacking.length > 0 ? jobs.map((job) => adapted(job, adapt)) : jobs, deadline, after)
    )
  }

  async #postJobs(queue: string, jobs: NewJob[], deadline?: number, after?: string): Promise<SendOutcome[]> {
    const body = bodyOf('jobs', jobs)
    const json = after ? `{"after":"${after}",${body.slice(1)}` : body
    const request = { json, idempotent: true, retry: !after, deadline, encoded: jobs[0]?.encoded }
    const path = `${jobQueuePath(queue)}:send`
    const sending = this.#connection.request<JobsSent>('POST', path, request)
    const { results } = await sending.catch((error: unknown) => {
      this.#connection.server.noteRefusal('after', error)
      throw error
    })
    return results.map((result, index) => (jobs[index]?.generatedId ? ofGeneratedId(result) : result))
  }

  async #postSettlements(items: Settling[]): Promise<SettleOutcome[]> {
    const { verb, queue } = items[0] as Settling
    const jobs = bodyOf('jobs', items)
    const json = verb === 'terminal' ? `{"terminal":true,${jobs.slice(1)}` : jobs
    const timeoutMs = items.reduce((least, own) => Math.min(least, own.timeoutMs ?? least), tryTimeoutMs(json.length))
    const path = `${jobQueuePath(queue)}:${verb === 'terminal' ? 'fail' : verb}`
    const request = { json, deadline: now() + timeoutMs, retry: false, untraced: true }
    const response = await this.#connection.request<JobsAffected>('POST', path, request)
    const outcomes = new Map<string, SettleOutcome>()
    for (const id of response.ids) outcomes.set(id, 'stored')
    for (const id of response.refunded_ids ?? []) outcomes.set(id, 'refunded')
    return items.map(({ id }) => outcomes.get(id) ?? 'stale')
  }
}

/** Returns the IDs of the jobs that were not refused. */
export function createdIds(results: readonly { id: string; created: boolean }[]): string[] {
  return results.flatMap(({ id, created }) => (created ? [id] : []))
}

function newJob(job: JobInput): NewJob {
  const sent = withIds(job)
  const { id } = sent
  const json = JSON.stringify(sent)
  const mayConflict = (job.id ?? job.singleton_key ?? job.dedup_key ?? job.throttle) !== undefined
  return { id, json, mayConflict, generatedId: id !== job.id, hasNewerField: hasNewerField(sent) }
}

async function encodedJob(codec: Codec, job: JobInput): Promise<NewJob> {
  return { ...newJob((await encodeBody(codec, { job })).job), encoded: true }
}

function adapted(job: NewJob, adapt: Adapt): NewJob {
  return job.hasNewerField ? { ...job, json: JSON.stringify(adapt(JSON.parse(job.json) as JobInput)) } : job
}
