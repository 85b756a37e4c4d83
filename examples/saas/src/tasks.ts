// The background work. Each task has its own queue, and retries with backoff.

import { randomUUID } from 'node:crypto'
import { and, eq, lt } from 'drizzle-orm'
import { Millpond, TerminalError } from 'millpond'
import { z } from 'zod'

import { databaseUrl, db, invoices, tenants } from './db.js'

export const app = new Millpond({ database: databaseUrl })

export const ForTenant = z.object({ tenantId: z.uuid() })
export const NewInvoice = z.object({ cents: z.int32().positive(), dueAt: z.iso.datetime() })

export const welcome = app.task('welcome', { schema: ForTenant }, async ({ tenantId }) => {
  const [tenant] = await db.select().from(tenants).where(eq(tenants.id, tenantId))
  if (!tenant) throw new TerminalError(`tenant ${tenantId} has been deleted`)
  console.log(`to ${tenant.email}: Welcome, ${tenant.name}!`)
  return { sentTo: tenant.email }
})

// The invoice and the job's completion commit together, so a retry after a crash cannot bill twice.
export const issueInvoice = app.task(
  'issue-invoice',
  { schema: NewInvoice.extend(ForTenant.shape) },
  ({ tenantId, cents, dueAt }, job) =>
    db.transaction(async (tx) => {
      const invoiceId = randomUUID()
      await tx.insert(invoices).values({ id: invoiceId, tenantId, cents, dueAt: new Date(dueAt) })
      return job.complete({ db: tx, output: { invoiceId } })
    })
)

export const markOverdue = app.task('mark-overdue', { schedule: '0 * * * *' }, async () => {
  const isLate = and(eq(invoices.overdue, false), lt(invoices.dueAt, new Date()))
  const { rowCount } = await db.update(invoices).set({ overdue: true }).where(isLate)
  return { marked: rowCount }
})
