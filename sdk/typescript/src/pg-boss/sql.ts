/**
 * Calls with the `db` option. They run Millpond's SQL functions on the caller's connection, and the server applies
 * them after the commit. Every parameter and result is text, the one type that all drivers treat alike.
 */

import { isRefused, noteRefusal } from '../tracing/carrier.js'
import type { TraceContext } from '../types.js'
import type * as wire from '../wire.js'
import { queueName, quoteIdentifier } from './names.js'
import type { Session } from './session.js'
import type { ConnectionOptions, Db } from './types/index.js'
import { unsupported } from './unsupported.js'

/**
 * The call that each statement makes per `item`. `$1` is a queue, `$2` the options, and `MILLPOND` the schema.
 * `item->'fence'` names the attempt.
 */
const CALLS = {
  verify: 'true',
  send: 'MILLPOND.send_jobs($1::text, item, $2::text::jsonb)',
  flow: 'MILLPOND.send_flow(item, $2::text::jsonb)',
  publish: "MILLPOND.publish_job(item->>'event', item->'job', $2::text::jsonb)",
  cancel: "MILLPOND.cancel_job($1::text, (item->>'id')::uuid, $2::text::jsonb)",
  complete: "MILLPOND.complete_job($1::text, (item->>'id')::uuid, item->'output', $2::text::jsonb || (item->'fence'))",
  fail: "MILLPOND.fail_job($1::text, (item->>'id')::uuid, item->'output', $2::text::jsonb || (item->'fence'))",
  touch: "MILLPOND.touch_job($1::text, (item->>'id')::uuid, $2::text::jsonb || (item->'fence'))",
  delete: "MILLPOND.delete_job($1::text, (item->>'id')::uuid, $2::text::jsonb || (item->'fence'))"
}

/** Returns a row if the server's schema `$1` has trace contexts. Catalogs need no privileges. */
const HAS_TRACING = `
  select 'true' as result from pg_attribute a
  join pg_class c on c.oid = a.attrelid join pg_namespace n on n.oid = c.relnamespace
  where n.nspname = $1::text and c.relname = 'jobs' and a.attname = 'trace_context'`

const UNDEFINED_SCHEMA = '3F000'
const OTHER_DATABASE =
  'db must be a connection to the PostgreSQL database that the Millpond server uses, with a snapshot that includes the queue'

/**
 * Makes a call for each of `items`, of which there must be at least one, and returns the results in order. The
 * statement does nothing unless the database holds this very queue, so work is never written where no server reads it.
 */
export async function runSql(
  session: Session,
  db: Db,
  call: keyof typeof CALLS,
  queue: wire.JobQueue,
  items: unknown[]
): Promise<string[]> {
  const schema = quoteIdentifier(session.host.config.databaseSchema ?? 'millpond')
  const text = `
    select (${CALLS[call]})::text as result from jsonb_array_elements($3::text::jsonb) as item
    where MILLPOND.job_queue_uid($1::text, $2::text::jsonb) = $4::text`.replaceAll('MILLPOND', () => schema)
  const values = [queue.id, JSON.stringify({ environment: session.connection.environment }), JSON.stringify(items)]
  const run = async (uid: string): Promise<{ result: string }[]> => {
    try {
      return (await db.executeSql(text, [...values, uid])).rows as { result: string }[]
    } catch (cause) {
      throw (cause as { code?: string }).code === UNDEFINED_SCHEMA ? new Error(OTHER_DATABASE, { cause }) : cause
    }
  }
  let rows = await run(queue.uid)
  // The queue may have been deleted and created again since it was cached.
  if (rows.length === 0) rows = await run((await session.readQueue(queueName(queue.id))).uid)
  if (rows.length === 0) throw new Error(OTHER_DATABASE)
  return rows.map((row) => row.result)
}

/**
 * Returns the context if the SQL functions accept one. This is checked first, because the refusal of an older server
 * would abort the caller's transaction.
 */
export async function carrierForSql(
  session: Session,
  db: Db,
  carrier: TraceContext | undefined
): Promise<TraceContext | undefined> {
  if (!carrier || session.hasTracingInSql) return carrier
  if (isRefused(session.connection)) return undefined
  const { rows } = await db.executeSql(HAS_TRACING, [session.host.config.databaseSchema ?? 'millpond'])
  if (rows.length === 0) noteRefusal(session.connection)
  else session.hasTracingInSql = true
  return session.hasTracingInSql ? carrier : undefined
}

/** Refuses `db` on a call whose result only the server can compute. */
export function refuseDb(method: string, options: ConnectionOptions): void {
  if (!options.db) return
  const remedy = method === 'fetch' ? 'Use work() with transactional: true' : 'Call it outside the transaction'
  throw unsupported(
    `${method}() with db`,
    `the server runs this call, so it cannot be part of your transaction. ${remedy}`
  )
}
