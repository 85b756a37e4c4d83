// Compiles only if each library's transaction is a `Db`.

import type { ITXClientDenyList, PrismaPromise } from '@prisma/client/runtime/client'
import type { NodePgDatabase } from 'drizzle-orm/node-postgres'
import type { PostgresJsDatabase } from 'drizzle-orm/postgres-js'
import type { Knex } from 'knex'
import type { Transaction } from 'kysely'
import type { Client, Pool, PoolClient } from 'pg'
import type { TransactionSql } from 'postgres'

import type { JobQueue, SendResult } from '../../../dist/index.js'
import type { Db as AdapterDb } from '../../../dist/pg-boss/index.js'
import type { Db } from '../../../dist/transactions/index.js'

/** The part of a generated client that the SDK uses. */
interface PrismaClient {
  $queryRawUnsafe<T = unknown>(query: string, ...values: unknown[]): PrismaPromise<T>
}

declare function accept<Given extends Db>(db?: Given): void
declare const queue: JobQueue<number>
declare const onNodePostgres: NodePgDatabase
declare const onPostgresJs: PostgresJsDatabase

accept<Client>()
accept<PoolClient>()
accept<TransactionSql>()
accept<Transaction<{ orders: { id: number } }>>()
accept<Knex.Transaction>()
accept<Omit<PrismaClient, ITXClientDenyList>>()
accept<AdapterDb>()
await onNodePostgres.transaction((db) => queue.send(1, { db }))
await onPostgresJs.transaction((db) => queue.sendAll([{ data: 1 }], { db }))
// @ts-expect-error A pool is not a transaction.
accept<Pool>()
// @ts-expect-error Nor is any other object.
accept<{ commit(): void }>()

export const plain: SendResult = await queue.send(1, { priority: 1 })
export const inferred: Awaited<ReturnType<typeof queue.send>>['created'] extends boolean ? true : never = true
// @ts-expect-error The server has not judged the job yet.
export const pending: SendResult = await queue.send(1, { db: {} as Db })
