/** Recognises the transactions of database libraries by their shape, so that the SDK imports none of them. */

import { MillpondError } from '../base/errors.js'
import {
  adapter,
  fromBunSql,
  fromKnex,
  fromKysely,
  fromPrisma,
  fromPrisma8,
  type Prisma8Transaction
} from './adapters.js'
import type { SqlExecutor } from './sql.js'

/** An open transaction on the PostgreSQL database that the Millpond server uses. */
export type Db =
  | SqlExecutor
  | NodePostgresClient
  | DrizzleTransaction
  | Prisma8Transaction
  | Parameters<typeof fromBunSql | typeof fromKnex | typeof fromKysely | typeof fromPrisma>[0]

export interface InTransaction {
  /**
   * Makes the call commit or roll back with this transaction of node-postgres (a client after `BEGIN`), postgres.js,
   * Drizzle, Kysely, Knex or Prisma, or with an `{ executeSql }` that runs in one. A pool, or a client outside a
   * transaction, is refused. Default: the call takes effect at once.
   */
  db?: Db
}

interface NodePostgresClient {
  query(text: string, values: unknown[]): PromiseLike<unknown>
  escapeIdentifier(name: string): string
}

interface DrizzleTransaction {
  execute(query: never): PromiseLike<unknown>
  selectDistinctOn: unknown
}

const ACCEPTED =
  'a PostgreSQL transaction of node-postgres, postgres.js, Drizzle, Kysely, Knex or Prisma, or an object with executeSql'

export function executorOf(db: Db): SqlExecutor {
  if (isNeonHttp(db)) {
    throw invalidDb(
      "is Neon's HTTP driver, which cannot keep a transaction open. Use a transaction of its Pool or Client, or leave db out"
    )
  }
  if (isPool(db)) throw notInTransaction()
  if (has<SqlExecutor>(db, 'executeSql')) return db
  if (has(db, '$queryRawUnsafe')) return fromPrisma(db)
  if (isPrisma8(db)) return fromPrisma8(db)
  if (has(db, 'executeQuery')) return fromKysely(db)
  if (has(db, 'raw', 'queryBuilder')) return fromKnex(db)
  // Bun's SQL client has the interface of postgres.js.
  if (has(db, 'unsafe')) return fromBunSql(db)
  if (has<NodePostgresClient>(db, 'query', 'escapeIdentifier')) return adapter((text, values) => db.query(text, values))
  if (has<DrizzleTransaction>(db, 'execute', 'selectDistinctOn')) {
    return adapter((sql, params) => db.execute({ getSQL: () => ({ toQuery: () => ({ sql, params }) }) } as never))
  }
  // Only the type is shown, because a connection string passed by mistake contains a password.
  throw invalidDb(`is ${db === null ? 'null' : `an unknown ${typeof db}`}, expected ${ACCEPTED}`)
}

export function notInTransaction(): MillpondError {
  return invalidDb(
    'is a pool, or a client that is not in a transaction, so the call would not roll back with your writes. Pass the ' +
      'transaction itself, such as the argument of its callback or a node-postgres client after BEGIN, or leave db out'
  )
}

export function invalidDb(problem: string, cause?: unknown): MillpondError {
  return new MillpondError('invalid_field', `db ${problem}`, { field: 'db', ...(cause !== undefined && { cause }) })
}

/**
 * SQL would find out too, but the query could wait for ever for the connection that the caller's transaction holds.
 * `$client` is the driver under Drizzle.
 */
function isPool(db: unknown): boolean {
  if (db === undefined || db === null) return false
  const { idleCount, isTransaction, $client } = db as Record<string, unknown>
  if (has(db, 'executeSql')) return false
  if (has(db, '$queryRawUnsafe')) return has(db, '$connect')
  if (isPrisma8(db)) return db.invalidated === undefined
  if (has(db, 'executeQuery') || has(db, 'raw', 'queryBuilder')) return !isTransaction
  if (has(db, 'unsafe', 'begin')) return !has(db, 'savepoint') && !has(db, 'release')
  return typeof idleCount === 'number' || isPool($client)
}

function isPrisma8(db: unknown): db is Prisma8Transaction {
  return has<{ raw?: unknown }>(db, 'query', 'execute') && has(db.raw, 'sql')
}

/** Bun's client has `transaction` too, as another name for `begin`. */
function isNeonHttp(db: unknown): boolean {
  const driver = (db as { $client?: unknown } | null)?.$client ?? db
  return typeof driver === 'function' && has(driver, 'query', 'unsafe', 'transaction') && !has(driver, 'begin')
}

function has<Shape = never>(value: unknown, ...methods: string[]): value is Shape {
  return methods.every((name) => typeof (value as Record<string, unknown> | null)?.[name] === 'function')
}
