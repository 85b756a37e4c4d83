// The storage of @workflow/world-postgres, with each event in a transaction. The package itself changes a step or a
// sleep in one statement and logs the event in another. A crash between them leaves a run that no retry can finish.

import { AsyncLocalStorage } from 'node:async_hooks'
import { EntityConflictError } from '@workflow/errors'
import type { AnyEventRequest, CreateEventParams, CreateEventRequest } from '@workflow/world'
import { createWorld } from '@workflow/world-postgres'
import { Pool, type PoolClient, type QueryConfig } from 'pg'

export function createStorage() {
  const connectionString = process.env.WORKFLOW_POSTGRES_URL ?? process.env.DATABASE_URL
  if (!connectionString) throw new Error('Set WORKFLOW_POSTGRES_URL or DATABASE_URL.')
  const { pool, inTransaction } = createPool(connectionString)
  const world = createWorld({ pool })

  async function createEvent(runId: string | null, event: AnyEventRequest, params?: CreateEventParams) {
    // The casts only select one of two overloads, which share an implementation.
    const create = () => world.events.create(runId as string, event as CreateEventRequest, params)
    // This event has its own transaction, which would wait for a second connection.
    if (event.eventType === 'step_started') return create()
    return inTransaction(runId, async () => {
      const result = await create()
      // A worker can create the run before `start()` does. That expects this error, and fails without it.
      if (event.eventType === 'run_created' && !result.run) throw new EntityConflictError(`Run ${runId} already exists`)
      return result
    })
  }

  return {
    ...world,
    events: { ...world.events, create: createEvent },
    async close() {
      await world.close?.()
      await pool.end()
    }
  }
}

/** Returns a pool, and a function within which the pool's queries share one transaction. */
function createPool(connectionString: string) {
  const pool = new Pool({
    connectionString,
    max: Number(process.env.WORKFLOW_POSTGRES_MAX_POOL_SIZE ?? 10),
    // Frees the locks of a host that has vanished without closing its connections.
    idle_in_transaction_session_timeout: 30_000
  })
  // A connection error without a listener would be an uncaught exception. The pool replaces the connection.
  pool.on('connect', (client) => client.on('error', (error) => console.error(`PostgreSQL: ${error.message}`)))
  pool.on('error', () => {})

  const transaction = new AsyncLocalStorage<PoolClient>()
  const queryAnyConnection = pool.query.bind(pool)
  pool.query = ((statement: string | QueryConfig, values?: unknown[]) => {
    // node-postgres stores its callback in the object, which Drizzle uses again for a prepared statement.
    const copy = typeof statement === 'string' ? statement : { ...statement }
    const client = transaction.getStore()
    return client ? client.query(copy, values) : queryAnyConnection(copy, values)
  }) as Pool['query']

  async function inTransaction<Result>(runId: string | null, action: () => Promise<Result>) {
    const client = await pool.connect()
    try {
      await client.query('begin')
      // A replay reads events in the order of their IDs, so one run's transactions must commit in that order.
      await client.query('select pg_advisory_xact_lock(hashtextextended($1, 0))', [runId])
      const result = await transaction.run(client, action)
      await client.query('commit')
      return result
    } catch (error) {
      await client.query('rollback')
      throw error
    } finally {
      client.release()
    }
  }

  return { pool, inTransaction }
}
