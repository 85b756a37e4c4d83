/** The transaction of a transactional handler. Its writes commit only together with the completion of its jobs. */

import type { Lease } from '../../worker/lease.js'
import type { Session } from '../session.js'
import { heldByTransaction, settleInTransaction } from '../settle.js'
import type { Db, TransactionHandle } from '../types/index.js'

const TRANSACTION_ABORTED = '25P02'

/** Sets `transaction_timeout` where it exists (PostgreSQL 17), and keeps a stricter limit that is already set. */
const LIMIT_TRANSACTION = `
  select set_config(name, least($1::text::bigint, nullif(setting::bigint, 0))::text, true)
  from (
    select name, setting from pg_settings
    where name in ('transaction_timeout', 'idle_in_transaction_session_timeout') order by name desc limit 1
  ) as timeout`

export async function begin(session: Session, timeoutSeconds: number): Promise<TransactionHandle> {
  const transaction = await session.host.db!.beginTransaction!()
  try {
    if (timeoutSeconds > 0)
      await transaction.db.executeSql(LIMIT_TRANSACTION, [String(Math.round(timeoutSeconds * 1000))])
  } catch (error) {
    await transaction.rollback()
    throw error
  }
  return transaction
}

/** Records the jobs that the handler of this transaction holds. */
export function hold(db: Db, name: string, leases: Lease[]): void {
  heldByTransaction.set(db, { name, leases: new Map(leases.map((lease) => [lease.job.id, lease])) })
}

/** Completes the jobs that the handler did not settle itself and commits, unless one of their leases was lost. */
export async function commit(
  session: Session,
  transaction: TransactionHandle,
  output: object | undefined
): Promise<string[]> {
  const { name, leases } = heldByTransaction.get(transaction.db)!
  const jobs = [...leases.keys()].map((id) => ({ id }))
  let completed: string[]
  try {
    completed = await settleInTransaction(session, transaction.db, 'complete', name, jobs, output)
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === TRANSACTION_ABORTED) {
      error.message += ' (a statement of the handler failed: let its error propagate, or use a savepoint)'
    }
    throw error
  }
  if (leases.size > 0) {
    throw new Error(
      `${leases.size} job(s) were no longer claimed by this worker when the handler returned, so the transaction was rolled back`
    )
  }
  await transaction.commit()
  return completed
}
