/**
 * The views that stand in for pg-boss's tables. They are created only in the database that the server uses, and never
 * in place of another relation.
 */

import { randomUUID } from 'node:crypto'
import type { Connection } from '../http/connection.js'
import { isOtherDatabase } from '../transactions/sql.js'
import type * as wire from '../wire/generated.js'
import { jobQueuePath } from '../wire/paths.js'
import { quoteIdentifier } from './names.js'
import type { Db } from './types/index.js'

const VIEWS = ['job', 'queue', 'schedule']
/** One SQL function creates both. */
const EXTRA_VIEWS = ['queue_stats', 'version']
const PROBE_PREFIX = '__millpond__probe-'

/** `$1` is the application's schema, `$2` the server's, and `$3` the environment. Catalogs need no privileges. */
const INSPECT = `
  select json_build_object(
    'database', current_database(),
    'exists', exists (select from pg_namespace where nspname = $1::text),
    'hasServer', exists (select from pg_proc p join pg_namespace n on n.oid = p.pronamespace
      where n.nspname = $2::text and p.proname = 'job_queue_uid'),
    'relations', (select coalesce(json_object_agg(c.relname, case
        when c.relkind in ('r', 'p') then 'table'
        when t.oid is null then 'other'
        when t.server = $2::text and t.tgargs = convert_to($3::text, 'UTF8') || decode('00', 'hex') then 'view'
        else 'foreign view' end), '{}')
      from pg_class c join pg_namespace n on n.oid = c.relnamespace
      left join lateral (select t.oid, t.tgargs, s.nspname as server from pg_trigger t
        join pg_proc p on p.oid = t.tgfoid join pg_namespace s on s.oid = p.pronamespace
        where t.tgrelid = c.oid and t.tgname = 'millpond' and p.proname = 'pg_boss_trigger') t on true
      where n.nspname = $1::text and c.relname in ('job', 'queue', 'schedule', 'queue_stats', 'version')))::text
    as result`

/** What a schema holds under the names of the views. */
export interface Contents {
  /** The name of the schema's database. */
  database: string
  /** Whether the schema exists. */
  exists: boolean
  /** Whether the database has the schema of a Millpond server, which may be another server's. */
  hasServer: boolean
  /** Whether it has pg-boss's own tables. */
  hasTables: boolean
  /** The views that show this environment. */
  own: string[]
  /** The views that show another environment. */
  foreign: string[]
  /** The names that other relations have taken. */
  taken: string[]
  /** Whether `job`, `queue` and `schedule` all show this environment. */
  complete: boolean
  /** Whether `queue_stats` shows this environment. */
  hasQueueStats: boolean
  /** The names of the extra views that other relations have taken. */
  extraTaken: string[]
}

/** The jobs that the views show. */
export interface Target {
  environment: string | undefined
  /** The server's schema. Default: `millpond`. */
  databaseSchema: string | undefined
}

export class Views {
  /** The name as PostgreSQL stores it. */
  readonly schema: string
  readonly #db: Db
  readonly #environment: string | undefined
  readonly #serverSchema: string

  constructor(db: Db, schema: string, { environment, databaseSchema = 'millpond' }: Target) {
    this.schema = schema
    this.#db = db
    this.#environment = environment
    this.#serverSchema = databaseSchema
  }

  async inspect(): Promise<Contents> {
    const result = await this.#select(INSPECT, [this.schema, this.#serverSchema, this.#environment])
    const { relations, ...found } = JSON.parse(result!) as Pick<Contents, 'database' | 'exists' | 'hasServer'> & {
      relations: Record<string, string | undefined>
    }
    const named = (...kinds: string[]): string[] => VIEWS.filter((name) => kinds.includes(relations[name] ?? ''))
    const own = named('view')
    return {
      ...found,
      own,
      foreign: named('foreign view'),
      taken: named('table', 'other'),
      hasTables: relations.job === 'table' && relations.version === 'table',
      complete: own.length === VIEWS.length,
      hasQueueStats: relations.queue_stats === 'view',
      extraTaken: EXTRA_VIEWS.filter((name) => relations[name] !== undefined && relations[name] !== 'view')
    }
  }

  /** Returns whether the server stores its jobs in this database, by looking for one of its queues there. */
  async isDatabaseOf(connection: Connection): Promise<boolean> {
    const page = await connection.request<wire.JobQueueList>('GET', '/jobQueues', {
      query: { page_size: 1 }
    })
    const [queue] = page.job_queues
    if (queue && (await this.#holds(queue))) return true
    // There is no queue yet, or that one may just have been deleted.
    const id = PROBE_PREFIX + randomUUID()
    try {
      return await this.#holds(
        await connection.request('POST', '/jobQueues', {
          query: { queue_id: id },
          body: {}
        })
      )
    } finally {
      await connection.request('DELETE', jobQueuePath(id), {
        query: { allow_missing: true },
        idempotent: true
      })
    }
  }

  /** Creates the schema and the views that are missing, in one statement. */
  create(): Promise<void> {
    return this.#createWith('create_pg_boss_views')
  }

  /** Also creates `queue_stats` and `version`. */
  createExtra(): Promise<void> {
    return this.#createWith('create_pg_boss_extra_views')
  }

  /** The statement with which another role can do what `createExtra` does. */
  get extraStatement(): string {
    const values = [this.schema, this.#environment ?? ''].map((value) => `'${value.replaceAll("'", "''")}'`)
    return `select ${quoteIdentifier(this.#serverSchema)}.create_pg_boss_extra_views(${values.join(', ')})`
  }

  async #createWith(functionName: string): Promise<void> {
    const call = `${quoteIdentifier(this.#serverSchema)}.${functionName}($1::text::name, $2::text)`
    await this.#select(`select (${call})::text as result`, [this.schema, this.#environment])
  }

  async #holds({ id, uid, database_id }: wire.JobQueue): Promise<boolean> {
    if (await isOtherDatabase(this.#db, database_id)) return false
    const call = `${quoteIdentifier(this.#serverSchema)}.job_queue_uid($1::text, $2::text::jsonb)`
    const options = JSON.stringify({ environment: this.#environment })
    return (await this.#select(`select ${call} as result`, [id, options])) === uid
  }

  /** Every parameter and result is text, the one type that all drivers treat alike. */
  async #select(text: string, values: unknown[]): Promise<string | undefined> {
    const { rows } = await this.#db.executeSql(text, values)
    return (rows as { result: string }[])[0]?.result
  }
}
