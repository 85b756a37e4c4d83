/** Leasing jobs, for `fetch()` and for workers. */

import assert from 'node:assert'
import type * as wire from '../wire/generated.js'
import { JOBS_PER_REQUEST } from '../wire/request-limits.js'
import type { FetchControls, Fetched, Fetcher } from '../worker/fetcher.js'
import { COMBINED_BATCH_MAX } from './combined.js'
import { fromFetchedJob, fromJob } from './job-mapping.js'
import { queueId } from './names.js'
import type { Session } from './session.js'
import { refuseDb } from './sql.js'
import type { FetchOptions, Job } from './types/index.js'
import { checkFetchOptions, groupLimit } from './validation/work.js'

export async function fetch<T>(session: Session, name: string, options: FetchOptions): Promise<Job<T>[]> {
  assert(name, 'missing queue name')
  checkFetchOptions(options)
  refuseDb('fetch', options)
  const request = toFetchRequest(options)
  const jobs = await session.tracing.receive(
    name,
    () =>
      (options.batchSize ?? 1) <= COMBINED_BATCH_MAX
        ? session.combined.fetch(name, request)
        : lease(session.watchers.fetcher, name, request).then((fetched) => fetched.jobs),
    (fetched) => fetched.map(({ id, trace_context: traceContext }) => ({ id, traceContext }))
  )
  return jobs.map((job) => fromLeasedJob(name, job, options))
}

export function toFetchRequest(options: FetchOptions): wire.JobFetchInput & { max_jobs: number } {
  const limit = groupLimit(options.groupConcurrency)
  return {
    max_jobs: options.batchSize ?? 1,
    include_metadata: options.includeMetadata,
    ignore_start_at: options.ignoreStartAfter,
    min_priority: options.minPriority,
    max_priority: options.maxPriority,
    group_limit: limit && { default: limit.default, tiers: limit.tiers ?? undefined },
    ignore_groups: options.ignoreGroups ?? undefined
  }
}

export function fromLeasedJob<T>(name: string, job: wire.FetchedJob, options: FetchOptions): Job<T> {
  return options.includeMetadata ? fromJob(name, job as wire.Job) : fromFetchedJob(name, job)
}

/** Leases up to `max_jobs`, in several requests if necessary. Only the first waits. */
export async function lease(
  fetcher: Fetcher,
  name: string,
  request: wire.JobFetchInput,
  controls?: FetchControls
): Promise<Fetched> {
  const next = (count: number, wait?: wire.JobFetchInput['wait']): Promise<Fetched> =>
    fetcher.fetch(queueId(name), { ...request, max_jobs: Math.min(count, JOBS_PER_REQUEST), wait }, controls)
  const wanted = request.max_jobs ?? 1
  const fetched = await next(wanted, request.wait)
  const { jobs } = fetched
  for (let count = jobs.length; count === JOBS_PER_REQUEST && jobs.length < wanted;) {
    // Failing here would strand the jobs that are already leased. The next fetch reports a lasting error.
    const page = await next(wanted - jobs.length).catch(() => ({ jobs: [] }))
    jobs.push(...page.jobs)
    count = page.jobs.length
  }
  return fetched
}
