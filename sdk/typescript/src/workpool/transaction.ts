/**
 * One run of a mutation or query. Enqueues and cancellations are buffered as steps. If the function used `ctx.sql`,
 * they commit in its PostgreSQL transaction, and otherwise in one `jobs:commit` request.
 */

import { hasCode, MillpondError } from '../base/errors.js'
import { isTransient, reachesServer, type Connection, type RequestOptions } from '../http/connection.js'
import { isOutage, isProxyPage, persist, tryTimeoutMs } from '../http/retry.js'
import type { PoolTransaction } from '../pg-boss/pool.js'
import type { Db } from '../pg-boss/types/index.js'
import type { FencedJob, JobBatcher } from '../send/batching.js'
import type { CommitStep } from '../wire/parts.js'
import { BYTES_PER_REQUEST, STEPS_PER_COMMIT } from '../wire/request-limits.js'
import type { Database } from './database.js'
import type { PoolSettings } from './options.js'
import type { Pools } from './pools.js'
import { NonRetryableError } from './queue.js'

const CONFLICT = /^(40001|40P01)$/
const TRANSACTION_ABORTED = '25P02'
const ATTEMPT_NOT_VISIBLE = 'MP011'
/** SQLSTATEs and system errors of a connection that failed, and node-postgres's messages, which have no code. */
const DISCONNECTED_CODE = /^(08...|57P0.|53300|E[A-Z]+|EAI_AGAIN)$/
const DISCONNECTED_MESSAGE = /^(Connection terminated|timeout expired|Client has encountered a connection error)/

export interface Stores {
  connection: Connection
  batcher: JobBatcher
  pools: Pools
  database: Database | undefined
}

/** The step that completes the task of a mutation. */
export interface Completion extends CommitStep {
  complete: FencedJob
}

/**
 * Why a run cannot commit through no fault of the function. `stale` is a snapshot that predates a pool. `overdue` is
 * a completion that SQL refused, and `lease_lost` one that the server refused, perhaps as a repeat.
 */
export interface Interruption {
  reason: 'conflict' | 'stale' | 'disconnected' | 'overdue' | 'lease_lost'
  error: unknown
}

export class Transaction {
  readonly steps: CommitStep[] = []
  /** Set even if the function catches the error. */
  interruption: Interruption | undefined
  readonly #stores: Stores
  readonly #readOnly: boolean
  readonly #configured = new Map<string, { settings: PoolSettings; uid: string }>()
  #handle: Promise<PoolTransaction> | undefined
  #ended = false

  /** The transaction's connection, which is taken from the pool by the first statement. */
  readonly db: Db = {
    executeSql: (text, values) => this.watch(async () => (await this.#begin()).db.executeSql(text, values))
  }

  constructor(stores: Stores, readOnly: boolean) {
    this.#stores = stores
    this.#readOnly = readOnly
  }

  /** Runs one of the function's own statements, and returns its rows. */
  query<Row>(text: string, values?: unknown[]): Promise<Row[]> {
    return this.watch(async () => (await (await this.#begin()).executeOne(text, values)).rows as Row[])
  }

  /** Creates and configures a pool outside the transaction, once per run. */
  async configure(settings: PoolSettings): Promise<void> {
    if (this.#configured.get(settings.name)?.settings === settings) return
    const uid = await this.#stores.pools.configure(settings)
    this.#configured.set(settings.name, { settings, uid })
  }

  /** Commits the writes and the steps, and with them the `completion` of the task that is running. */
  async commit(signal: AbortSignal, completion?: Completion): Promise<void> {
    if (this.interruption) throw this.interruption.error
    this.#checkOpen()
    const steps = completion ? [...this.steps, completion] : this.steps
    const { connection, database } = this.#stores
    if (!this.#handle) {
      if (this.steps.length === 0) return completion && this.#completeOnly(completion, signal)
      const json = JSON.stringify({ steps })
      const bytes = Buffer.byteLength(json)
      if (steps.length <= STEPS_PER_COMMIT && bytes <= BYTES_PER_REQUEST) {
        const post = (options: RequestOptions) =>
          connection.request('POST', '/jobs:commit', { json, untraced: !!completion, ...options })
        const tryOnce = () => post({ retry: false, deadline: connection.deadline(tryTimeoutMs(json.length)) })
        // A repeated cancel_all would cancel later tasks, unless the completion's fence stops the repeat.
        if (completion) await this.throughOutage(tryOnce, signal)
        else await this.watch(() => post({ idempotent: !steps.some((step) => step.cancel_all) }))
        return
      }
      if (!database) throw tooLarge(steps.length, bytes)
    }
    await this.#commitInSql(database as Database, steps)
  }

  /** Runs a call to the server or the database, and records a failure that is not the function's fault. */
  async watch<T>(operation: () => Promise<T>): Promise<T> {
    try {
      return await operation()
    } catch (error) {
      const reason = interruptionOf(error)
      throw reason ? this.#interrupt(reason, error) : error
    }
  }

  /** Rolls back unless the transaction has committed. Later statements fail. */
  async end(): Promise<void> {
    this.#ended = true
    await this.#handle?.then(
      (handle) => handle.rollback(),
      () => {}
    )
  }

  /** A completion with nothing else to commit can share a request with others. */
  async #completeOnly({ queue, complete }: Completion, signal: AbortSignal): Promise<void> {
    const { batcher } = this.#stores
    const outcome = await this.throughOutage(() => batcher.settle('complete', queue, complete), signal)
    if (outcome === 'stale') throw this.#refused('lease_lost')
  }

  /** Repeats a request that the task's completion needs through an outage, until the task is aborted. */
  throughOutage<T>(request: () => Promise<T>, signal: AbortSignal): Promise<T> {
    const onFailure = (error: MillpondError) => {
      // A limit that may last for long, such as a quota, must not hold the slot.
      if (signal.aborted || (error.retryable && !isTransient(error))) throw error
    }
    return this.watch(() => persist(request, { othersPass: () => reachesServer(this.#stores.connection), onFailure }))
  }

  async #commitInSql(database: Database, steps: CommitStep[]): Promise<void> {
    try {
      for (const [name, { uid }] of this.#configured) {
        if (!(await database.sees(this.db, name, uid)))
          throw this.#interrupt('stale', new Error(`the pool ${name} was created after the transaction began`))
      }
      if (!(await database.apply(this.db, steps))) throw this.#refused('overdue')
    } catch (cause) {
      if ((cause as { code?: string }).code !== TRANSACTION_ABORTED) throw cause
      throw new Error('a statement of the mutation failed: let its error propagate, or use ctx.runMutation', {
        cause
      })
    }
    await this.watch(async () => (await this.#begin()).commit())
    // Reading a queue waits until the server has applied the commit, so that `status` shows the cancellations.
    const cancelled = new Set(steps.filter((step) => step.cancel ?? step.cancel_all).map((step) => step.queue))
    await Promise.allSettled([...cancelled].map((name) => this.#stores.pools.find(name)))
  }

  #begin(): Promise<PoolTransaction> {
    const { database } = this.#stores
    if (!database)
      throw new NonRetryableError(
        'ctx.sql needs PostgreSQL: run the server on it, and pass its URL as databaseUrl or --database-url'
      )
    this.#checkOpen()
    // A wrong password or certificate is no more the function's fault than a refused connection.
    return (this.#handle ??= database.begin(this.#readOnly).catch((error: unknown) => {
      throw this.#interrupt('disconnected', error)
    }))
  }

  #checkOpen(): void {
    if (this.#ended) throw new Error('the transaction has already ended')
  }

  #refused(reason: 'overdue' | 'lease_lost'): unknown {
    return this.#interrupt(reason, new MillpondError('lease_lost', 'the lease of the task has ended'))
  }

  #interrupt(reason: Interruption['reason'], error: unknown): unknown {
    this.interruption ??= { reason, error }
    return error
  }
}

function interruptionOf(error: unknown): Interruption['reason'] | undefined {
  if (hasCode(error, 'lease_stale')) return 'lease_lost'
  if (error instanceof MillpondError) return isOutage(error) || isProxyPage(error) ? 'disconnected' : undefined
  const { code = '', message } = error as NodeJS.ErrnoException
  if (code === ATTEMPT_NOT_VISIBLE) return 'overdue'
  if (CONFLICT.test(code)) return 'conflict'
  return DISCONNECTED_CODE.test(code) || DISCONNECTED_MESSAGE.test(message) ? 'disconnected' : undefined
}

function tooLarge(steps: number, bytes: number): Error {
  return new Error(
    `the mutation has ${steps} enqueues, cancellations and completions in ${bytes} bytes, but without PostgreSQL ` +
      `the limit is ${STEPS_PER_COMMIT} in ${BYTES_PER_REQUEST} bytes; enqueue from an action instead`
  )
}
