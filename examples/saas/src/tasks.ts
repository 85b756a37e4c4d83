// The background work. Each task has its own queue, and retries with backoff.

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { and, eq, lt } from 'drizzle-orm'
import { Millpond, SignalTimeoutError, TerminalError } from 'millpond'
import { z } from 'zod'

import { contacts, databaseUrl, db, invoices, refunds, tenants } from './db.ts'

// Without the URL of a separate server, the SDK runs one on the database. It reads MILLPOND_API_KEY by itself.
const url = process.env.MILLPOND_URL
export const app = new Millpond(url ? { url } : { database: databaseUrl })

export const ForTenant = z.object({ tenantId: z.uuid() })
export const NewInvoice = z.object({ cents: z.int32().positive(), dueAt: z.iso.datetime() })
export const NewRefund = NewInvoice.pick({ cents: true })
export const Decision = z.object({ approved: z.boolean(), by: z.string().min(1) })
const Refund = NewRefund.extend(ForTenant.shape)
const Email = z.email()
const DAY_MS = 86_400_000
const WORD_MS = 100
const PAYMENT_CENTS_MAX = 1_000_000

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

// Payments have their own queue, so they get their own retries and rate limit. A retry keeps the job's ID, so it cannot pay twice.
export const payRefund = app.task(
  'pay-refund',
  { schema: Refund.extend({ approvedBy: z.string() }), retryLimit: 10, rateLimit: { max: 20, perMs: 1000 } },
  async (payment, job) => {
    if (payment.cents > PAYMENT_CENTS_MAX) throw new TerminalError('the amount exceeds the payment limit')
    await db.insert(refunds).values({ ...payment, key: job.id }).onConflictDoNothing()
    return { outcome: 'paid' }
  }
)

// Runs once if a refund fails or is cancelled, even if no worker was running it at the time.
export const escalateRefund = app.task('escalate-refund', { schema: Refund }, ({ tenantId, cents }, { failure }) => {
  console.log(`to support: Check the refund of ${cents} cents to tenant ${tenantId}: ${failure?.error.message}`)
})

// The wait and the call hold no worker and survive a restart. The handler then runs from the top, and skips the stored step.
export const refund = app.workflow('refund', { schema: Refund, onFailure: escalateRefund }, async ({ tenantId, cents }, job) => {
  await job.step('ask', () => console.log(`to finance: Approve refund ${job.id} of ${cents} cents?`))
  const decision = await job.receiveSignal('approval', { schema: Decision, timeoutMs: 3 * DAY_MS }).catch((error) => {
    if (!(error instanceof SignalTimeoutError)) throw error
  })
  if (!decision) return { outcome: 'expired' }
  if (!decision.approved) return { outcome: 'rejected' }
  return job.call('pay', payRefund.prepare({ tenantId, cents, approvedBy: decision.by }))
})

// Tenants take turns, so a large import does not hold up a small one. Repeating the insert is harmless.
export const importContact = app.task(
  'import-contact',
  { schema: ForTenant.extend({ email: z.string() }), fair: true, logFailures: false },
  async ({ tenantId, email }) => {
    if (!Email.safeParse(email).success) throw new TerminalError(`${email} is not an email address`)
    await db.insert(contacts).values({ tenantId, email }).onConflictDoNothing()
  }
)

// The final job of an import's batch. It runs once every row has been imported or has failed.
export const summarizeImport = app.task('summarize-import', { schema: ForTenant }, ({ tenantId }, { batch }) => {
  if (!batch?.counts) throw new TerminalError('this task must be the final job of a batch')
  const { total, completed, failed } = batch.counts
  console.log(`tenant ${tenantId} imported ${completed} of ${total} contacts`)
  return { total, imported: completed, failed }
})

// Streams its text word by word, as a language model would. A retry replaces only the sentence of the step that failed.
export const writeStatement = app.workflow('write-statement', { schema: ForTenant, retryDelayMs: 200 }, async ({ tenantId }, job) => {
  async function write(text: string) {
    for (const word of text.split(' ')) job.emit(await sleep(WORD_MS, `${word} `))
  }
  await job.step('contacts', async () => {
    await write(`You have ${await db.$count(contacts, eq(contacts.tenantId, tenantId))} contacts.`)
  })
  await job.step('invoices', async () => {
    await write('We have sent you')
    await write(`${await db.$count(invoices, eq(invoices.tenantId, tenantId))} invoices.`)
  })
})

export const markOverdue = app.task('mark-overdue', { schedule: '0 * * * *' }, async () => {
  const isLate = and(eq(invoices.overdue, false), lt(invoices.dueAt, new Date()))
  const { rowCount } = await db.update(invoices).set({ overdue: true }).where(isLate)
  return { marked: rowCount }
})
