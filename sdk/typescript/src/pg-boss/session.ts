/** The state of an instance between `start()` and `stop()`: its connection and what it knows about its queues. */

import assert from 'node:assert'
import type { EventEmitter } from 'node:events'
import { connect, type Connection } from '../http/connection.js'
import { knownDatabases } from '../transactions/database-id.js'
import type * as wire from '../wire/generated.js'
import { Session as ClientSession } from '../worker/session.js'
import { CombinedCalls } from './combined.js'
import { environmentOf, queuePath } from './names.js'
import { databaseSettings } from './pool.js'
import type { Spy } from './spy.js'
import type { Telemetry } from './telemetry.js'
import type { Db, PgBossEventMap } from './types/index.js'
import type { Config } from './validation/config.js'

/** The parts of an instance that outlive a session. */
export interface Host {
  config: Config
  events: EventEmitter<PgBossEventMap>
  spies: Map<string, Spy>
  telemetry: Telemetry
  /** The application's database, if it named one. */
  db: Db | undefined
}

export class Session extends ClientSession {
  readonly host: Host
  readonly combined = new CombinedCalls(this.connection, this.watchers.fetcher)
  /** The last warning about each paused queue. */
  readonly pauseWarnings = new Map<string, { pausedAt: number; warnedAt: number }>()
  /** Whether `start()` found pg-boss's tables in the schema. */
  hasOldTables = false
  readonly #queues = new Map<string, { queue: wire.JobQueue; expires: number }>()

  static async open(host: Host): Promise<Session> {
    const { url, apiKey, dataDir, requestTimeoutMs, databaseSchema, schema, db } = host.config
    const database = dataDir === undefined ? databaseSettings(host.config) : undefined
    if (!(url ?? process.env.MILLPOND_URL) && dataDir === undefined) {
      assert(
        database !== undefined || db === undefined,
        'the Millpond server cannot connect through a db adapter: also pass connectionString, or the url of a server'
      )
      await checkBackend(host)
    }
    const connection = await connect({
      ...{ url, apiKey, dataDir, database, requestTimeoutMs },
      // `start` has its own option for retries.
      failsFast: true,
      ignoresRounding: true,
      directDatabaseUrl: host.config.directDatabaseUrl,
      databaseSchema: database && databaseSchema,
      environment: host.config.environment ?? environmentOf(schema),
      onWarning: (message, data) => alert(host, message, data)
    })
    try {
      await connection.ensureEnvironment()
    } catch (error) {
      await connection.close()
      throw error
    }
    return new Session(host, connection)
  }

  private constructor(host: Host, connection: Connection) {
    super(connection, host.telemetry.tracing)
    this.host = host
  }

  /** Calls `POST /jobQueues/NAME:VERB`. An `idempotent` call is repeated if its response is lost. */
  post<T>(name: string, verb: string, body: object, idempotent = false): Promise<T> {
    return this.connection.request('POST', `${queuePath(name)}:${verb}`, { body, idempotent })
  }

  async readQueue(name: string): Promise<wire.JobQueue> {
    return this.remember(name, await this.connection.request('GET', queuePath(name)))
  }

  /** Returns a queue as it was at most `queueCacheIntervalSeconds` ago. */
  async cachedQueue(name: string): Promise<wire.JobQueue> {
    const cached = this.#queues.get(name)
    return cached && performance.now() < cached.expires ? cached.queue : this.readQueue(name)
  }

  remember(name: string, queue: wire.JobQueue): wire.JobQueue {
    const { queueCacheIntervalSeconds = 60 } = this.host.config
    this.#queues.set(name, { queue, expires: performance.now() + queueCacheIntervalSeconds * 1000 })
    knownDatabases(this.connection).update(queue)
    return queue
  }

  forget(name: string): void {
    this.#queues.delete(name)
  }

  warn(type: string, message: string, data: object): void {
    this.host.events.emit('warning', { message, data: { type, ...data } })
  }

  /** Like `warn`, for a warning that must be seen even if the application has no listener. */
  alert(type: string, message: string, data: object): void {
    alert(this.host, message, { type, ...data })
  }
}

/** Refuses a database that is not PostgreSQL. The profiles of other databases work on PostgreSQL too, as in pg-boss. */
async function checkBackend({ config: { backend = 'postgres' }, db }: Host): Promise<void> {
  if (backend === 'postgres' || backend === 'citus') return
  const { rows = [] } = (await db?.executeSql('select version()')) ?? {}
  const [{ version = '' } = {}] = rows as { version?: string }[]
  assert(
    version.startsWith('PostgreSQL') && !/-YB-|emscripten|wasm/i.test(version),
    `the Millpond server does not run on backend ${backend}: pass dataDir, or the url of a server`
  )
}

function alert({ events }: Host, message: string, data: object): void {
  if (!events.emit('warning', { message, data })) process.emitWarning(message)
}
