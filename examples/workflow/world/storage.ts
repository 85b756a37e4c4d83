// The storage of @workflow/world-postgres, with each event in a transaction. The package itself changes a step or a
// sleep in one statement and logs the event in another. A crash between them leaves a run that no retry can finish.

import { AsyncLocalStorage } from 'node:async_hooks'
import { EntityConflictError, WorkflowError, WorkflowWorldError } from '@workflow/errors'
import { AttributeValidationError } from '@workflow/world'
import type { AnyEventRequest, CreateEventParams, CreateEventRequest, ListEventsParams } from '@workflow/world'
import { createWorld } from '@workflow/world-postgres'
import { Pool, type PoolClient, type QueryConfig } from 'pg'

import { createStreamReader } from './streams.ts'

export function createStorage() {
  const connectionString = process.env.WORKFLOW_POSTGRES_URL ?? process.env.DATABASE_URL
  if (!connectionString) throw new Error('Set WORKFLOW_POSTGRES_URL or DATABASE_URL.')
  const { pool, inTransaction } = createPool(connectionString)
  const world = createWorld({ pool })
  // This ends only the package's LISTEN connection, which throws an uncaught exception if it is lost.
  const unsubscribed = world.close?.().catch(logError)
  const reader = createStreamReader(pool, logError)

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
    events: {
      ...world.events,
      create: (...args: Parameters<typeof createEvent>) => createEvent(...args).catch(throwRetryable),
      list: (params: ListEventsParams) => world.events.list(params).catch(throwRetryable)
    },
    streams: { ...world.streams, get: reader.get },
    async close() {
      await unsubscribed
      await Promise.all([pool.end(), reader.close()])
    }
  }
}

/** Rethrows a database error as a 503. A replay is retried after that, whereas other errors fail its run. */
function throwRetryable(error: Error): never {
  if (error instanceof WorkflowError || error instanceof AttributeValidationError) throw error
  throw new WorkflowWorldError(error.message, { status: 503, cause: error })
}

function logError(error: Error) {
  console.error(`PostgreSQL: ${error.message}`)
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
  pool.on('connect', (client) => client.on('error', logError))
  pool.on('error', () => {})
  releaseLostConnections(pool)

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
      // A replay reads events in the order of their IDs. The lock keeps a run's transactions from overlapping, so that
      // a lower ID does not commit later. It does not cover `step_started`, or IDs from a clock that is behind.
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

/** Releases a connection that is lost while in use. If `begin` fails, Drizzle does not, and the pool would shrink. */
function releaseLostConnections(pool: Pool) {
  const inUse = new Set<PoolClient>()
  pool.on('acquire', (client) => inUse.add(client))
  pool.on('release', (_, client) => inUse.delete(client))
  pool.on('connect', (client) =>
    client.on('error', (error) => {
      if (!inUse.has(client)) return
      client.release(error)
      // A second release, by the code that uses the connection, would throw.
      client.release = () => {}
    })
  )
}
