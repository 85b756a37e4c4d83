/** Types of the `db` option: a PostgreSQL connection that belongs to the application. */

/** Anything that runs SQL with `$1`-style parameters. */
export interface Db {
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- callers read columns without a cast
  executeSql(text: string, values?: unknown[]): Promise<{ rows: any[] }>
  /** Opens a transaction. Transactional workers need it on a `db` given to the constructor. */
  beginTransaction?(): Promise<TransactionHandle>
  /** Never called: workers are woken by the server. */
  listen?(
    channel: string,
    onNotification: (payload: string) => void,
    onReconnect: () => void
  ): Promise<{ close(): Promise<void> }>
  /** Never called. */
  setSessionStatements?(statements: string[]): Promise<void>
  /** Never called. */
  poolCounts?(): PoolCounts | null
}

export interface TransactionHandle {
  db: Db
  commit(): Promise<void>
  rollback(): Promise<void>
}

export interface PoolCounts {
  max: number
  total: number
  idle: number
  waiting: number
}

export interface ConnectionOptions {
  /** Runs the call on this connection, so that it commits or rolls back with the caller's transaction. */
  db?: Db
}
