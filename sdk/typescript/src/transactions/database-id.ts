/**
 * Distinguishes the server's database from a branch or a restored dump, which has the same queues but is never read.
 * The ID also changes with a restart or a failover, so only the server can say whether an unknown one is a copy.
 */

import { now } from '../clock.js'
import type { Connection } from '../connection.js'
import { hasCode } from '../errors.js'
import { jobQueuePath } from '../paths.js'
import type * as wire from '../wire.js'

/** The expression whose value the server reports as a queue's `database_id`, from 0.5.0 on. */
export const DATABASE_ID = "md5(extract(epoch from pg_postmaster_start_time()) || ' ' || current_database())"

/** Short, because the caller's transaction is open. */
const CONFIRM_TIMEOUT_MS = 2000
/** How long a database is accepted after the server has failed to respond. */
const UNCONFIRMED_MS = 10_000

const accepted = new WeakMap<Connection, { id: string; until: number }>()
const refused = new WeakMap<Connection, string>()

/** Returns the ID that the database should have, or nothing with a server that reports none. */
export function expectedDatabase(connection: Connection, queue: wire.JobQueue): string | undefined {
  const latest = accepted.get(connection)
  return latest && now() < latest.until ? latest.id : queue.database_id
}

/** Asks the server whether it uses this database. Sends must work while it is down, so then only a known copy fails. */
export async function acceptDatabase(connection: Connection, queue: wire.JobQueue, id: string): Promise<boolean> {
  let current: wire.JobQueue
  try {
    const deadline = connection.deadline(CONFIRM_TIMEOUT_MS)
    current = await connection.request<wire.JobQueue>('GET', jobQueuePath(queue.id), { deadline })
  } catch (error) {
    if (hasCode(error, 'queue_not_found') || refused.get(connection) === id) return false
    accepted.set(connection, { id, until: now() + UNCONFIRMED_MS })
    return true
  }
  const actual = current.database_id ?? id
  accepted.set(connection, { id: actual, until: Infinity })
  if (actual !== id) refused.set(connection, id)
  return actual === id
}
