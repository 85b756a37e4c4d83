/** Calls with the `db` option, which run on the caller's connection. */

import { callSql, DEFAULT_SCHEMA, sqlSupports, type SqlCall, type SqlFeature } from '../transactions/sql.js'
import type * as wire from '../wire/generated.js'
import type { TraceContext } from '../wire/types.js'
import { queueName } from './names.js'
import type { Session } from './session.js'
import type { ConnectionOptions, Db } from './types/index.js'
import { unsupported } from './unsupported.js'

const UNDEFINED_SCHEMA = '3F000'
const OTHER_DATABASE =
  'db must be a connection to the PostgreSQL database that the Millpond server uses, with a snapshot that includes the queue, ' +
  'and not to a copy or branch of it'

/** Makes a call for each of `items`, of which there must be at least one, and returns the results in order. */
export async function runSql(
  session: Session,
  db: Db,
  call: SqlCall,
  queue: wire.JobQueue,
  items: unknown[]
): Promise<string[]> {
  const { connection } = session
  const target = { connection, schema: schemaOf(session), environment: connection.environment }
  const run = async (current: wire.JobQueue): Promise<string[]> => {
    try {
      return await callSql(db, { ...target, queue: current }, call, items)
    } catch (cause) {
      throw (cause as { code?: string }).code === UNDEFINED_SCHEMA ? new Error(OTHER_DATABASE, { cause }) : cause
    }
  }
  let results = await run(queue)
  // The queue may have been deleted and created again since it was cached.
  if (results.length === 0) results = await run(await session.readQueue(queueName(queue.id)))
  if (results.length === 0) throw new Error(OTHER_DATABASE)
  return results
}

/** Returns the context if the SQL functions accept one. */
export async function carrierForSql(
  session: Session,
  db: Db,
  carrier: TraceContext | undefined
): Promise<TraceContext | undefined> {
  return carrier && (await supports(session, db, 'trace_context')) ? carrier : undefined
}

/** Returns whether the SQL functions have a feature. */
export function supports(session: Session, db: Db, feature: SqlFeature): Promise<boolean> {
  return sqlSupports(session.connection, db, schemaOf(session), feature)
}

function schemaOf(session: Session): string {
  return session.host.config.databaseSchema ?? DEFAULT_SCHEMA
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
