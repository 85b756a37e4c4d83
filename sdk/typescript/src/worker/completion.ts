/**
 * The completion of a job in its handler's transaction. The worker does not see that transaction end, so it settles the
 * job as usual, and the lease learns from the server's refusal that the transaction has committed.
 */

import type { Attempt } from './attempt.js'
import { refuseUnknown } from '../base/errors.js'
import { encode } from '../base/exact-json.js'
import type { Lease } from './lease.js'
import type { Session } from './session.js'
import { completeInTransaction, type Db } from '../transactions/index.js'
import type { ActiveJob } from '../wire/types.js'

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
  const earlier = lease.completion
  // Set first, because a heartbeat or a timeout can cross the statement.
  lease.completion = { verb: 'complete', output }
  lease.committing = true
  try {
    await completeInTransaction(session, db, lease.job, output)
  } catch (error) {
    lease.completion = earlier
    lease.committing = earlier !== undefined
    throw error
  }
  return output as Output
}
