/** The calls on one batch: any number of jobs, and a final job that runs after them. */

import { warn } from '../../base/connect-options.js'
import { hasCode, invalidField, namingRole, refuseUnknown } from '../../base/errors.js'
import { call, pages } from '../../http/api.js'
import type { InTransaction } from '../../transactions/index.js'
import { toWire } from '../../wire/convert.js'
import { jobBatchPath } from '../../wire/paths.js'
import { JOBS_PER_REQUEST } from '../../wire/request-limits.js'
import type * as T from '../../wire/types.js'
import type { Lease } from '../../worker/lease.js'
import type { Session } from '../../worker/session.js'
import { enclosingStep } from '../../worker/steps/run-step.js'
import { waitForBatchResult } from '../result.js'
import { checkJob } from './pages.js'
import { Repeats } from './repeats.js'
import type { BatchJobs, BatchReport, JobBatchOptions, JobBatchStatus, SkippedJob } from './types.js'
import { SKIPPED_LISTED_MAX, Upload, type UploadSettings } from './upload.js'

/** What the creator of a handle already knows. */
interface Known extends Pick<UploadSettings, 'member'> {
  counts?: T.MemberCounts
  report?: BatchReport
}

export class JobBatch<Result = unknown> {
  readonly id: string
  /** In the final job's handler, the counts when that attempt started. Elsewhere, call `status`. */
  readonly counts: T.MemberCounts | undefined
  readonly #report: BatchReport
  readonly #session: Session
  readonly #known: Known
  /** By the try of a step, or outside steps by the attempt's lease. */
  #repeats: WeakMap<object, Repeats> | undefined

  /** @internal */
  constructor(session: Session, id: string, known: Known = {}) {
    this.id = id
    this.counts = known.counts
    this.#report = known.report ?? { skippedCount: 0, skipped: [] }
    this.#session = session
    this.#known = known
  }

  /**
   * How many jobs an ID, a key or a policy refused in this handle's `sendBatch` and `add` calls. With `db`, jobs are
   * skipped after the commit, so only `status` counts them.
   */
  get skippedCount(): number {
    return this.#report.skippedCount
  }

  /** The first 1,000 of those jobs. */
  get skipped(): SkippedJob[] {
    return this.#report.skipped
  }

  /**
   * Adds members, in atomic requests of up to 1,000. Once the batch is sealed, only a member's handler can, through its
   * own `batch`. A retry of that member adds nothing twice, provided that it adds identical payloads.
   */
  async add(jobs: BatchJobs, options: InTransaction = {}): Promise<void> {
    refuseUnknown(options, ['db'])
    const { db } = options
    const { member } = this.#known
    if (member && db !== undefined)
      throw invalidField('db', typeof db, "none, because a member's add cannot join a transaction")
    const repeats = member && this.#repeatsOf(member)
    const upload = new Upload(this.#session, { target: this.id, seal: false, member, repeats, db })
    try {
      await upload.run(jobs)
    } finally {
      this.#report.skippedCount += upload.report.skippedCount
      this.skipped.push(...upload.report.skipped.slice(0, SKIPPED_LISTED_MAX - this.skipped.length))
    }
    // Keys are the usual way to drop duplicates, as in a crawl.
    await warnOfSkipped(this.#session, upload, upload.firstDuplicateId)
  }

  #repeatsOf(member: Lease): Repeats {
    const step = enclosingStep(member.job)
    this.#repeats ??= new WeakMap()
    const repeats = this.#repeats.get(step ?? member) ?? new Repeats(step)
    this.#repeats.set(step ?? member, repeats)
    return repeats
  }

  /** Lets the final job run once no member is pending. */
  async seal(options: InTransaction = {}): Promise<void> {
    refuseUnknown(options, ['db'])
    await new Upload(this.#session, { target: this.id, seal: true, db: options.db }).run([])
  }

  /** Returns the state, the counts and the final job. Rejects with `job_not_found`. */
  async status(): Promise<JobBatchStatus> {
    return call(this.#session.connection, 'GET', jobBatchPath(this.id))
  }

  /** Yields the members with their outputs, oldest first. The types are not checked at run time. */
  async *members<Data = unknown, Output = unknown>(
    options: Pick<T.FindOptions, 'states'> = {}
  ): AsyncGenerator<T.Job<Data, Output>, void, undefined> {
    refuseUnknown(options, ['states'])
    const filter = { ...options, batchId: this.id, pageSize: JOBS_PER_REQUEST }
    try {
      yield* pages<'jobs', T.Job<Data, Output>>('jobs', (pageToken) =>
        call(this.#session.connection, 'POST', '/jobs:find', { body: { ...filter, pageToken }, idempotent: true })
      )
    } catch (error) {
      throw namingRole(error, 'batch.members()', 'worker, viewer or operator')
    }
  }

  /** Retries the failed members and returns their number. A final job that was released does not run again. */
  async retry(): Promise<number> {
    const path = `${jobBatchPath(this.id)}:retry`
    let count = 0
    let page: { affectedCount: number; nextPageToken?: string } = { affectedCount: 0 }
    do {
      page = await call(this.#session.connection, 'POST', path, { body: { pageToken: page.nextPageToken } })
      count += page.affectedCount
    } while (page.nextPageToken)
    return count
  }

  /** Cancels the final job and the members. None starts afterwards, but the counts of a large batch follow later. */
  async cancel(): Promise<void> {
    await call(this.#session.connection, 'POST', `${jobBatchPath(this.id)}:cancel`, { body: {}, idempotent: true })
  }

  /** Waits for the output of the final job, as `JobQueue.result` does. */
  result(options: T.ResultOptions = {}): Promise<Result> {
    return waitForBatchResult(this.#session.connection, this.id, options)
  }
}

/** @internal Returns the handle for one attempt of a member or a final job. */
export function batchOfAttempt(session: Session, lease: Lease<T.ActiveJob>): JobBatch | undefined {
  const { batchId, batchCounts: counts } = lease.job
  return batchId === undefined ? undefined : new JobBatch(session, batchId, counts ? { counts } : { member: lease })
}

/** @internal */
export async function createBatch<Result>(
  session: Session,
  options: JobBatchOptions<Result>,
  { jobs, seal }: { jobs: BatchJobs; seal: boolean }
): Promise<JobBatch<Result>> {
  refuseUnknown(options, ['final', 'name', 'onParentFailure', 'db'])
  const { final: given, db, ...fields } = options
  const final = await checkJob(session, given, 'final')
  const isResumable = Boolean(final.job.id)
  const repeats = isResumable ? new Repeats() : undefined
  const upload = new Upload(session, { target: { final, fields: toWire(fields) }, seal, repeats, db })
  try {
    await upload.run(jobs)
  } catch (error) {
    if (upload.batchId && !isResumable && db === undefined) await cancelPartial(session, upload.batchId)
    throw error
  }
  await warnOfSkipped(session, upload, upload.report.skipped[0])
  return new JobBatch(session, upload.batchId!, { report: upload.report })
}

/** Does not reject if the cancellation fails too, because the upload's error is the one that explains why. */
async function cancelPartial(session: Session, batchId: string): Promise<void> {
  try {
    await new JobBatch(session, batchId).cancel()
  } catch (error) {
    if (!hasCode(error, 'credential_scope')) return
    const message = `batch ${batchId} stays open after its failed upload, and its members run: ${error.message}`
    warn(await session.connection.route(), message, { type: 'batch_left_open', batchId })
  }
}

async function warnOfSkipped(
  session: Session,
  { batchId, report }: Upload,
  example: SkippedJob | undefined
): Promise<void> {
  if (!example) return
  const { skippedCount } = report
  const message =
    `batch ${batchId} skipped ${skippedCount} of the jobs and does not wait for them; for example, ` +
    `jobs[${example.index}] conflicts with job ${example.existingId} in ${example.queue} (${example.reason})`
  warn(await session.connection.route(), message, { type: 'batch_skipped', batchId, skippedCount })
}
