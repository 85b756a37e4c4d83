/** What an earlier pg-boss installation has left: its tables, which Millpond does not use, and their import. */

import { hasCode, unlessMissing } from '../base/errors.js'
import { LEDGER_QUEUE, quoteIdentifier } from './names.js'
import type { Session } from './session.js'
import { resolveSchema } from './validation/config.js'

/** The annotation of the ledger queue that holds the source database's time at the last import. */
export const IMPORTED_AT = 'imported-at'

/** How long an import counts as recent: a schedule's look-back of one minute, and a margin for clock skew. */
const RECENT_IMPORT_MS = 600_000

/** Returns whether pg-boss may have fired this environment's schedules within the past minute. */
export async function mayFollowPgBoss(session: Session): Promise<boolean> {
  try {
    // An import creates the ledger before its first schedule, and updates it when it finishes.
    const ledger = await session.readQueue(LEDGER_QUEUE)
    return Date.now() < Date.parse(ledger.update_time) + RECENT_IMPORT_MS
  } catch (error) {
    if (hasCode(error, 'queue_not_found')) return session.hasOldTables
    // A key that can set schedules but not read queues cannot rule out an import.
    if (hasCode(error, 'credential_scope')) return true
    throw error
  }
}

export async function warnOfOldTables(session: Session): Promise<void> {
  const { schema } = session.host.config
  const command = `npx --no millpond import-pg-boss --database-url URL --schema '${schema}'`
  const tables =
    `Schema ${schema} holds pg-boss's tables. Millpond does not use them, so SQL on them has no effect on its jobs. ` +
    `Replace them with views: ${command} --replace-tables`
  session.alert('pg_boss_tables', tables, { schema })
  // The application's role may be unable to read those tables, which must not prevent a start.
  if (!(await hasOldJobs(session, `${quoteIdentifier(resolveSchema(schema))}.job`).catch(() => false))) return
  const jobs =
    `Jobs are waiting in the pg-boss tables of schema ${schema}, which Millpond does not read. ` +
    `Import them with: ${command}`
  session.alert('pg_boss_jobs_waiting', jobs, { schema })
}

async function hasOldJobs(session: Session, table: string): Promise<boolean> {
  const ledger = await unlessMissing(session.readQueue(LEDGER_QUEUE))
  const found = await session.host.db?.executeSql(
    `select 1 from ${table} where state < 'active' and name not like '\\_\\_pgboss\\_\\_%'
     and created_on > $1::text::timestamptz limit 1`,
    [ledger?.spec.annotations[IMPORTED_AT] ?? '-infinity']
  )
  return Boolean(found?.rows.length)
}
