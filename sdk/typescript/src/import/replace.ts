/**
 * Replaces pg-boss's tables with Millpond's views, by renaming their schema. The tables are locked before they are
 * read, so every write either is imported or reaches the views.
 */

import type { Connection } from '../http/connection.js'
import { quoteIdentifier } from '../pg-boss/names.js'
import { Views, type Target } from '../pg-boss/views.js'
import type { Source } from './source.js'

const TABLES = 'bam instance job job_dependency queue queue_stats schedule subscription version warning'.split(' ')

/** Lists what the rename would take from the application, or leave attached to the old tables. `$1` is the schema. */
const BYSTANDERS = `
  with inside as (select c.* from pg_class c join pg_namespace n on n.oid = c.relnamespace where n.nspname = $1)
  select pg_describe_object('pg_class'::regclass, oid, 0) as name from inside
  where relkind in ('r', 'p', 'v', 'm', 'f') and not relispartition and relname <> all ($2)
  union
  select pg_describe_object(d.classid, d.objid, 0)
  from inside join pg_depend d on d.refclassid = 'pg_class'::regclass and d.refobjid = inside.oid and d.deptype = 'n'
  where d.classid in ('pg_rewrite'::regclass, 'pg_proc'::regclass) or d.classid = 'pg_constraint'::regclass
    and (select connamespace from pg_constraint where oid = d.objid) <> inside.relnamespace
  union
  select pg_describe_object('pg_trigger'::regclass, t.oid, 0)
  from inside join pg_trigger t on t.tgrelid = inside.oid and not t.tgisinternal and t.tgparentid = 0
  union
  select pg_describe_object('pg_class'::regclass, a.attrelid, a.attnum)
  from pg_attribute a join pg_type t on t.oid = a.atttypid join pg_namespace n on n.oid = t.typnamespace
  where n.nspname = $1 and a.attrelid in (select oid from pg_class where relkind = 'r' and relnamespace <> n.oid)
  order by 1`

export class Replacement {
  readonly #source: Source
  readonly #views: Views
  readonly #renamed: string

  constructor(source: Source, schema: string, target: Target) {
    this.#source = source
    this.#views = new Views(source, schema, target)
    this.#renamed = `${schema}_old`
  }

  /** Returns whether an earlier run has replaced the tables. */
  async isDone(): Promise<boolean> {
    return (await this.#views.inspect()).complete
  }

  /** Throws if the tables cannot be replaced, so that this is known before anything is imported. */
  async check(connection: Connection): Promise<void> {
    const { schema } = this.#views
    if (!(await this.#views.inspect()).hasServer || !(await this.#views.isDatabaseOf(connection))) {
      throw new Error('--replace-tables needs a server that stores its jobs in the database of --database-url')
    }
    if (schema === 'public') throw new Error('--replace-tables does not rename the schema public')
    const { rows } = await this.#source.executeSql(BYSTANDERS, [schema, TABLES])
    if (rows.length > 0) {
      const names = (rows as { name: string }[]).map(({ name }) => name).join(', ')
      throw new Error(`renaming schema ${quoteIdentifier(schema)} would affect ${names}. Move or drop these first`)
    }
    // A trial reports a missing privilege or a name that is taken.
    await this.#source.executeSql('savepoint trial')
    await this.#swap()
    await this.#source.executeSql('rollback to savepoint trial')
  }

  async finish(): Promise<void> {
    await this.#swap()
    await this.#source.executeSql('commit')
    const [schema, renamed] = [this.#views.schema, this.#renamed].map(quoteIdentifier)
    console.log(`renamed schema ${schema} to ${renamed}, and created the views job, queue and schedule in ${schema}`)
  }

  async #swap(): Promise<void> {
    const [schema, renamed] = [this.#views.schema, this.#renamed].map(quoteIdentifier)
    await this.#source.executeSql(`alter schema ${schema} rename to ${renamed}`)
    await this.#views.create()
  }
}
