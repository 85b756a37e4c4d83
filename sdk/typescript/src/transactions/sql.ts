/**
 * Runs Millpond's SQL functions on the caller's connection. The server applies them after the commit. Every parameter
 * and result is text, the one type that all drivers treat alike, and each statement has one column, `result`.
 */

import type { Connection } from '../http/connection.js'
import { isReadOnly } from '../http/recording.js'
import type * as wire from '../wire/generated.js'
import { BYTES_PER_REQUEST, JOBS_PER_REQUEST } from '../wire/request-limits.js'
import { DATABASE_ID, knownDatabases } from './database-id.js'

/** The form to which every library's transaction is converted. */
export interface SqlExecutor {
  executeSql(text: string, values?: unknown[]): Promise<{ rows: unknown[] }>
}

/**
 * The call that each statement makes per `item`. `$1` is a queue, `$2` the options, and `MILLPOND` the schema.
 * `item->'fence'` names the attempt, and has the call's other options.
 */
const CALLS = {
  verify: 'true',
  send: 'MILLPOND.send_jobs($1::text, item, $2::text::jsonb)',
  flow: 'MILLPOND.send_flow(item, $2::text::jsonb)',
  publish: "MILLPOND.publish_job(item->>'event', item->'job', $2::text::jsonb)",
  createBatch: 'MILLPOND.create_job_batch(item, $2::text::jsonb)',
  addToBatch: "MILLPOND.add_to_job_batch((item->>'id')::uuid, item->'jobs', $2::text::jsonb || (item - 'id' - 'jobs'))",
  cancel: "MILLPOND.cancel_job($1::text, (item->>'id')::uuid, $2::text::jsonb)",
  complete: "MILLPOND.complete_job($1::text, (item->>'id')::uuid, item->'output', $2::text::jsonb || (item->'fence'))",
  fail: "MILLPOND.fail_job($1::text, (item->>'id')::uuid, item->'output', $2::text::jsonb || (item->'fence'))",
  touch: "MILLPOND.touch_job($1::text, (item->>'id')::uuid, $2::text::jsonb || (item->'fence'))",
  delete: "MILLPOND.delete_job($1::text, (item->>'id')::uuid, $2::text::jsonb || (item->'fence'))"
}

export type SqlCall = keyof typeof CALLS

export const DEFAULT_SCHEMA = 'millpond'

/** An expression that is equal in two statements only if they are part of one transaction. */
export const TRANSACTION_ID = "pg_backend_pid() || ' ' || extract(epoch from transaction_timestamp())"

/** Returns a row if the server's schema `$1` has trace contexts. Catalogs need no privileges. */
const HAS_TRACING = `
  select 'true' as result from pg_attribute a
  join pg_class c on c.oid = a.attrelid join pg_namespace n on n.oid = c.relnamespace
  where n.nspname = $1::text and c.relname = 'jobs' and a.attname = 'trace_context'`

/** Returns a row if the server's schema `$1` has version 20 or later. A role need not be allowed to call the function. */
const HAS_OPTIONS = `
  select 'true' as result from pg_proc p join pg_namespace n on n.oid = p.pronamespace
  where n.nspname = $1::text and p.proname = 'schema_version'
    and case when p.proname = 'schema_version' then substring(pg_get_functiondef(p.oid) from 'RETURN ([0-9]+)')::integer end >= 20`

/** What the SQL functions of older servers refuse. `sql_options` are `declared_options`, `null_output` and `confirmed`. */
const PROBES = { trace_context: HAS_TRACING, sql_options: HAS_OPTIONS }

export type SqlFeature = keyof typeof PROBES

export interface SqlTarget {
  connection: Connection
  schema: string
  environment: string | undefined
  queue: wire.JobQueue
  /** The `TRANSACTION_ID` of the only transaction in which the statement may have an effect. Default: any. */
  transactionId?: string
}

/**
 * Makes a call for each of `items`, and returns the results in order. The statement does nothing and returns no
 * results unless this is the server's database and holds this very queue, so no work is written where it is never read.
 */
export async function callSql(db: SqlExecutor, target: SqlTarget, call: SqlCall, items: unknown[]): Promise<string[]> {
  // During a check of waiting jobs, each call affects no job.
  if (isReadOnly()) return items.map(() => 'false')
  const { connection, queue } = target
  const databases = knownDatabases(connection)
  if (!(await databases.refresh(queue))) return []
  const { expected } = databases
  let results = await execute(db, { ...target, databaseId: expected }, call, items)
  if (expected === undefined) return results
  if (results.length === 0) {
    const databaseId = await readDatabaseId(db)
    if (databaseId === expected || !(await databases.accept(queue, databaseId))) return []
    results = await execute(db, { ...target, databaseId }, call, items)
  }
  if (results.length > 0) databases.hasMatched = true
  return results
}

/** Returns whether a database differs from the one that the server has just reported, if it reported one. */
export async function isOtherDatabase(db: SqlExecutor, databaseId: string | undefined): Promise<boolean> {
  return databaseId !== undefined && databaseId !== (await readDatabaseId(db))
}

async function readDatabaseId(db: SqlExecutor): Promise<string> {
  const { rows } = await db.executeSql(`select ${DATABASE_ID} as result`, [])
  return resultOf(rows[0])
}

async function execute(
  db: SqlExecutor,
  { schema, environment, queue, transactionId, databaseId }: SqlTarget & { databaseId: string | undefined },
  call: SqlCall,
  items: unknown[]
): Promise<string[]> {
  let text = `
    select (${CALLS[call]})::text as result from jsonb_array_elements($3::text::jsonb) as item
    where MILLPOND.job_queue_uid($1::text, $2::text::jsonb) = $4::text`
  const values = [queue.id, JSON.stringify({ environment }), JSON.stringify(items), queue.uid]
  if (transactionId !== undefined) {
    text += ` and ${TRANSACTION_ID} = $5::text`
    values.push(transactionId)
  }
  if (databaseId !== undefined) {
    values.push(databaseId)
    text += ` and ${DATABASE_ID} = $${values.length}::text`
  }
  const { rows } = await db.executeSql(
    text.replaceAll('MILLPOND', () => quoteIdentifier(schema)),
    values
  )
  return rows.map(resultOf)
}

/** Returns the column of a row, whose name a library may have changed, as the `transform` of postgres.js does. */
export function resultOf(row: unknown): string {
  const columns = Object.entries(row ?? {})
  return String((columns.find(([name]) => /result/i.test(name)) ?? columns[0])?.[1])
}

const found = { trace_context: new WeakSet<Connection>(), sql_options: new WeakSet<Connection>() }

/**
 * Returns whether the SQL functions have a feature. This is checked first, because the refusal of an older
 * server would abort the caller's transaction.
 */
export async function sqlSupports(
  connection: Connection,
  db: SqlExecutor,
  schema: string,
  feature: SqlFeature
): Promise<boolean> {
  if (found[feature].has(connection)) return true
  if (!connection.server.supports(feature)) return false
  const { rows } = await db.executeSql(PROBES[feature], [schema])
  if (rows.length === 0) connection.server.noteLacking(feature)
  else found[feature].add(connection)
  return rows.length > 0
}

/** The queues, by `uid`, on which a connection has allowed settlement from SQL. */
const sqlSettlementAllowed = new WeakMap<Connection, Set<string>>()

/** Allows SQL to settle a queue's jobs, once. `fetch` posts its argument to that queue's `:fetch`. */
export async function allowSqlSettlement(
  connection: Connection,
  queue: wire.JobQueue,
  fetch: (body: wire.JobFetchInput) => Promise<unknown>
): Promise<void> {
  const allowed = sqlSettlementAllowed.get(connection) ?? new Set()
  if (allowed.has(queue.uid)) return
  await fetch({ max_jobs: 0, settled_by_sql: true })
  sqlSettlementAllowed.set(connection, allowed.add(queue.uid))
}

/** Splits jobs to fit `send_jobs`. Half its limit leaves room for the spaces that PostgreSQL adds to JSON. */
export function* statementChunks<Job>(jobs: Job[]): Generator<Job[]> {
  let chunk: Job[] = []
  let bytes = 0
  for (const job of jobs) {
    const size = Buffer.byteLength(JSON.stringify(job))
    if (chunk.length === JOBS_PER_REQUEST || (chunk.length > 0 && bytes + size > BYTES_PER_REQUEST / 2)) {
      yield chunk
      chunk = []
      bytes = 0
    }
    chunk.push(job)
    bytes += size
  }
  if (chunk.length > 0) yield chunk
}

export function quoteIdentifier(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}
