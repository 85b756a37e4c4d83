/**
 * The completion of a job in its handler's transaction. The worker does not see that transaction end, so it settles the
 * job as usual, and the lease learns from the server's refusal that the transaction has committed.
 */

import { invalidField, refuseUnknown } from '../base/errors.js'
import { encode } from '../base/exact-json.js'
import { checkJson, OUTPUT_BYTES_MAX } from '../transactions/checks.js'
import { encodeInOrder } from '../transactions/encoding.js'
import { type Db } from '../transactions/index.js'
import { allowSqlSettlement } from '../transactions/sql.js'
import { Transaction } from '../transactions/transaction.js'
import { jobQueuePath } from '../wire/paths.js'
import type { ActiveJob } from '../wire/types.js'
import type { Attempt } from './attempt.js'
import type { Lease } from './lease.js'
import type { Session } from './session.js'
import { leaseLost, SQL_RENEWALS_MAX } from './settlement.js'

export interface CompleteOptions<Output = unknown> {
  /** An open transaction on the server's PostgreSQL database. */
  db: Db
  /** The job's output. Default: none. */
  output?: Output
}

/** @internal */
export async function completeWithHandler<Output>(
  session: Session,
  attempt: Attempt<ActiveJob>,
  lease: Lease<ActiveJob>,
  options: CompleteOptions<Output>
): Promise<Output> {
  refuseUnknown(options, ['db', 'output'])
  const { db, output } = options
  encode('output', output)
  // The server refuses reports once the job has completed.
  await lease.sendReports()
  attempt.throwIfDecided()
  attempt.throwIfEnded()
  // First, because a heartbeat or a timeout can cross the statement.
  const undo = lease.beginCommit({ verb: 'complete', output })
  try {
    await completeInTransaction(session, db, lease.job, output)
  } catch (error) {
    undo()
    throw error
  }
  return output as Output
}

/**
 * @internal Completes an attempt when the transaction commits. Throws `lease_lost` if the attempt has ended, so that
 * the caller rolls back.
 */
export async function completeInTransaction(
  session: Session,
  db: Db,
  job: Pick<ActiveJob, 'queue' | 'id' | 'leaseGeneration'>,
  output: unknown
): Promise<void> {
  const { connection } = session
  const { queue, id, leaseGeneration } = job
  const transaction = new Transaction(connection, db)
  // JSON would turn it into null, which counts as no output.
  if (typeof output === 'number' && !Number.isFinite(output)) throw invalidField('output', output, 'a JSON value')
  if (connection.codec) output = (await encodeInOrder(connection.codec, db, { output })).output
  checkJson('output', output, OUTPUT_BYTES_MAX)
  await allowSqlSettlement(connection, await transaction.queue(queue), (body) =>
    connection.request('POST', `${jobQueuePath(queue)}:fetch`, { body, idempotent: true })
  )
  const running = session.leases.get(id)
  const lease = running?.queue === queue && running.job.leaseGeneration === leaseGeneration ? running : undefined
  const fence = { lease_generation: leaseGeneration }
  const renew = async () =>
    lease?.confirm() ?? (await session.batcher.settle('touch', queue, { id, ...fence })) !== 'stale'
  const hasOptions = await transaction.supports('sql_options')
  const itemOf = (confirmed: boolean) => {
    if (!hasOptions) return { id, fence, output }
    const isNull = output === null
    return { id, fence: { ...fence, confirmed, null_output: isNull || undefined }, output: output ?? undefined }
  }
  for (let renewals = 0; (await transaction.call('complete', queue, itemOf(renewals > 0))) !== 'true'; renewals++) {
    // After an outage, a lease is overdue in SQL until the server has extended it. A heartbeat also confirms it for a
    // snapshot from before the queue allowed settlement from SQL.
    if (renewals === SQL_RENEWALS_MAX || !(await renew())) throw leaseLost(id)
  }
  lease?.beginCommit()
}
