/** Creating and editing jobs, over HTTP or in the caller's transaction. */

import assert from 'node:assert'
import { hasCode } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import { createdIds } from '../send/batching.js'
import { postFlow } from '../send/flow.js'
import { postJobs } from '../send/newer-fields.js'
import { postPublish } from '../send/publish.js'
import { withCarrier } from '../tracing/carrier.js'
import { checkListsEveryQueue } from '../transactions/any-queue.js'
import { knownDatabases } from '../transactions/database-id.js'
import { statementChunks } from '../transactions/sql.js'
import type * as wire from '../wire/generated.js'
import type { JobInput, SendOutcome } from '../wire/parts.js'
import { JOBS_PER_REQUEST } from '../wire/request-limits.js'
import type { TraceContext } from '../wire/types.js'
import { KEY_REQUIRED } from './errors.js'
import { toChangedSettings, toJobInput } from './job-mapping.js'
import { queueId, queueName, queuePath } from './names.js'
import type { Session } from './session.js'
import { carrierForSql, refuseDb, runSql } from './sql.js'
import type * as types from './types/index.js'
import { checkFlow } from './validation/flow.js'
import { checkSendOptions, readInsertedJob } from './validation/jobs.js'

const FLOW_CONFLICT =
  'one or more jobs could not be created. This usually means a job id was duplicated, collided with an existing job, ' +
  'or was rejected by a queue policy (short, singleton, stately, or exclusive).'

export async function send(session: Session, { name, data, options }: Required<types.Request>): Promise<string | null> {
  const job = toJobInput(data, options)
  const [result] = await session.tracing.send<SendOutcome[]>(
    { name: 'send', destination: name, jobs: [job], idsOf: createdIds },
    async (carrier) =>
      options.db
        ? sendInTransaction(session, options.db, name, [job], carrier)
        : [await session.batcher.send(queueId(name), withCarrier(job, carrier))]
  )
  if (!result?.created) return null
  session.host.spies.get(name)?.record(result.id, data ?? {}, 'created')
  return result.id
}

export async function insert(
  session: Session,
  name: string,
  jobs: types.JobInsert[],
  options: types.InsertOptions
): Promise<string[] | null> {
  assert(Array.isArray(jobs), 'jobs argument should be an array')
  const seen = new Set<string>()
  const inputs = jobs.map(readInsertedJob).map((job) => {
    const input = toJobInput(job.data, job)
    if (typeof input.id !== 'string') return input
    if (seen.has(input.id)) throw new Error(`duplicate job id in insert batch: ${input.id}`)
    seen.add(input.id)
    return input
  })
  const run = async (carrier?: TraceContext): Promise<SendOutcome[]> => {
    // With no request, nothing would report a missing queue. With several, a late error would leave some jobs stored.
    if (inputs.length === 0 || inputs.length > JOBS_PER_REQUEST) checkKeys(await session.readQueue(name), inputs)
    if (options.db) return sendInTransaction(session, options.db, name, inputs, carrier)
    return session.batcher.sendAll(queueId(name), carrier ? inputs.map((job) => withCarrier(job, carrier)) : inputs)
  }
  const results = await session.tracing.send({ name: 'insert', destination: name, jobs: inputs }, run)
  const spy = session.host.spies.get(name)
  results.forEach(({ id, created }, index) => created && spy?.record(id, jobs[index]?.data ?? {}, 'created'))
  const ids = createdIds(results)
  return (options.returnId || spy) && ids.length > 0 ? ids : null
}

/** Reports every job as created: the server checks policies only after the commit. */
async function sendInTransaction(
  session: Session,
  db: types.Db,
  name: string,
  inputs: JobInput[],
  carrier: TraceContext | undefined
): Promise<SendOutcome[]> {
  const queue = await session.cachedQueue(name)
  checkKeys(queue, inputs)
  const context = await carrierForSql(session, db, carrier)
  const jobs = inputs.map((job) => ({ ...job, id: job.id ?? newJobId(), trace_context: context }))
  for (const chunk of statementChunks(jobs)) await runSql(session, db, 'send', queue, [chunk])
  return jobs.map(({ id }) => ({ id, created: true }))
}

function checkKeys(queue: wire.JobQueue, jobs: JobInput[]): void {
  if (queue.spec.policy === 'key_strict_fifo' && jobs.some((job) => !job.singleton_key)) throw new Error(KEY_REQUIRED)
}

export async function flow(
  session: Session,
  steps: types.FlowJob[],
  { db }: types.ConnectionOptions
): Promise<Record<string, string>> {
  checkFlow(steps)
  const jobs = steps.map(({ ref, name, data, options, dependsOn }) => {
    const job = toJobInput(data, options ?? {})
    return { ...job, id: job.id ?? newJobId(), ref, queue: queueId(name), depends_on: [...new Set(dependsOn)] }
  })
  const { name } = steps[0]!
  const run = async (carrier?: TraceContext): Promise<unknown> => {
    if (db) {
      const context = await carrierForSql(session, db, carrier)
      const traced = jobs.map((job) => withCarrier(job, context))
      return runSql(session, db, 'flow', await session.cachedQueue(name), [traced])
    }
    return postFlow(session.connection, jobs, carrier).catch((cause) => {
      throw hasCode(cause, 'job_conflict') ? new Error(FLOW_CONFLICT, { cause }) : cause
    })
  }
  const destination = steps.every((step) => step.name === name) ? name : undefined
  await session.tracing.send({ name: 'flow', destination, jobs, idsOf: () => jobs.map(({ id }) => id) }, run)
  return Object.fromEntries(jobs.map((job) => [job.ref, job.id]))
}

export async function publish(
  session: Session,
  event: string,
  data: unknown,
  options: types.SendOptions
): Promise<void> {
  assert(event, 'Missing required argument')
  checkSendOptions(options)
  const job = toJobInput(data, options)
  const run = async (carrier?: TraceContext): Promise<wire.JobsSent> => {
    if (!options.db) return postPublish(session.connection, event, job, carrier)
    // Any queue will do to verify the database, and without one there are no subscribers.
    const page = await session.connection.request<wire.JobQueueList>('GET', '/jobQueues', {
      query: { page_size: 1 }
    })
    if (page.job_queues.length === 0) await checkListsEveryQueue(session.connection)
    const body = { event, job: withCarrier(job, await carrierForSql(session, options.db, carrier)) }
    for (const queue of page.job_queues) {
      knownDatabases(session.connection).update(queue)
      await runSql(session, options.db, 'publish', queue, [body])
    }
    return { results: [] }
  }
  const { results } = await session.tracing.send({ name: 'publish', destination: event, jobs: [] }, run)
  for (const { queue, id, created } of results) {
    session.host.telemetry.countPublished(queueName(queue))
    if (created) session.host.spies.get(queueName(queue))?.record(id, data ?? {}, 'created')
  }
}

export async function update(
  session: Session,
  verb: 'update' | 'upsert',
  { name, data, options }: Required<types.UpdateRequest>
): Promise<types.UpsertResponse> {
  refuseDb(verb, options)
  const { id, singleton_key, priority, start_at, delay, group } = toJobInput(undefined, options)
  const job: wire.JobUpdateInput['job'] = { ...toChangedSettings(options), data, priority, start_at, delay, group }
  const body: wire.JobUpdateInput = { id, singleton_key, match: options.match, upsert: verb === 'upsert', job }
  const run = (carrier?: TraceContext): Promise<wire.JobsUpdated> =>
    postJobs(session.connection, `${queuePath(name)}:update`, carrier, (prepare) => ({ ...body, job: prepare(job) }))
  const { ids, updated_count, inserted_count } = await (verb === 'update'
    ? run()
    : session.tracing.send(
        { name: verb, destination: name, jobs: [job], idsOf: ({ ids }) => ids, countOf: (own) => own.inserted_count },
        run
      ))
  if (inserted_count > 0) for (const id of ids) session.host.spies.get(name)?.record(id, data ?? {}, 'created')
  return { jobs: ids, updated: updated_count, inserted: inserted_count }
}
