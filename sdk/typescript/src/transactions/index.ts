/** The native client's calls with the `db` option. */

import { invalidField, MillpondError, unsupported } from '../base/errors.js'
import { canonicalJobId, isJobId, newJobId } from '../base/ids.js'
import type { Connection } from '../http/connection.js'
import { withCarrier, withoutCarrier } from '../tracing/carrier.js'
import type { Instrumentation } from '../tracing/instrumentation.js'
import type { FlowJobInput, JobInput } from '../wire/parts.js'
import { JOBS_PER_REQUEST } from '../wire/request-limits.js'
import type { PendingSendResult, TraceContext } from '../wire/types.js'
import { queueForBatch, queueForEvent } from './any-queue.js'
import { checkJob } from './checks.js'
import { executorOf, type Db } from './db.js'
import { encodeInOrder } from './encoding.js'
import { statementChunks } from './sql.js'
import { ABORTED, Transaction } from './transaction.js'

export type { Db, InTransaction } from './db.js'

type Sender = { connection: Connection; tracing: Instrumentation }

/** @internal An event, and the client's tasks, whose queues can identify the server's database. */
export type Publication = { event: string; taskNames: Iterable<string> }

/** Returns the prefix of a job's fields in errors. */
type PathOf = (index: number) => string

const listPath: PathOf = (index) => `jobs[${index}].`

/** @internal */
export async function sendInTransaction(
  session: Sender,
  db: Db,
  queue: string,
  inputs: JobInput[],
  { timeoutMs, pathOf = listPath }: { timeoutMs: number | undefined; pathOf?: PathOf }
): Promise<PendingSendResult[]> {
  const transaction = new Transaction(session.connection, db, timeoutMs)
  const { codec } = session.connection
  if (codec) inputs = (await encodeInOrder(codec, db, { jobs: inputs })).jobs
  inputs.forEach((job, index) => checkJob(job, pathOf(index)))
  const jobs = inputs.map(withId)
  const run = async (carrier?: TraceContext) => {
    for (const [index, job] of jobs.entries()) await checkQueues(transaction, queue, job, pathOf(index))
    let sent = 0
    for (const chunk of statementChunks(await adapted(transaction, jobs, carrier))) {
      await transaction.call('send', queue, chunk, (index) => pathOf(sent + index))
      sent += chunk.length
    }
    return jobs.map(({ id }) => id)
  }
  const ids = await session.tracing.send<string[]>({ name: 'send', destination: queue, jobs, idsOf: (all) => all }, run)
  return ids.map((id) => ({ id, created: undefined }))
}

/** @internal Returns the IDs by `ref`. */
export async function flowInTransaction(
  session: Sender,
  db: Db,
  inputs: FlowJobInput[],
  carrier: TraceContext | undefined
): Promise<Record<string, string>> {
  const transaction = new Transaction(session.connection, db)
  const [first] = inputs
  if (!first || inputs.length > JOBS_PER_REQUEST) {
    throw invalidField('jobs.length', inputs.length, `1 to ${JOBS_PER_REQUEST}`, JOBS_PER_REQUEST)
  }
  const { codec } = session.connection
  if (codec) inputs = (await encodeInOrder(codec, db, { jobs: inputs })).jobs
  const refs = inputs.map(({ ref }) => ref)
  for (const [index, job] of inputs.entries()) {
    const path = listPath(index)
    checkJob(job, path, ['ref', 'queue', 'dependsOn', 'onParentFailure'])
    if (!job.ref || refs.indexOf(job.ref) < index) throw invalidField(`${path}ref`, job.ref, 'a unique name')
    const missing = [job.depends_on ?? []].flat().find((ref) => !refs.includes(ref))
    if (missing !== undefined) throw invalidField(`${path}dependsOn`, missing, 'the ref of a job in the flow')
    await checkQueues(transaction, job.queue, job, path)
  }
  const jobs = await adapted(transaction, inputs.map(withId), carrier)
  await transaction.call('flow', first.queue, jobs, listPath)
  return Object.fromEntries(jobs.map(({ ref, id }) => [ref, id]))
}

/** @internal */
export async function publishInTransaction(
  session: Sender,
  db: Db,
  { event, taskNames }: Publication,
  input: JobInput,
  carrier: TraceContext | undefined
): Promise<void> {
  const transaction = new Transaction(session.connection, db)
  if (typeof event !== 'string' || event === '') throw invalidField('event', event, 'a name')
  const { codec } = session.connection
  if (codec) input = (await encodeInOrder(codec, db, { job: input })).job
  checkJob(input, '')
  const queue = await queueForEvent(session.connection, transaction, taskNames)
  await transaction.check()
  const [job] = await adapted(transaction, [input], carrier)
  // Without a queue there are no subscribers.
  if (queue !== undefined) await transaction.call('publish', queue, { event, job })
}

type BatchInput = JobInput & { queue: string }

/** @internal Adds encoded jobs to batch `id`, or creates one, and returns its ID. Errors count the jobs from `offset`. */
export async function batchInTransaction(
  connection: Connection,
  db: Db,
  id: string | undefined,
  body: { final_job?: BatchInput; jobs: BatchInput[]; seal: boolean },
  offset: number
): Promise<string> {
  const transaction = new Transaction(connection, db)
  if (id !== undefined && !isJobId(id)) throw invalidField('id', id, 'a UUID')
  const pathOf: PathOf = (index) => (index < body.jobs.length ? listPath(offset + index) : 'final.')
  const all = body.jobs.concat(body.final_job ?? [])
  for (const [index, job] of all.entries()) {
    checkJob(job, pathOf(index), ['queue', 'digest', 'repeat'])
    await checkQueues(transaction, job.queue, job, pathOf(index))
  }
  const queue = all[0]?.queue ?? (id && (await queueForBatch(connection, transaction, id)))
  if (queue === undefined) throw new MillpondError('job_not_found', `batch ${id} does not exist`, { value: id })
  await transaction.checkBatches()
  const accepted = await adapted(transaction, all, undefined)
  const jobs = accepted.slice(0, body.jobs.length).map((job) => ('repeat' in job ? job : withId(job)))
  const final = accepted[body.jobs.length]
  const item = { ...body, id, final_job: final && withId(final), jobs }
  const createdId = await transaction.call(id === undefined ? 'createBatch' : 'addToBatch', queue, item, pathOf)
  return id ?? createdId
}

/** @internal Keeps a transaction that holds part of a call's jobs from committing, and returns the error to throw. */
export async function abortTransaction(db: Db, error: unknown): Promise<unknown> {
  const failing = "select 'Millpond aborts this transaction, because it holds only part of a batch'::integer as result"
  await executorOf(db)
    .executeSql(failing, [])
    .catch(() => {})
  if (!(error instanceof MillpondError) || error.message.endsWith(ABORTED)) return error
  return new MillpondError(error.code, error.message + ABORTED, { ...error, cause: error })
}

function withId<Job extends JobInput>(job: Job): Job & { id: string } {
  return { ...job, id: job.id ? canonicalJobId(job.id) : newJobId() }
}

/** Checks that the queues which a job names exist, and that it has a key if its own needs one. */
async function checkQueues(transaction: Transaction, name: string, job: JobInput, path: string): Promise<void> {
  const needsKey = async (fresh: boolean) => (await transaction.queue(name, fresh)).spec.policy === 'key_strict_fifo'
  if ((await needsKey(false)) && !job.singleton_key && (await needsKey(true))) {
    throw invalidField(`${path}singletonKey`, job.singleton_key, `a key, because ${name} is a key_strict_fifo queue`)
  }
  for (const other of [job.dead_letter, job.on_complete, job.on_failure]) if (other) await transaction.queue(other)
}

/** Gives jobs their trace context, and removes the fields that the SQL functions would refuse. */
async function adapted<Job extends JobInput>(
  transaction: Transaction,
  jobs: Job[],
  carrier: TraceContext | undefined
): Promise<Job[]> {
  if (jobs.some((job) => 'delete_failed_after' in job) && !(await transaction.supports('sql_options')))
    throw new MillpondError('unknown_field', unsupported('deleteFailedAfterMs'), { field: 'deleteFailedAfterMs' })
  if (jobs.some((job) => job.declared_options) && !(await transaction.supports('sql_options')))
    jobs = jobs.map((job) => ({ ...job, declared_options: undefined }))
  if (!carrier && !jobs.some((job) => job.trace_context)) return jobs
  const accepted = await transaction.supports('trace_context')
  return jobs.map((job) => (accepted ? withCarrier(job, carrier) : withoutCarrier(job)))
}
