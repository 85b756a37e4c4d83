/** Adapters that turn a transaction of an ORM or query builder into a `db` option. */

import type { Db } from './pg-boss-db.js'

type Rows = { rows: unknown[] } | unknown[]

export interface KnexTransactionLike {
  raw(sql: string, bindings: never): PromiseLike<unknown>
}

export interface KyselyTransactionLike {
  executeQuery(query: never): Promise<{ readonly rows: readonly unknown[] }>
}

export interface DrizzleTransactionLike {
  execute(query: never): PromiseLike<unknown>
}

export interface DrizzleSqlTagLike {
  (strings: TemplateStringsArray, ...values: unknown[]): unknown
  param(value: unknown): unknown
}

export interface PrismaTransactionLike {
  $queryRawUnsafe(query: string, ...values: unknown[]): PromiseLike<unknown>
}

export interface Prisma8Transaction {
  readonly invalidated: boolean
  readonly raw: { sql(strings: TemplateStringsArray, ...values: never[]): unknown }
  query(plan: never): PromiseLike<unknown>
}

export interface BunReservedSqlLike {
  unsafe(text: string, values?: unknown[]): PromiseLike<unknown>
}

export type BunSqlLike = BunReservedSqlLike

export function fromKnex(transaction: KnexTransactionLike): Db {
  return adapter((text, values) => {
    const { fragments, bound } = splitAtParameters(text, values)
    // Knex reads every unescaped question mark as a parameter.
    const sql = fragments.map((fragment) => fragment.replaceAll('?', '\\?')).join('?')
    return transaction.raw(sql, bound as never)
  })
}

export function fromKysely(transaction: KyselyTransactionLike): Db {
  return adapter((sql, parameters) =>
    transaction.executeQuery({ sql, parameters, query: { kind: 'RawNode' }, queryId: { queryId: 'millpond' } } as never)
  )
}

/** `sql` is the template tag that `drizzle-orm` exports. */
export function fromDrizzle(transaction: DrizzleTransactionLike, sql: DrizzleSqlTagLike): Db {
  return adapter((text, values) => {
    const { fragments, bound } = splitAtParameters(text, values)
    const template = Object.assign([...fragments], { raw: fragments })
    return transaction.execute(sql(template, ...bound.map((value) => sql.param(value))) as never)
  })
}

export function fromPrisma(transaction: PrismaTransactionLike): Db {
  return adapter((text, values) => transaction.$queryRawUnsafe(text, ...values))
}

/** Prisma 8 needs the columns in advance, so this runs only statements whose one column is the text `result`. */
export function fromPrisma8(transaction: Prisma8Transaction): Db {
  return adapter((text, values) => {
    const { fragments, bound } = splitAtParameters(text, values)
    const template = Object.assign([...fragments], { raw: fragments })
    const raw = transaction.raw.sql(template, ...(bound as never[])) as {
      returnsRow(columns: object): { build(): unknown }
    }
    return transaction.query(raw.returnsRow({ result: 'pg/text@1' }).build() as never)
  })
}

export function fromBunSql(transaction: BunSqlLike): Db {
  return adapter((text, values) => transaction.unsafe(text, values))
}

/** Wraps a function whose result is either the rows or an object that holds them. */
export function adapter(run: (text: string, values: unknown[]) => PromiseLike<unknown>): Db {
  return {
    async executeSql(text, values = []) {
      const result = (await run(text, values)) as Rows
      return { rows: Array.isArray(result) ? [...result] : result.rows }
    }
  }
}

/** Splits a statement at each `$N`, and lists the values in the order in which they occur. */
function splitAtParameters(text: string, values: unknown[]): { fragments: string[]; bound: unknown[] } {
  return {
    fragments: text.split(/\$\d+/),
    bound: Array.from(text.matchAll(/\$(\d+)/g), (match) => values[Number(match[1]) - 1])
  }
}
