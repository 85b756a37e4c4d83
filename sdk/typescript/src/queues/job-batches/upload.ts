/** Sends the jobs of a batch. Each has an ID, or one that the server derives, so every request is safe to repeat. */

import { MillpondError } from '../../base/errors.js'
import { newJobId } from '../../base/ids.js'
import { encodeBody } from '../../codec/bodies.js'
import { isTooLarge } from '../../http/connection.js'
import { isRecording, record } from '../../http/recording.js'
import { sendWithFallback, type Adapt } from '../../send/newer-fields.js'
import { throughMiddleware } from '../../send/outgoing.js'
import { withCarrier } from '../../tracing/carrier.js'
import { abortTransaction, batchInTransaction, type Db } from '../../transactions/index.js'
import { toWire } from '../../wire/convert.js'
import type { JobInput, SendOutcome } from '../../wire/parts.js'
import { jobBatchPath } from '../../wire/paths.js'
import { BYTES_PER_REQUEST } from '../../wire/request-limits.js'
import type { NewJob } from '../../wire/types.js'
import type { Lease } from '../../worker/lease.js'
import type { Session } from '../../worker/session.js'
import { pagesOf, rethrowForPage, withTaskQueues, type CheckedJob } from './pages.js'
import { fingerprint, withDigest, type Numbering, type Repeats } from './repeats.js'
import type { BatchJobs, BatchReport, SkippedJob } from './types.js'

export const SKIPPED_LISTED_MAX = 1000

type Input = JobInput & { queue: string }

interface Member {
  input: Input
  numbering: Numbering | undefined
}

interface Body {
  final_job?: Input
  jobs: Input[]
}

interface Added {
  batch: { id: string }
  results: (SendOutcome & { queue: string; skipped?: boolean })[]
}

export interface UploadSettings {
  /** The ID of the batch, or what creates it: its final job, and the other fields of that request. */
  target: string | { final: CheckedJob; fields: object }
  /** Whether the last request seals the batch. */
  seal: boolean
  /** Default: jobs get generated IDs. */
  repeats?: Repeats
  /** The running member that adds the jobs. */
  member?: Lease
  db?: Db
}

/** One call that creates a batch or adds to one. */
export class Upload {
  /** Set once a request has succeeded. */
  batchId: string | undefined
  readonly report: BatchReport = { skippedCount: 0, skipped: [] }
  firstDuplicateId: SkippedJob | undefined
  readonly #session: Session
  readonly #settings: UploadSettings
  #target: UploadSettings['target']
  #sentCount = 0

  constructor(session: Session, settings: UploadSettings) {
    this.#session = session
    this.#settings = settings
    this.#target = settings.target
  }

  async run(jobs: BatchJobs): Promise<void> {
    if (isRecording()) return this.#record(jobs)
    try {
      for await (const { page, isLast } of pagesOf(this.#session, jobs)) {
        await this.#sendPage(page, isLast && this.#settings.seal)
      }
    } catch (error) {
      if (!this.batchId) throw error
      const { db } = this.#settings
      if (db !== undefined) throw await abortTransaction(db, error)
      if (!(error instanceof MillpondError)) throw error
      throw Object.assign(error, { effect: 'unknown', sentCount: this.#sentCount })
    }
  }

  async #record(jobs: BatchJobs): Promise<void> {
    for await (const { page } of pagesOf(this.#session, jobs)) for (const { queue, job } of page) record(queue, job)
    if (typeof this.#target === 'string') return
    record(this.#target.final.queue, this.#target.final.job)
    this.batchId = newJobId()
  }

  async #sendPage(page: CheckedJob[], seal: boolean): Promise<void> {
    const all = typeof this.#target === 'string' ? page : [...page, this.#target.final]
    if (all.length === 0) return seal ? this.#post([], [], seal) : undefined
    const queueOf = (index: number) => all[index]!.queue
    const destination = all.every(({ queue }) => queue === queueOf(0)) ? queueOf(0) : undefined
    await throughMiddleware(
      this.#session,
      queueOf,
      all.map(({ job }) => job),
      (changed) => {
        const numberings: (Numbering | undefined)[] = []
        const jobs = changed.map((job, index) => {
          const input = toWire<Input>(job)
          const isRepeatable = index < page.length && (input.id || this.#settings.repeats)
          input.queue = queueOf(index)
          if (isRepeatable) numberings[index] = this.#number(input.queue, page[index]!.job, job)
          else input.id ??= newJobId()
          return input
        })
        return this.#session.tracing.send({ name: 'batch', destination, jobs }, async (carrier) => {
          const { codec } = this.#session.connection
          // First, because the encoded size decides where a page is split.
          const stored = codec ? (await encodeBody(codec, { jobs })).jobs : jobs
          const traced = stored.map((job) => withCarrier(job, carrier))
          const members = page.map((_, index) => ({ input: traced[index]!, numbering: numberings[index] }))
          return this.#post(all, members, seal, traced[page.length])
        })
      }
    )
  }

  #number(queue: string, offered: NewJob<unknown>, sent: NewJob<unknown>): Numbering | undefined {
    const { repeats, db } = this.#settings
    const { codec } = this.#session.connection
    // A digest can confirm a guess at the payload, and an ID is enough to recognize a repeat.
    if (codec && sent.id) return withDigest(undefined, queue, { ...offered, data: undefined })
    const numbering = sent.id ? fingerprint(queue, offered, sent) : repeats?.next(queue, offered, sent)
    return db === undefined && !codec ? numbering : withDigest(numbering, queue, sent)
  }

  /** Sends one request, or its halves if it is too large for the server or a proxy. */
  async #post(page: CheckedJob[], jobs: Member[], seal: boolean, final?: Input): Promise<void> {
    const { connection } = this.#session
    const { db, member: lease } = this.#settings
    const target = this.#target
    const member = lease && { queue: lease.queue, id: lease.job.id, lease_generation: lease.job.leaseGeneration }
    const [id, fields] =
      typeof target === 'string' ? [target, { member }] : [undefined, { ...target.fields, final_job: final }]
    const version = connection.server.supports('digest') ? 'current' : 'older'
    const body = {
      ...fields,
      jobs: jobs.map(({ input, numbering }) => (numbering ? { ...input, ...numbering[version] } : input)),
      seal
    }
    const json = JSON.stringify(body)
    const canSplit = jobs.length > 1
    // PostgreSQL adds spaces to JSON.
    if (!canSplit || Buffer.byteLength(json) <= BYTES_PER_REQUEST / (db === undefined ? 1 : 2)) {
      try {
        this.batchId = await withTaskQueues(page, () =>
          db === undefined
            ? this.#request(id, body, json)
            : batchInTransaction(connection, db, id, body, this.#sentCount)
        )
        this.#target = this.batchId
        this.#sentCount += jobs.length
        return
      } catch (error) {
        if (version === 'current' && jobs.some(({ numbering }) => numbering) && refusesNumbering(error)) {
          connection.server.noteLacking('digest')
          return this.#post(page, jobs, seal, final)
        }
        if (!canSplit || !isTooLarge(error)) throw error
      }
    }
    const half = jobs.length >> 1
    await this.#post(page, jobs.slice(0, half), false, final)
    await this.#post(page, jobs.slice(half), seal)
  }

  #noteSkipped(results: Added['results']): void {
    const { report } = this
    for (const [position, { queue, reason, skipped, existing_id: existingId }] of results.entries()) {
      // A server before 0.5.0 does not distinguish a taken ID from the repeat of a member.
      if (!reason || !(skipped ?? reason !== 'duplicate_id')) continue
      const job = { index: this.#sentCount + position, queue, reason, existingId }
      report.skippedCount += 1
      if (report.skipped.length < SKIPPED_LISTED_MAX) report.skipped.push(job)
      if (reason === 'duplicate_id') this.firstDuplicateId ??= job
    }
  }

  /** Returns the ID of the batch, which it creates unless `id` is given. */
  async #request(id: string | undefined, body: Body, json: string): Promise<string> {
    const path = id === undefined ? '/jobBatches' : `${jobBatchPath(id)}:add`
    try {
      const { connection } = this.#session
      const adapted = (adapt: Adapt) =>
        JSON.stringify({ ...body, final_job: body.final_job && adapt(body.final_job), jobs: body.jobs.map(adapt) })
      const post = () =>
        sendWithFallback<Added>(connection, (adapt, lacking) =>
          connection.request('POST', path, {
            json: lacking.length > 0 ? adapted(adapt) : json,
            idempotent: true,
            encoded: true
          })
        )
      const { batch, results } = await (this.#settings.member?.persist(post) ?? post())
      this.#noteSkipped(results)
      return batch.id
    } catch (error) {
      rethrowForPage(error, this.#sentCount)
    }
  }
}

function refusesNumbering(error: unknown): boolean {
  return error instanceof MillpondError && /\.(digest|repeat)$/.test(error.field ?? '')
}
