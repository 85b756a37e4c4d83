/** The PostgreSQL connections of one thread. They close when it ends, which rolls back their transactions. */

import pg from 'pg'

import { messageOf } from '../../../base/errors.js'
import { PoolTransaction } from '../../../pg-boss/pool.js'

const CONNECTIONS_MAX = 5
/** Also limits the wait for a free connection, which ends a deadlock of transactions that each need a second. */
const CONNECT_TIMEOUT_MS = 20_000
const IDLE_TIMEOUT_MS = 10_000
const KEEPALIVE_MS = 10_000

/** Runs one statement and returns its rows. */
export type Execute = (text: string, values: unknown[]) => Promise<unknown[]>

export class Connections {
  readonly #pool: pg.Pool

  constructor(connectionString: string) {
    this.#pool = new pg.Pool({
      connectionString,
      application_name: 'millpond-app',
      max: CONNECTIONS_MAX,
      connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
      idleTimeoutMillis: IDLE_TIMEOUT_MS,
      keepAlive: true,
      keepAliveInitialDelayMillis: KEEPALIVE_MS
    })
    // A broken connection fails its statement and leaves the pool. Without listeners, it would also end the thread.
    this.#pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}))
  }

  async execute(text: string, values: unknown[]): Promise<unknown[]> {
    // In the extended protocol, PostgreSQL refuses a text with several statements.
    const statement = { text, values, queryMode: 'extended' }
    const client = await this.#connect()
    let isBroken = false
    try {
      return (await client.query<object>(statement)).rows
    } catch (error) {
      isBroken = !(error instanceof pg.DatabaseError && error.severity === 'ERROR')
      throw error
    } finally {
      client.release(isBroken)
    }
  }

  async transaction<Result>(body: (execute: Execute) => Result | Promise<Result>): Promise<Result> {
    const transaction = new PoolTransaction(await this.#connect())
    // node-postgres deprecates concurrent statements on one connection.
    let last: Promise<unknown> = Promise.resolve()
    const execute: Execute = async (text, values) => {
      const result = last.then(() => transaction.executeOne(text, values))
      last = result.catch(() => {})
      return (await result).rows as unknown[]
    }
    try {
      await execute('begin', [])
      const result = await body(execute)
      for (let awaited; awaited !== last;) await (awaited = last)
      await transaction.commit()
      return result
    } catch (error) {
      await transaction.rollback()
      throw error
    }
  }

  async #connect(): Promise<pg.PoolClient> {
    try {
      return await this.#pool.connect()
    } catch (cause) {
      const isFull = messageOf(cause) === 'timeout exceeded when trying to connect'
      const busy = `all ${CONNECTIONS_MAX} connections of this thread were busy for ${CONNECT_TIMEOUT_MS / 1000} s`
      throw new Error(`env.db cannot connect: ${isFull ? busy : messageOf(cause)}`, { cause })
    }
  }
}
