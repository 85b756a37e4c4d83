/** The check for jobs that are still waiting in pg-boss's own tables, where no Millpond worker sees them. */

import { unless } from './errors.js'
import { LEDGER_QUEUE, quoteIdentifier } from './names.js'
import type { Session } from './session.js'
import { resolveSchema } from './validation/config.js'

/** The annotation of the ledger queue that holds the source database's time at the last import. */
export const IMPORTED_AT = 'imported-at'

export async function warnOfOldJobs(session: Session): Promise<void> {
  const { schema } = session.host.config
  // The application's role may be unable to connect or to read those tables, which must not prevent a start.
  if (!(await hasOldJobs(session, `${quoteIdentifier(resolveSchema(schema))}.job`).catch(() => false))) return
  const message =
    `Jobs are waiting in the pg-boss tables of schema ${schema}, which Millpond does not read. ` +
    `Import them with: npx millpond import-pg-boss --database-url URL --schema '${schema}'`
  if (session.host.events.listenerCount('warning') === 0) process.emitWarning(message)
  session.warn('pg_boss_jobs_waiting', message, { schema })
}

async function hasOldJobs(session: Session, table: string): Promise<boolean> {
  const finds = async (query: string, value: string): Promise<boolean> =>
    Boolean((await session.host.db?.executeSql(query, [value]))?.rows.length)
  if (!(await finds('select 1 where to_regclass($1::text) is not null', table))) return false
  const ledger = await unless(['queue_not_found'], session.readQueue(LEDGER_QUEUE))
  return finds(
    `select 1 from ${table} where state < 'active' and name not like '\\_\\_pgboss\\_\\_%'
     and created_on > $1::text::timestamptz limit 1`,
    ledger?.spec.annotations[IMPORTED_AT] ?? '-infinity'
  )
}
