/**
 * The completion of a job in its handler's transaction. The worker does not see that transaction end, so it settles the
 * job as usual, and the lease learns from the server's refusal that the transaction has committed.
 */

import type { Attempt } from './attempt.js'
import { hasCode, invalidField, refuseUnknown } from './errors.js'
import { SQL_RENEWALS_MAX, type Lease } from './lease.js'
import { jobQueuePath } from './paths.js'
import type { Session } from './session.js'
import { completeInTransaction, type Db } from './transactions/index.js'
import type { ActiveJob } from './types.js'

export interface CompleteOptions<Output = unknown> {
  /** An open transaction on the server's PostgreSQL database. */
  db: Db
  /** The job's output. Default: none. */
  output?: Output
}

interface Running {
  session: Session
  /** Whether the queue is known to allow settling from SQL. */
  sql: { allowed: boolean }
  attempt: Attempt<ActiveJob>
  lease: Lease<ActiveJob>
}

/** @internal */
export async function completeWithHandler(running: Running, options: CompleteOptions): Promise<void> {
  const { session, attempt, lease } = running
  refuseUnknown(options, ['db', 'output'])
  const { db, output } = options
  if (!db) throw invalidField('db', db, 'a transaction')
  attempt.throwIfEnded()
  // The server refuses reports once the job has completed.
  await Promise.all([allowSql(running), lease.sendReports()])
  for (let renewals = 0; ; renewals++) {
    attempt.throwIfEnded()
    const earlier = lease.completion
    // Set first, because a heartbeat or a timeout can cross the statement.
    lease.completion = { verb: 'complete', output }
    lease.committing = true
    try {
      return await completeInTransaction(session, db, lease.job, output)
    } catch (error) {
      lease.completion = earlier
      lease.committing = earlier !== undefined
      // After an outage, a lease is overdue in SQL until the server has extended it.
      if (!hasCode(error, 'lease_lost') || renewals === SQL_RENEWALS_MAX || !(await lease.renew())) throw error
    }
  }
}

/** Waits for the first use, because the setting is permanent and costs the server a statement per failed attempt. */
async function allowSql({ session, sql, lease }: Running): Promise<void> {
  if (sql.allowed) return
  const request = { body: { max_jobs: 0, settled_by_sql: true }, idempotent: true, untraced: true }
  await session.connection.request('POST', `${jobQueuePath(lease.queue)}:fetch`, request)
  sql.allowed = true
}
