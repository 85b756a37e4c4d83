/** One call of the native client in the caller's transaction. It writes only there, and only to the server's database. */

import { messageOf, MillpondError } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import { clientField } from '../wire/convert.js'
import type * as wire from '../wire/generated.js'
import { jobQueuePath } from '../wire/paths.js'
import { knownDatabases } from './database-id.js'
import { executorOf, invalidDb, notInTransaction, type Db } from './db.js'
import {
  callSql,
  DEFAULT_SCHEMA,
  resultOf,
  sqlSupports,
  TRANSACTION_ID,
  type SqlCall,
  type SqlExecutor,
  type SqlFeature
} from './sql.js'

/** Returns a row if the schema `$1` has the function `$2`. Calling a missing one would abort the transaction. */
const PROBE = `
  select 'Allowed ' || has_function_privilege(p.oid, 'execute')::text || ' in ' || ${TRANSACTION_ID} as result
  from pg_proc p join pg_namespace n on n.oid = p.pronamespace
  where n.nspname = $1::text and p.proname = $2::text`

const SERVER_DATABASE = "must be a transaction on the Millpond server's PostgreSQL database"
const REMEDY = 'Otherwise make the call after the commit, without db'
const SNAPSHOT_TOO_OLD =
  " in a snapshot from before the queue's first complete(); repeat the transaction, or call allow_sql_settle during setup"
export const ABORTED = '; the transaction is aborted'

/** The error codes of the SQLSTATEs that the functions raise. */
const CODES: Record<string, string> = {
  '22023': 'invalid_field',
  '42704': 'queue_not_found',
  '55000': 'invalid_state',
  MP011: 'lease_lost',
  MP012: 'invalid_field'
}

const knownQueues = new WeakMap<Connection, Map<string, wire.JobQueue>>()

export class Transaction {
  readonly #connection: Connection
  readonly #db: SqlExecutor
  readonly #deadline: number
  readonly #queues: Map<string, wire.JobQueue>
  #id: string | undefined

  /** `timeoutMs` limits the requests that read queues. */
  constructor(connection: Connection, db: Db, timeoutMs?: number) {
    this.#connection = connection
    this.#db = executorOf(db)
    this.#deadline = connection.deadline(timeoutMs)
    this.#queues = knownQueues.get(connection) ?? new Map<string, wire.JobQueue>()
    knownQueues.set(connection, this.#queues)
  }

  get #schema(): string {
    return this.#connection.databaseSchema ?? DEFAULT_SCHEMA
  }

  /** The name of the queue that this client has read last. */
  get newestQueue(): string | undefined {
    return [...this.#queues.keys()].at(-1)
  }

  /** Returns a queue, from the cache unless `fresh`. Fails with `queue_not_found` if it does not exist. */
  async queue(name: string, fresh = false): Promise<wire.JobQueue> {
    if (fresh) this.#queues.delete(name)
    let queue = this.#queues.get(name)
    if (!queue) {
      queue = await this.#connection.request<wire.JobQueue>('GET', jobQueuePath(name), { deadline: this.#deadline })
      this.#queues.set(name, queue)
      knownDatabases(this.#connection).update(queue)
    }
    return queue
  }

  /** Checks, once, that the database has the SQL functions and that the role may call them. */
  async check(): Promise<void> {
    this.#id ??= await this.#probe()
  }

  /** Checks that the functions for batches exist too. */
  async checkBatches(): Promise<void> {
    this.#id ??= await this.#probeFor('create_job_batch')
    if (this.#id !== undefined) return
    await this.check()
    throw invalidDb(`needs a server of version 0.5.0 or later for a batch. ${REMEDY}`)
  }

  async supports(feature: SqlFeature): Promise<boolean> {
    await this.check()
    return sqlSupports(this.#connection, this.#db, this.#schema, feature)
  }

  /** Calls a function once and returns its result. `pathOf` gives the prefix of a job's fields in errors. */
  async call(call: SqlCall, name: string, item: unknown, pathOf?: (index: number) => string): Promise<string> {
    // The queue may have been deleted and created again since it was cached.
    for (const fresh of [false, true]) {
      const queue = await this.queue(name, fresh)
      await this.check()
      // An access key or the server's default can select the environment, and SQL knows neither.
      const environment = queue.name.slice(0, queue.name.lastIndexOf('/jobQueues/'))
      const target = { connection: this.#connection, schema: this.#schema, environment, queue, transactionId: this.#id }
      const [result] = await callSql(this.#db, target, call, [item]).catch((error: unknown) => {
        this.#queues.clear()
        throw fromSqlError(error, pathOf)
      })
      if (result !== undefined) return result
      if ((await this.#probe()) !== this.#id) throw notInTransaction()
    }
    throw this.#otherDatabase(`it is on a copy or branch, or its snapshot does not have this server's queue ${name}`)
  }

  async #probe(): Promise<string> {
    const id = await this.#probeFor('job_queue_uid')
    if (id !== undefined) return id
    throw this.#otherDatabase(`its database has no Millpond schema ${this.#schema} (see databaseSchema)`)
  }

  /** Returns the `TRANSACTION_ID`, or undefined if the function is missing. */
  async #probeFor(name: string): Promise<string | undefined> {
    const { rows } = await this.#db.executeSql(PROBE, [this.#schema, name]).catch((error: unknown) => {
      const { code, message } = driverError(error)
      if (!/sqlite|unrecognized token|ER_PARSE_ERROR/i.test(`${code} ${message}`)) throw error
      throw invalidDb(`${SERVER_DATABASE}, but it is on SQLite or MySQL. ${REMEDY}`, error)
    })
    if (rows.length === 0) return undefined
    const [, allowed, id] = /^Allowed (true|false) in ([\d .]+)$/.exec(resultOf(rows[0])) ?? []
    if (allowed === 'true') return id
    if (!allowed)
      throw invalidDb('changes the text that a query returns, as transform.value or transform.row of postgres.js can')
    const grant = `select ${this.#schema}.grant_send('ROLE'), or grant_access for a worker`
    throw invalidDb(`has a role that may not use Millpond. Allow it with: ${grant}`)
  }

  #otherDatabase(evidence: string): MillpondError {
    const { attached, databaseSchema } = this.#connection
    if (attached && databaseSchema === undefined) {
      return invalidDb(`needs a server on PostgreSQL, but this one uses SQLite (dataDir). Set database. ${REMEDY}`)
    }
    const cause = attached ? 'another database' : 'SQLite or another database'
    return invalidDb(`${SERVER_DATABASE}, but ${evidence}. The server may be using ${cause}. ${REMEDY}`)
  }
}

/** Converts an error that a function raised. Any other is left for the caller's library, which may retry on it. */
function fromSqlError(error: unknown, pathOf?: (index: number) => string): unknown {
  const { code = '', message, column } = driverError(error)
  if (!CODES[code]) return error
  const [, index, final, rest = ''] = /^(?:jobs\[(\d+)\]: |(final)_job: )?(?:options? )?(.*)/s.exec(message) ?? []
  const path = index === undefined ? (final ? 'final.' : '') : (pathOf?.(Number(index)) ?? '')
  const name = code === '22023' ? /^[a-z_]+/.exec(rest)?.[0] : undefined
  const field = code === 'MP012' ? 'db' : name && path + clientField(name).name
  const problem = name ? field + rest.slice(name.length) : rest
  const hint = code === 'MP012' ? SNAPSHOT_TOO_OLD : ''
  // A schema before 0.6.0 names no column.
  const isMissingBatch = code === '42704' && (column === 'batch' || message.startsWith('there is no batch '))
  return new MillpondError(isMissingBatch ? 'job_not_found' : CODES[code], `${problem}${hint}${ABORTED}`, {
    field,
    cause: error
  })
}

interface WrappedError {
  code?: string
  sqlState?: string
  column?: string
  column_name?: string
  cause?: unknown
  meta?: { driverAdapterError?: { cause?: { originalCode?: string; originalMessage?: string; column?: string } } }
}

/** Drizzle and Prisma wrap the driver's error, and Knex puts the statement before its message. */
function driverError(error: unknown): { code: string | undefined; message: string; column: string | undefined } {
  const { sqlState, code = sqlState, column_name, column = column_name, cause, meta } = (error ?? {}) as WrappedError
  const original = meta?.driverAdapterError?.cause
  if (original) return { code: original.originalCode, message: original.originalMessage ?? '', column: original.column }
  if (code === undefined && cause) return driverError(cause)
  return { code, message: messageOf(error).replace(/^\s*select .*? - /s, ''), column }
}
