// The application's own tables. Millpond keeps its jobs in the schema `millpond` of the same database.

import { drizzle } from 'drizzle-orm/node-postgres'
import { boolean, integer, pgTable, primaryKey, text, timestamp, uuid } from 'drizzle-orm/pg-core'

if (!process.env.DATABASE_URL) throw new Error('set DATABASE_URL to the URL of a PostgreSQL database')
export const databaseUrl = process.env.DATABASE_URL

export const db = drizzle(databaseUrl)
// Without a listener, the loss of an idle connection would end the process.
db.$client.on('error', (error) => console.error(`database: ${error.message}`))

export const tenants = pgTable('tenants', {
  id: uuid().primaryKey().defaultRandom(),
  name: text().notNull(),
  email: text().notNull().unique()
})

export const invoices = pgTable('invoices', {
  id: uuid().primaryKey().defaultRandom(),
  tenantId: uuid('tenant_id').notNull().references(() => tenants.id),
  cents: integer().notNull(),
  dueAt: timestamp('due_at', { withTimezone: true }).notNull(),
  overdue: boolean().notNull().default(false)
})

export const refunds = pgTable('refunds', {
  key: text().primaryKey(),
  tenantId: uuid('tenant_id').notNull().references(() => tenants.id),
  cents: integer().notNull(),
  approvedBy: text('approved_by').notNull()
})

export const contacts = pgTable(
  'contacts',
  { tenantId: uuid('tenant_id').notNull().references(() => tenants.id), email: text().notNull() },
  ({ tenantId, email }) => [primaryKey({ columns: [tenantId, email] })]
)

/** Stands in for the migrations of drizzle-kit. */
export async function createTables() {
  await db.execute(`
    create table if not exists tenants (
      id uuid primary key default gen_random_uuid(),
      name text not null,
      email text not null unique
    );
    create table if not exists invoices (
      id uuid primary key default gen_random_uuid(),
      tenant_id uuid not null references tenants,
      cents integer not null,
      due_at timestamptz not null,
      overdue boolean not null default false
    );
    create table if not exists refunds (
      key text primary key,
      tenant_id uuid not null references tenants,
      cents integer not null,
      approved_by text not null
    );
    create table if not exists contacts (
      tenant_id uuid not null references tenants,
      email text not null,
      primary key (tenant_id, email)
    )`)
}
