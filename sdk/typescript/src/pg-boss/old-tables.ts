/** The warnings about pg-boss's own tables, which Millpond neither reads nor writes. */

import { unless } from './errors.js'
import { LEDGER_QUEUE, quoteIdentifier } from './names.js'
import type { Session } from './session.js'
import { resolveSchema } from './validation/config.js'

/** The annotation of the ledger queue that holds the source database's time at the last import. */
export const IMPORTED_AT = 'imported-at'

export async function warnOfOldTables(session: Session): Promise<void> {
  const { schema } = session.host.config
  const command = `npx millpond import-pg-boss --database-url URL --schema '${schema}'`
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
  const ledger = await unless(['queue_not_found'], session.readQueue(LEDGER_QUEUE))
  const found = await session.host.db?.executeSql(
    `select 1 from ${table} where state < 'active' and name not like '\\_\\_pgboss\\_\\_%'
     and created_on > $1::text::timestamptz limit 1`,
    [ledger?.spec.annotations[IMPORTED_AT] ?? '-infinity']
  )
  return Boolean(found?.rows.length)
}
