/** Reading jobs and their dependencies. */

import assert from 'node:assert'
import { hasCode, unless } from '../base/errors.js'
import type * as wire from '../wire/generated.js'
import { fromJob } from './job-mapping.js'
import { queueId, queueName, queuePath } from './names.js'
import { collect } from './paging.js'
import type { Session } from './session.js'
import { refuseDb } from './sql.js'
import type { ConnectionOptions, DependencyRef, FindJobsOptions, JobWithMetadata, ListOptions } from './types/index.js'
import { checkId } from './validation/jobs.js'
import { checkAfter, checkAfterRow, checkLimit } from './validation/lists.js'

export async function getJobById<T>(
  session: Session,
  name: string,
  id: string,
  options: ConnectionOptions = {}
): Promise<JobWithMetadata<T> | null> {
  refuseDb('getJobById', options)
  const path = `${queuePath(name)}/jobs/${checkId(id)}`
  const job = await unless(['job_not_found'], session.connection.request<wire.Job>('GET', path))
  return job ? fromJob(name, job) : null
}

export async function findJobs<T>(
  session: Session,
  name: string,
  options: FindJobsOptions
): Promise<JobWithMetadata<T>[]> {
  refuseDb('findJobs', options)
  const { id, key, data, queued, after } = options
  const limit = checkLimit('findJobs', options.limit)
  checkAfter('findJobs', after)
  const filter: wire.JobFindInput = {
    ids: id === undefined ? undefined : [checkId(id)],
    singleton_key: key === undefined ? undefined : String(key),
    data,
    states: queued ? ['created', 'retry'] : undefined,
    after: after === undefined ? undefined : checkId(after, 'findJobs: after')
  }
  try {
    return (await findWireJobs(session, name, filter, limit)).map((job) => fromJob(name, job))
  } catch (error) {
    assert(!hasCode(error, 'job_not_found'), 'findJobs: after names a row that no longer exists')
    throw error
  }
}

export function findWireJobs(
  session: Session,
  name: string,
  filter: wire.JobFindInput,
  limit?: number
): Promise<wire.Job[]> {
  return collect<'jobs', wire.Job>(
    'jobs',
    (page) =>
      session.post(name, 'find', { ...filter, ...page, after: page.page_token ? undefined : filter.after }, true),
    { limit }
  )
}

export async function getRelatives(
  session: Session,
  method: 'getDependencies' | 'getDependents',
  name: string,
  id: string,
  options: ConnectionOptions & ListOptions<DependencyRef>
): Promise<DependencyRef[]> {
  refuseDb(method, options)
  const limit = checkLimit(method, options.limit)
  checkAfterRow(method, options.after, ['name', 'id'])
  // A space sorts before every character of a queue name, so this orders by queue and then by ID.
  const after = options.after
    ? `${queueId(options.after.name)} ${checkId(options.after.id, `${method}: after.id`)}`
    : ''
  const path = `${queuePath(name)}/jobs/${checkId(id)}/${method === 'getDependencies' ? 'parents' : 'children'}`
  const request = session.connection.request<{ jobs: { queue: string; id: string }[] }>('GET', path)
  const { jobs = [] } = (await unless(['job_not_found', 'queue_not_found'], request)) ?? {}
  const page = jobs.filter((job) => `${job.queue} ${job.id}` > after).slice(0, limit)
  return page.map((job) => ({ name: queueName(job.queue), id: job.id }))
}
