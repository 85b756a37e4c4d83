/** Types for constructing, starting and observing an instance. */

import type { Db } from '../../transactions/pg-boss-db.js'
import type { BamEvent, ReindexOptions } from './maintenance.js'
import type { WipData } from './work.js'

/** Options that pg-boss does not have. */
export interface MillpondOptions {
  /** The address of a running server. Default: `MILLPOND_URL`, or else an attached server. */
  url?: string
  /** The access key for that server. Default: `MILLPOND_API_KEY`. */
  apiKey?: string
  /** Runs the attached server on SQLite in this directory, in place of PostgreSQL. */
  dataDir?: string
  /** An address without a transaction pooler, for the attached server. Default: `MILLPOND_DIRECT_DATABASE_URL`. */
  directDatabaseUrl?: string
  /** How long a call may take, including its retries. Default: 30 s. */
  requestTimeoutMs?: number
  /** The full name of the environment to use. Default: one that is named after `schema`. */
  environment?: string
  /** The PostgreSQL schema of the server's tables and functions. Default `millpond`. */
  databaseSchema?: string
}

export interface DatabaseOptions {
  connectionString?: string
  host?: string
  port?: number
  database?: string
  user?: string
  /** A function works only together with `url` or `directDatabaseUrl`. */
  password?: string | (() => string | Promise<string>)
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- passed to `pg` as it is
  ssl?: any
  options?: string
  application_name?: string
  connectionTimeoutMillis?: number
  /** The size of the pool for transactional workers and `getDb()`. Default 10. */
  max?: number
  /** Replaces that pool. The server needs its own connection, so `url` or `connectionString` is required too. */
  db?: Db
  /** Names the Millpond environment that holds the queues. At most 50 bytes. Default `pgboss`. */
  schema?: string
  notifyHeartbeatIntervalMs?: number
  notifyHeartbeatTimeoutMs?: number
  notifyKeepAliveInitialDelayMs?: number
}

/** Validated only: the server fires schedules when they are due. */
export interface SchedulingOptions {
  schedule?: boolean
  clockMonitorIntervalSeconds?: number
  /** @deprecated Setting it emits a deprecation warning. */
  cronWorkerIntervalSeconds?: number
  cronMonitorIntervalSeconds?: number
}

export interface MaintenanceOptions {
  /** Whether this instance checks for backlogs and paused queues. Expiry and retention run in the server regardless. */
  supervise?: boolean
  /** The interval between those checks. Default 60. */
  superviseIntervalSeconds?: number
  /** An attached server always creates and migrates its tables, so `false` makes `start()` emit a warning. */
  migrate?: boolean
  /** The backlog that triggers a warning, for queues without their own setting. Default 10,000. */
  warningQueueSize?: number
  /** How long workers cache a queue's `notify` setting and ready count. Default 60. */
  queueCacheIntervalSeconds?: number
  /** Makes `getQueueStats()` return the history in place of the current counts, and creates the view `queue_stats`. */
  persistQueueStats?: boolean
  /** 1 to 365. Default 7. */
  queueStatRetentionDays?: number
  /** Stores warnings for `getWarnings()`. */
  persistWarnings?: boolean
  /** How long this instance's warnings are stored: 1 to 365. Default 365. */
  warningRetentionDays?: number
  /** With `false`, the views are created only if their schema exists. */
  createSchema?: boolean
  // The rest tune pg-boss's own maintenance. They are validated and have no effect.
  allowSchemaCaseVariant?: boolean
  warningSlowQuerySeconds?: number
  maintenanceIntervalSeconds?: number
  monitorIntervalSeconds?: number
  bamIntervalSeconds?: number
  flowIntervalSeconds?: number
  reindex?: boolean | ReindexOptions
  reindexIntervalSeconds?: number
  monitorVacuum?: boolean
}

export type BackendProfile = 'postgres' | 'cockroachdb' | 'yugabytedb' | 'citus' | 'pglite'

export interface BackendOptions {
  /** An attached server needs the database to be PostgreSQL or Citus, whatever the profile. */
  backend?: BackendProfile
}

/** Not supported: there is no instance registry. */
export interface InstanceOptions {
  registerInstance?: boolean
  instanceName?: string
  instanceHeartbeatSeconds?: number
}

/** The providers are typed as `object`, so that these types do not need `@opentelemetry/api`. */
export interface OpenTelemetryOptions {
  /** With `false`, there are no spans or metrics, and no trace context is stored. Default `true`. */
  enabled?: boolean
  /** Stores the sender's trace context and baggage with each job, for its handler to continue. Default `false`. */
  propagateContext?: boolean
  /** The `TextMapPropagator` that writes and reads that context. Default: the global one. */
  propagator?: object
  /** A `TracerProvider`. Default: the global one. */
  tracerProvider?: object
  /** A `MeterProvider`. Default: the global one. */
  meterProvider?: object
}

export type ClockTimer = unknown

export interface Clock {
  now(): number
  setTimeout(callback: () => void, milliseconds: number): ClockTimer
  clearTimeout(timer: ClockTimer): void
  setInterval(callback: () => void, milliseconds: number): ClockTimer
  clearInterval(timer: ClockTimer): void
}

export interface AttachableClock extends Clock {
  attach(target: { db: Db; schema: string; idle?: () => Promise<boolean> }): Promise<AsyncDisposable>
}

export interface ConstructorOptions
  extends MillpondOptions, DatabaseOptions, SchedulingOptions, MaintenanceOptions, BackendOptions, InstanceOptions {
  /** Only `systemClock` is accepted, because the server keeps the time. */
  clock?: Clock
  /** See the queue option `notify`. */
  useListenNotify?: boolean
  openTelemetry?: OpenTelemetryOptions
  /** Enables `getSpy()`. */
  __test__enableSpies?: boolean
}

export interface StartOptions {
  /** How often to try, with backoff from 1 s to 30 s. Default 1. */
  attempts?: number
}

export interface StopOptions {
  /** With `false`, only workers stop, and other calls keep working. */
  close?: boolean
  /** Whether to wait for running handlers. Default `true`. */
  graceful?: boolean
  /** The longest wait in milliseconds: at least 1,000. Default 30,000. */
  timeout?: number
}

export interface Warning {
  message: string
  data: object
}

export type PgBossEventMap = {
  error: [error: Error]
  warning: [warning: Warning]
  wip: [workers: WipData[]]
  stopped: []
  /** Never emitted. */
  bam: [event: BamEvent]
  /** Never emitted. */
  flow: [event: { table: string; resolved: number }]
}

export type Events = { [Name in keyof PgBossEventMap]: Name }
