/** Reads the jobs of a batch or a call from an iterable and checks them, one page at a time. */

import { invalidField, isObject, MillpondError } from '../../base/errors.js'
import { copy } from '../../send/outgoing.js'
import { rethrowWithClientField } from '../../wire/convert.js'
import { BYTES_PER_REQUEST, JOBS_PER_REQUEST } from '../../wire/request-limits.js'
import type { NewJob } from '../../wire/types.js'
import type { Session } from '../../worker/session.js'
import type { BatchJob, BatchJobs, TaskMember } from './types.js'

/** A page ends once its payloads reach this size, which leaves room for its last job and the final job. */
const PAGE_BYTES = BYTES_PER_REQUEST / 2

export interface CheckedJob {
  queue: string
  job: NewJob<unknown>
  prepared?: TaskMember
}

/** Yields at least one page. The last can be empty. Errors count the jobs from `offset`. */
export async function* pagesOf(session: Session, jobs: BatchJobs, offset = 0) {
  if (!isObject(jobs) || !(Symbol.iterator in jobs || Symbol.asyncIterator in jobs)) {
    throw invalidField('jobs', jobs, 'an iterable or an async iterable')
  }
  let page: CheckedJob[] = []
  let bytes = 0
  let index = offset
  for await (const given of jobs) {
    const checked = await checkJob(session, given, `jobs[${index++}]`)
    page.push(checked)
    bytes += sizeOf(checked.job.data)
    if (page.length < JOBS_PER_REQUEST && bytes < PAGE_BYTES) continue
    yield { page, isLast: false }
    page = []
    bytes = 0
  }
  yield { page, isLast: true }
}

export async function checkJob(session: Session, given: BatchJob, field: string): Promise<CheckedJob> {
  if (typeof given?.queue === 'string') {
    // Copied, because a generator can reuse its objects before the page is sent.
    const { queue, ...job } = copy(given) as NewJob<unknown> & { queue: string }
    return { queue, job }
  }
  const prepared = given as TaskMember | undefined
  if (prepared?.task?.registry?.session !== session) {
    throw invalidField(field, given, 'the result of prepare() on a task of this client, or an object with a queue name')
  }
  await prepared.task.checkAndPrice(prepared.job, `${field}.input`)
  return { queue: prepared.queue.name, job: prepared.job, prepared }
}

/** Runs `send` once the queues of the page's tasks exist. */
export function withTaskQueues<Result>(page: CheckedJob[], send: () => Promise<Result>): Promise<Result> {
  const prepared = page.flatMap((job) => job.prepared ?? [])
  const names = new Set(prepared.flatMap((job) => job.queueNames))
  return prepared[0]?.task.registry.queues.sendTo([...names], send) ?? send()
}

/** Rethrows the error of a request with the client's name for its field, in which jobs count from `offset`. */
export function rethrowForPage(error: unknown, offset: number): never {
  if (!(error instanceof MillpondError) || error.field === undefined) throw error
  const field = error.field
    .replace(/^final_job/, 'final')
    .replace(/(?<=^jobs\[)\d+/, (index) => String(offset + Number(index)))
  const message = error.message.replace(error.field, () => field)
  rethrowWithClientField(new MillpondError(error.code, message, { ...error, field }))
}

function sizeOf(data: unknown): number {
  try {
    return Buffer.byteLength(JSON.stringify(data) ?? '')
  } catch {
    // Middleware can still turn it into JSON. Otherwise the send reports it.
    return 0
  }
}
