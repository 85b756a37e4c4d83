/** A process's connection to the work pools: it calls functions, and runs tasks once it is started. */

import { setMaxListeners } from 'node:events'

import { clearTimeout, now, setTimeout, until, untilAborted } from '../base/clock.js'
import { CONNECT_OPTIONS, type ConnectOptions } from '../base/connect-options.js'
import { checkFunction, checkInteger, invalidField, isObject, MillpondError, refuseUnknown } from '../base/errors.js'
import { call } from '../http/api.js'
import { connect, type Connection } from '../http/connection.js'
import { STOP_MARGIN_MS } from '../http/retry.js'
import { Session } from '../worker/session.js'
import { Database } from './database.js'
import { mutation, type ActionCtx, type FunctionReference, type PoolFunction, type WithScheduler } from './functions.js'
import { Handlers } from './handlers.js'
import { Invoker } from './invoker.js'
import { checkPoolName, LEASE_MAX_MS } from './options.js'
import { Pools } from './pools.js'
import { Runner } from './runner.js'
import { ActionRuntime } from './runtime.js'
import { forLog } from './task.js'
import type { Stores } from './transaction.js'
import { JSON_VALUES, type Values } from './values.js'

const GRACE_MS = 30_000
const DATABASE_CONNECTIONS = 10
const OWN_OPTIONS = ['databaseUrl', 'databaseSchema', 'databaseConnections', 'functions', 'values', 'log']
const SERVER_OPTIONS = CONNECT_OPTIONS.filter((name) => !OWN_OPTIONS.includes(name))

export interface WorkpoolOptions extends ConnectOptions {
  /** An open connection to use instead of the other connection options. `stop` leaves it open. */
  connection?: Connection
  /** The server's PostgreSQL database, for `ctx.sql`. Without another server, one is attached. Default: `database`. */
  databaseUrl?: string
  /** Maximum connections for `ctx.sql`, 1 to 1,000. Further mutations wait for one. Default: 10. */
  databaseConnections?: number
  /** The functions by name, such as `email:send`. A process that only enqueues needs none. */
  functions?: Record<string, PoolFunction>
  /** Default: values are JSON, and function references are names. */
  values?: Values
  /** Receives failure lines and the runner's own errors. Default: `console.error`. */
  log?: (line: string) => void
}

export class Workpool {
  /** An action's `ctx`, for calling a `Queue` from outside any function. */
  readonly ctx: WithScheduler<ActionCtx>
  readonly #session: Session
  readonly #stores: Stores
  readonly #invoker: Invoker
  readonly #handlers: Handlers
  readonly #log: (line: string) => void
  readonly #ownsConnection: boolean
  readonly #calls = new Set<Promise<unknown>>()
  readonly #graceEnded = new AbortController()
  #runner: Runner | undefined
  #stopped: Promise<void> | undefined
  #closed: Promise<unknown> | undefined

  /** Connects as `Millpond.connect` does. Fails if `databaseUrl` is not the server's database. */
  static async connect(options: WorkpoolOptions = {}): Promise<Workpool> {
    checkOptions(options)
    const { url, apiKey, environment, dataDir, directDatabaseUrl, requestTimeoutMs, onWarning } = options
    const database = options.database ?? (dataDir === undefined ? options.databaseUrl : undefined)
    const databaseSchema = database === undefined ? undefined : options.databaseSchema
    const server = {
      url,
      apiKey,
      environment,
      dataDir,
      database,
      directDatabaseUrl,
      databaseSchema,
      requestTimeoutMs,
      onWarning
    }
    const workpool = new Workpool(options.connection ?? (await connect(server)), options)
    try {
      await workpool.#session.connection.ensureEnvironment()
      await workpool.#stores.database?.verify()
    } catch (error) {
      await workpool.stop()
      throw error
    }
    return workpool
  }

  private constructor(connection: Connection, options: WorkpoolOptions) {
    const { values = JSON_VALUES, log = console.error } = options
    this.#log = log
    this.#ownsConnection = options.connection === undefined
    this.#session = new Session(connection)
    const pools = new Pools(this.#session)
    pools.onNewPool = () => this.#runner?.wake()
    this.#stores = {
      connection,
      batcher: this.#session.batcher,
      pools,
      database: openDatabase(pools, options, log)
    }
    const functions = new Map(Object.entries({ 'queue:dispatch': this.#dispatch(), ...options.functions }))
    this.#invoker = new Invoker(functions, this.#stores, new ActionRuntime(this.#session, pools, values))
    this.#handlers = new Handlers(this.#invoker, values, log)
    setMaxListeners(0, this.#graceEnded.signal)
    this.ctx = this.#invoker.actionCtx(this.#graceEnded.signal)
  }

  /** Calls a function of any kind in this process and returns its result. A mutation has committed by then. */
  async run(fn: FunctionReference, args?: unknown): Promise<unknown> {
    this.#checkOpen()
    const result = this.#invoker.invoke(this.#invoker.prepare(fn, args, this.#graceEnded.signal))
    this.#calls.add(result)
    return result.finally(() => this.#calls.delete(result))
  }

  /** Starts running the tasks of every pool in the environment, including pools that are created later. */
  start(): void {
    this.#checkOpen()
    this.#runner ??= new Runner(this.#session, this.#stores, this.#handlers, this.#log)
  }

  /**
   * Waits up to `graceMs` (default: 30 s) for running functions, and disconnects. An unfinished mutation then rolls
   * back and runs again elsewhere, and an unfinished action fails its attempt. A later call can shorten the wait.
   */
  async stop(options: { graceMs?: number } = {}): Promise<void> {
    refuseUnknown(options, ['graceMs'])
    const graceMs = checkInteger('graceMs', options.graceMs ?? GRACE_MS, 0, LEASE_MAX_MS)
    const reason = new MillpondError('worker_stopped', 'the work pool stopped before the function finished')
    const deadline = now() + graceMs + STOP_MARGIN_MS
    const timer = setTimeout(() => this.#graceEnded.abort(reason), graceMs)
    const tasksEnded = this.#runner?.stop(graceMs)
    await until(deadline, (this.#stopped ??= this.#drain(tasksEnded)))
    clearTimeout(timer)
    await tasksEnded
    this.#closed ??= Promise.all([
      this.#stores.database?.close(),
      this.#ownsConnection && this.#session.connection.close()
    ])
    await until(deadline, this.#closed)
  }

  async #drain(tasksEnded: Promise<void> | undefined): Promise<void> {
    await Promise.all([tasksEnded, untilAborted(this.#graceEnded.signal, Promise.allSettled(this.#calls))])
    this.#graceEnded.abort(closed())
    await this.#session.drain()
  }

  #checkOpen(): void {
    if (this.#stopped) throw closed()
  }

  /** Returns the built-in function that expires a pool's lost leases now and looks for new pools. */
  #dispatch(): PoolFunction {
    return mutation(async (_ctx, args: { queue?: unknown } | null) => {
      const queue = checkPoolName('queue', args?.queue)
      if (!(await this.#stores.pools.find(queue))) throw invalidField('queue', queue, 'the name of an existing pool')
      await call(this.#session.connection, 'POST', '/jobs:supervise', { body: { queue }, idempotent: true })
      this.#runner?.wake()
      return null
    })
  }
}

function closed(): MillpondError {
  return new MillpondError('closed', 'the work pool has stopped')
}

function openDatabase(pools: Pools, options: WorkpoolOptions, log: (line: string) => void): Database | undefined {
  const config = options.databaseUrl ?? options.database
  if (config === undefined) return undefined
  return new Database(pools, {
    config,
    schema: options.databaseSchema ?? 'millpond',
    connections: options.databaseConnections ?? DATABASE_CONNECTIONS,
    onError: (error) => log(`an idle PostgreSQL connection failed: ${forLog(error.message)}`)
  })
}

function checkOptions(options: WorkpoolOptions): void {
  refuseUnknown(options, [...(options?.connection ? [] : SERVER_OPTIONS), 'connection', ...OWN_OPTIONS])
  const { databaseUrl, databaseConnections, functions = {}, values = JSON_VALUES, log = console.error } = options
  if (databaseUrl !== undefined && (typeof databaseUrl !== 'string' || databaseUrl === ''))
    throw invalidField('typeof databaseUrl', typeof databaseUrl, 'a connection string that is not empty')
  for (const field of ['databaseSchema', 'databaseConnections'] as const) {
    if (options[field] !== undefined && (databaseUrl ?? options.database) === undefined)
      throw invalidField(field, options[field], 'databaseUrl to be set too')
  }
  if (databaseConnections !== undefined) checkInteger('databaseConnections', databaseConnections, 1, 1000)
  checkFunction('log', log)
  for (const method of ['encode', 'decode', 'nameOf'] as const) {
    if (typeof values?.[method] !== 'function') throw invalidField('values', values, `an object with ${method}()`)
  }
  if (!isObject(functions)) throw invalidField('functions', functions, 'an object')
  for (const [name, fn] of Object.entries(functions)) {
    if (!['query', 'mutation', 'action'].includes(fn?.kind) || typeof fn.handler !== 'function')
      throw invalidField(`functions.${name}`, fn, 'the result of query(), mutation() or action()')
  }
}
