/** Commands on jobs by ID: complete, fail, touch, cancel, resume, retry and delete. */

import assert from 'node:assert'
import { allowSqlSettlement } from '../transactions/sql.js'
import type * as wire from '../wire/generated.js'
import type { JobReference } from '../wire/parts.js'
import { type Lease } from '../worker/lease.js'
import { SQL_RENEWALS_MAX } from '../worker/settlement.js'
import { generations, toOutput } from './job-mapping.js'
import { queueId } from './names.js'
import { chunks } from './paging.js'
import { findWireJobs } from './read.js'
import type { Session } from './session.js'
import { refuseDb, runSql, supports } from './sql.js'
import type { CommandResponse, CompleteOptions, Db, JobAttempt, JobTargets } from './types/index.js'
import { unsupported } from './unsupported.js'
import { checkId } from './validation/jobs.js'
import { integer, isObject } from './validation/rules.js'

export type Method = 'complete' | 'fail' | 'touch' | 'cancel' | 'resume' | 'retry' | 'deleteJob'

/**
 * The jobs that a transactional handler holds, by the `db` it was given. They fence the handler's calls by bare ID.
 * A job that the handler settles is removed, so that the worker does not settle it again.
 */
export const heldByTransaction = new WeakMap<Db, { name: string; leases: Map<string, Lease> }>()

export async function settle(
  session: Session,
  method: Method,
  name: string,
  targets: JobTargets,
  data: unknown,
  options: CompleteOptions
): Promise<CommandResponse> {
  const { ids, jobs } = readTargets(method, targets)
  const output = toOutput(data)
  const verb = method === 'deleteJob' ? 'delete' : method
  const ends = verb !== 'touch' && verb !== 'resume' && verb !== 'retry'
  if (ends) session.noteSettled(queueId(name), jobs)
  const run = async (): Promise<string[]> => {
    if (verb === 'resume' || verb === 'retry') {
      refuseDb(method, options)
    } else if (options.db) {
      if (options.includeQueued) refuseDb('complete({ includeQueued })', options)
      return settleInTransaction(session, options.db, verb, name, jobs, output)
    }
    const [only] = jobs
    if (verb === 'complete' && only && jobs.length === 1 && !options.includeQueued) {
      const completed = await session.combined.complete(name, { ...only, output })
      if (completed) return completed
    }
    // Repeating one of the others could affect a later attempt.
    const idempotent = !['fail', 'resume', 'retry'].includes(verb) || jobs.every(isFenced)
    const settled: string[] = []
    for (const chunk of chunks(jobs)) {
      const body: wire.JobCompleteInput = { jobs: chunk, output, include_queued: options.includeQueued || undefined }
      settled.push(...(await session.post<wire.JobsAffected>(name, verb, body, idempotent)).ids)
    }
    return settled
  }
  const settled = await (ends ? session.tracing.settle(verb, name, jobs, run) : run())
  return { jobs: ids, requested: ids.length, affected: settled.length, settled }
}

function readTargets(method: Method, targets: JobTargets): { ids: string[]; jobs: JobReference[] } {
  const items: unknown[] = [targets].flat()
  assert(targets && items.length > 0, `${method}() requires an id`)
  const fenced = method !== 'resume' && method !== 'retry' && items.some((item) => typeof item !== 'string')
  assert(
    !fenced || items.every((item) => isObject(item) && typeof item.id === 'string' && integer(0)(item.retryCount)),
    `${method}() requires either ids or jobs with an id and an integer retryCount, not a mix`
  )
  const attempts = (fenced ? items : items.map((id) => ({ id }))) as JobAttempt[]
  const jobs = new Map(attempts.map((attempt) => [checkId(attempt.id), fenceOf(attempt)]))
  return { ids: attempts.map(({ id }) => id), jobs: Array.from(jobs, ([id, fence]) => ({ id, ...fence })) }
}

/** A retry count can repeat after `rerun_lost`, a release or a restore, so a known generation is used with it. */
function fenceOf(attempt: JobAttempt): Omit<JobReference, 'id'> {
  return { retry_count: attempt.retryCount, lease_generation: generations.get(attempt) }
}

function isFenced(job: JobReference): boolean {
  return job.retry_count !== undefined || job.lease_generation !== undefined
}

/** Settles jobs when the caller's transaction commits, and returns the IDs that this will affect. */
export async function settleInTransaction(
  session: Session,
  db: Db,
  verb: 'complete' | 'fail' | 'touch' | 'cancel' | 'delete',
  name: string,
  targets: JobReference[],
  output: object | undefined
): Promise<string[]> {
  const queue = await session.cachedQueue(name)
  const handler = heldByTransaction.get(db)
  const held = handler?.name === name ? handler.leases : undefined
  const leaseOf = ({ id, retry_count, lease_generation }: JobReference): Lease | undefined => {
    const lease = held?.get(id)
    if (!lease || (retry_count ?? lease.job.retryCount) !== lease.job.retryCount) return undefined
    return (lease_generation ?? lease.job.leaseGeneration) === lease.job.leaseGeneration ? lease : undefined
  }
  const jobs = targets.map((job) => ({
    ...job,
    lease_generation: leaseOf(job)?.job.leaseGeneration ?? job.lease_generation
  }))
  // A heartbeat confirms a lease for a snapshot from before the queue allowed settlement from SQL.
  const confirms = verb !== 'touch' && verb !== 'cancel' && (await supports(session, db, 'sql_options'))
  const renew = async (job: JobReference): Promise<boolean> => {
    const lease = leaseOf(job)
    if (lease || !confirms) return (await lease?.confirm()) ?? false
    return (await session.post<wire.JobsAffected>(name, 'touch', { jobs: [job] }, true)).ids.length > 0
  }
  const run = async (call: typeof verb, subjects: JobReference[], renewals = 0): Promise<JobReference[]> => {
    if (subjects.length === 0) return []
    const confirmed = confirms ? renewals > 0 : undefined
    const items = subjects.map(({ id, ...fence }) => ({ id, fence: { ...fence, confirmed }, output }))
    const results = await runSql(session, db, call, queue, items)
    const settled = subjects.filter((_, index) => results[index] !== 'false')
    const refused = subjects.filter((_, index) => results[index] === 'false')
    if (refused.length === 0 || renewals === SQL_RENEWALS_MAX) return settled
    // After an outage, a lease is overdue in SQL until the server has extended it.
    const renewed = await Promise.all(refused.map(async (job) => ((await renew(job)) ? [job] : [])))
    return [...settled, ...(await run(call, renewed.flat(), renewals + 1))]
  }
  const [fenced, bare] = [jobs.filter(isFenced), jobs.filter((job) => !isFenced(job))]
  let affected: JobReference[]
  if (verb === 'cancel') {
    // `cancel_job` takes no fence, so a heartbeat checks the attempt first.
    affected = await run('cancel', [...bare, ...(await run('touch', fenced))])
  } else {
    const attempts = [...fenced, ...(await currentAttempts(session, verb, name, bare))]
    if (verb !== 'touch') {
      await allowSqlSettlement(session.connection, queue, (body) => session.post(name, 'fetch', body, true))
    }
    affected = await run(verb, attempts)
  }
  if (verb !== 'touch') for (const { id } of affected) held?.delete(id)
  return affected.map(({ id }) => id)
}

/** Looks up the active attempts of bare IDs, because SQL can settle only an attempt. */
async function currentAttempts(
  session: Session,
  verb: string,
  name: string,
  jobs: JobReference[]
): Promise<JobReference[]> {
  const attempts: JobReference[] = []
  for (const chunk of chunks(jobs)) {
    for (const { id, state, lease_generation } of await findWireJobs(session, name, {
      ids: chunk.map((job) => job.id)
    })) {
      const waiting = state === 'created' || state === 'retry'
      if (state === 'active') {
        attempts.push({ id, lease_generation })
      } else if (verb === 'delete' || (verb === 'fail' && waiting)) {
        const method = verb === 'delete' ? 'deleteJob' : verb
        throw unsupported(`${method}() with db on a job that is not active`, `job ${id} is in the state ${state}`)
      }
    }
  }
  return attempts
}
