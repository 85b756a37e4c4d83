/**
 * Reads a pg-boss schema in one transaction, from a snapshot or under a lock. Rows are read as JSON, so columns that
 * older versions lack are simply absent.
 */

import pg from 'pg'
import { quoteIdentifier } from '../pg-boss/names.js'
import type { Db, JobState, ScheduleOptions } from '../pg-boss/types/index.js'
import { JOBS_PER_REQUEST } from '../wire/request-limits.js'

/** The schema version of pg-boss 11.0, which introduced the columns that are read here. */
const OLDEST_VERSION = 25
const NOT_INTERNAL = String.raw`name not like '\_\_pgboss\_\_%'`

export interface SettingsRow {
  retry_limit: number
  retry_delay: number
  retry_backoff: boolean
  retry_delay_max: number | null
  expire_seconds: number
  deletion_seconds: number
  heartbeat_seconds?: number | null
  dead_letter: string | null
}

export interface QueueRow extends SettingsRow {
  name: string
  policy: string
  retention_seconds: number
  warning_queued: number
  partition: boolean
  notify?: boolean
  paused_on?: string | null
}

export interface JobRow extends SettingsRow {
  name: string
  id: string
  state: JobState
  policy: string | null
  data: unknown
  priority: number
  retry_count: number
  singleton_key: string | null
  group_id?: string | null
  group_tier?: string | null
  blocked?: boolean
  start_after: string
  started_on: string | null
  keep_until: string
  trace_context?: Record<string, unknown> | null
}

export interface ScheduleRow {
  name: string
  key: string
  cron: string
  timezone: string | null
  data: unknown
  options: ScheduleOptions | null
}

export interface SubscriptionRow {
  event: string
  name: string
}

/** A parent of a waiting, blocked job. The parent's fields are `null` if it was deleted. */
export interface DependencyRow {
  child_name: string
  child_id: string
  pending_dependencies: number
  parent_name: string
  parent_id: string
  parent_state: JobState | null
  /** True until pg-boss has subtracted the parent from its children's pending counts. */
  parent_blocking: boolean | null
}

export class Source implements Db {
  readonly #client: pg.Client
  readonly #schema: string

  /** `schema` is the name as PostgreSQL stores it. */
  constructor(connectionString: string, schema: string) {
    // The next query reports a lost connection.
    this.#client = new pg.Client({ connectionString, connectionTimeoutMillis: 10_000 }).on('error', () => {})
    this.#schema = quoteIdentifier(schema)
  }

  async connect(): Promise<void> {
    await this.#client.connect()
  }

  /** Takes the snapshot and returns its time. With `lock`, it blocks writers instead, and can change the schema. */
  async begin(lock: boolean): Promise<Date> {
    await this.#client.query(`begin isolation level ${lock ? 'read committed' : 'repeatable read, read only'}`)
    if (!(await this.#hasTable('version'))) throw new Error(`schema ${this.#schema} holds no pg-boss installation`)
    const [{ version, now }] = (await this.#rows(`select version, now() from ${this.#schema}.version`)) as [
      { version: number; now: string }
    ]
    if (version < OLDEST_VERSION) {
      throw new Error(
        `schema ${this.#schema} has version ${version}; the import needs ${OLDEST_VERSION} (pg-boss 11) or later`
      )
    }
    if (lock) {
      const tables = ['job', 'queue', 'schedule', 'subscription'].map((table) => `${this.#schema}.${table}`)
      await this.#client.query(`set local lock_timeout = '10s'; lock table ${tables.join(', ')} in exclusive mode`)
    }
    return new Date(now)
  }

  executeSql(text: string, values?: unknown[]): Promise<pg.QueryResult> {
    return this.#client.query(text, values)
  }

  close(): Promise<void> {
    return this.#client.end()
  }

  queues(): Promise<QueueRow[]> {
    return this.#rows(`select * from ${this.#schema}.queue where ${NOT_INTERNAL} order by name`)
  }

  schedules(): Promise<ScheduleRow[]> {
    return this.#rows(`select * from ${this.#schema}.schedule order by name, key`)
  }

  subscriptions(): Promise<SubscriptionRow[]> {
    return this.#rows(`select * from ${this.#schema}.subscription order by name, event`)
  }

  /** Returns the jobs that are not imported but matter: active ones, and failed ones that block a FIFO key. */
  obstacles(): Promise<Pick<JobRow, 'name' | 'id' | 'state' | 'policy' | 'singleton_key'>[]> {
    return this.#rows(`
      select name, id, state, policy, singleton_key from ${this.#schema}.job
      where (state = 'active' or state = 'failed' and policy = 'key_strict_fifo') and ${NOT_INTERNAL}
      order by name, created_on, id`)
  }

  async dependencies(): Promise<DependencyRow[]> {
    if (!(await this.#hasTable('job_dependency'))) return []
    return this.#rows(`
      select d.child_name, d.child_id, child.pending_dependencies, d.parent_name, d.parent_id,
        parent.state as parent_state, parent.blocking as parent_blocking
      from ${this.#schema}.job_dependency d
      join ${this.#schema}.job child on (child.name, child.id) = (d.child_name, d.child_id)
      left join ${this.#schema}.job parent on (parent.name, parent.id) = (d.parent_name, d.parent_id)
      where child.state < 'active' and child.blocked`)
  }

  /** Yields the waiting jobs in pages, oldest first. A FIFO job in `retry` comes first, because it heads its key. */
  async *waitingJobs(): AsyncGenerator<JobRow[]> {
    await this.#client.query(`
      declare waiting no scroll cursor for
      select to_jsonb(job) as row from ${this.#schema}.job where state < 'active' and ${NOT_INTERNAL}
      order by (state = 'retry' and policy = 'key_strict_fifo') is true desc, created_on, id`)
    for (;;) {
      const { rows } = await this.#client.query<{ row: JobRow }>(`fetch ${JOBS_PER_REQUEST} from waiting`)
      if (rows.length === 0) break
      yield rows.map(({ row }) => row)
    }
    await this.#client.query('close waiting')
  }

  async #hasTable(table: string): Promise<boolean> {
    const select = "select from pg_class where oid = to_regclass($1) and relkind in ('r', 'p')"
    const { rows } = await this.#client.query(select, [`${this.#schema}.${table}`])
    return rows.length > 0
  }

  async #rows<Row>(query: string): Promise<Row[]> {
    const { rows } = await this.#client.query<{ row: Row }>(`select to_jsonb(found) as row from (${query}) as found`)
    return rows.map(({ row }) => row)
  }
}

/** Returns the settings of a queue or job under the names of pg-boss's options. */
export function settingsOf(row: SettingsRow) {
  return {
    retryLimit: row.retry_limit,
    retryDelay: row.retry_delay,
    retryBackoff: row.retry_backoff,
    retryDelayMax: row.retry_delay_max,
    expireInSeconds: row.expire_seconds,
    deleteAfterSeconds: row.deletion_seconds,
    heartbeatSeconds: row.heartbeat_seconds ?? null,
    deadLetter: row.dead_letter
  }
}
