/**
 * Distinguishes the server's database from a branch or a restored dump, which has the same queues but is never read.
 * The ID also changes with a restart or a failover, so only the server can say whether an unknown one is a copy.
 */

import { now } from '../base/clock.js'
import { hasCode } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import type * as wire from '../wire/generated.js'
import { jobQueuePath } from '../wire/paths.js'

/** The expression whose value the server reports as a queue's `database_id`, from 0.5.0 on. */
export const DATABASE_ID = "md5(extract(epoch from pg_postmaster_start_time()) || ' ' || current_database())"

/** Short, because the caller's transaction is open. */
const CONFIRM_TIMEOUT_MS = 2000
/** How often the server is asked about a database that it has confirmed, and about one that it has not. */
const CONFIRMED_MS = 60_000
const UNCONFIRMED_MS = 10_000

/** What one client knows about its server's database. */
class KnownDatabases {
  /** The ID that the database should have, or nothing with a server that reports none. */
  expected: string | undefined
  /** Whether this client has ever written to the server's database. */
  hasMatched = false
  readonly #connection: Connection
  readonly #refused = new Set<string>()
  #askedAt = -Infinity
  #intervalMs = CONFIRMED_MS

  constructor(connection: Connection) {
    this.#connection = connection
  }

  /** Takes the ID from a queue that the server has just returned. */
  update({ database_id: id }: wire.JobQueue): void {
    if (this.expected !== undefined) this.#refused.add(this.expected)
    if (id !== undefined) this.#refused.delete(id)
    this.#expect(id, CONFIRMED_MS)
  }

  /** Asks the server again if that is due, since it may have moved or been upgraded. Returns false if the queue is gone. */
  async refresh(queue: wire.JobQueue): Promise<boolean> {
    if (now() < this.#askedAt + this.#intervalMs) return true
    this.#askedAt = now()
    return (await this.#ask(queue, { retry: false })) !== 'no queue'
  }

  /** Asks the server whether it uses this database. While it is down, a client that has matched assumes a restart. */
  async accept(queue: wire.JobQueue, id: string): Promise<boolean> {
    const response = await this.#ask(queue, { retry: true })
    if (response === 'no queue') return false
    if (this.expected === undefined || this.expected === id) return true
    if (response === 'reported') this.#refused.add(id)
    if (!this.hasMatched || this.#refused.has(id)) return false
    this.#expect(id, UNCONFIRMED_MS)
    return true
  }

  #expect(id: string | undefined, intervalMs: number): void {
    this.expected = id
    this.#askedAt = now()
    this.#intervalMs = intervalMs
  }

  /** The server reads its database before it responds, so it never reports the ID from before a restart. */
  async #ask(queue: wire.JobQueue, { retry }: { retry: boolean }): Promise<'reported' | 'no queue' | 'down'> {
    try {
      const deadline = this.#connection.deadline(CONFIRM_TIMEOUT_MS)
      this.update(await this.#connection.request('GET', jobQueuePath(queue.id), { deadline, retry }))
      return 'reported'
    } catch (error) {
      if (!hasCode(error, 'queue_not_found')) return 'down'
      this.#askedAt = -Infinity
      return 'no queue'
    }
  }
}

const known = new WeakMap<Connection, KnownDatabases>()

export function knownDatabases(connection: Connection): KnownDatabases {
  const databases = known.get(connection) ?? new KnownDatabases(connection)
  known.set(connection, databases)
  return databases
}
