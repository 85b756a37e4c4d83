// The HTTP API. A real service would take the tenant from the session, not from the path.

import { readFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { eq } from 'drizzle-orm'
import { MillpondError } from 'millpond'
import { z } from 'zod'

import { db, tenants } from './db.ts'
import {
  app, Decision, ForTenant, importContact, issueInvoice, NewInvoice, NewRefund, refund, summarizeImport, welcome,
  writeStatement
} from './tasks.ts'

export type Reply = [status: number, body: object] | Response

const NOT_FOUND: Reply = [404, { error: 'not found' }]
const STATEMENT_PAGE = readFileSync(new URL('statement.html', import.meta.url), 'utf8')
const NewTenant = z.object({ name: z.string().min(1), email: z.email() })
const NewImport = z.object({ emails: z.array(z.string()) })

const jobPath = (tenantId: string, job: { queue: string; id: string }) =>
  `/tenants/${tenantId}/jobs/${job.queue}/${job.id}`

/** The tenant and its welcome job commit together: neither can exist without the other. */
function signUp(body: unknown): Promise<Reply> {
  const values = NewTenant.parse(body)
  return db.transaction(async (tx) => {
    const [tenant] = await tx.insert(tenants).values(values).onConflictDoNothing().returning()
    if (!tenant) return [409, { error: 'this email has already signed up' }]
    const job = await welcome.enqueue({ tenantId: tenant.id }, { db: tx })
    return [201, { id: tenant.id, job: jobPath(tenant.id, job) }]
  })
}

async function bill(tenantId: string, body: unknown): Promise<Reply> {
  const invoice = NewInvoice.parse(body)
  if ((await db.$count(tenants, eq(tenants.id, tenantId))) === 0) return NOT_FOUND
  return [202, { job: jobPath(tenantId, await issueInvoice.enqueue({ ...invoice, tenantId })) }]
}

async function requestRefund(tenantId: string, body: unknown): Promise<Reply> {
  const { cents } = NewRefund.parse(body)
  if ((await db.$count(tenants, eq(tenants.id, tenantId))) === 0) return NOT_FOUND
  return [202, { job: jobPath(tenantId, await refund.enqueue({ tenantId, cents })) }]
}

/** The first decision counts. A real service would allow only its own staff here. */
async function decideRefund(tenantId: string, id: string, body: unknown): Promise<Reply> {
  const decision = Decision.parse(body)
  const job = await refund.queue.getJob(id)
  if (!job || ForTenant.parse(job.data).tenantId !== tenantId) return NOT_FOUND
  try {
    await refund.queue.sendSignal(id, 'approval', decision)
    return [202, { job: jobPath(tenantId, job) }]
  } catch (error) {
    if (error instanceof MillpondError && error.code === 'invalid_state') return [409, { error: 'this refund is closed' }]
    throw error
  }
}

/** Sends one job per row. The response names the summary, which follows them. */
async function startImport(tenantId: string, body: unknown): Promise<Reply> {
  const { emails } = NewImport.parse(body)
  if ((await db.$count(tenants, eq(tenants.id, tenantId))) === 0) return NOT_FOUND
  const rows = emails.map((email) => importContact.prepare({ tenantId, email }, { group: { id: tenantId } }))
  const batch = await app.sendBatch(rows, { name: 'contacts', final: summarizeImport.prepare({ tenantId }) })
  return [202, { job: jobPath(tenantId, (await batch.status()).finalJob) }]
}

async function showJob(tenantId: string, taskName: string, id: string): Promise<Reply> {
  const job = await [welcome, issueInvoice, refund, summarizeImport].find(({ name }) => name === taskName)?.queue.getJob(id)
  // A tenant sees only its own jobs, and not their errors.
  if (!job || ForTenant.parse(job.data).tenantId !== tenantId) return NOT_FOUND
  const result = job.state === 'completed' ? job.output : undefined
  return [200, { state: job.state, rows: job.batchCounts, waitingFor: job.waitingFor?.name, result }]
}

async function startStatement(tenantId: string): Promise<Reply> {
  if ((await db.$count(tenants, eq(tenants.id, tenantId))) === 0) return NOT_FOUND
  const { id } = await writeStatement.enqueue({ tenantId })
  return [202, { page: `/tenants/${tenantId}/statements/${id}` }]
}

/** A job's ID is no secret, so the route checks whose job it is. */
async function followStatement(tenantId: string, id: string, request: IncomingMessage, signal: AbortSignal): Promise<Reply> {
  try {
    const job = await writeStatement.queue.getJob(id)
    if (!job || ForTenant.parse(job.data).tenantId !== tenantId) return NOT_FOUND
  } catch (error) {
    if (!(error instanceof MillpondError && error.retryable)) throw error
    // An outage is no error for the page, which reconnects after an empty stream.
    return new Response('', { headers: { 'content-type': 'text/event-stream' } })
  }
  const headers = new Headers({ 'last-event-id': String(request.headers['last-event-id'] ?? '') })
  return writeStatement.job(id).eventsResponse({ url: request.url, headers, signal }, { maxMs: 20_000 })
}

export async function route(request: IncomingMessage, shutdown: AbortSignal): Promise<Reply> {
  const line = `${request.method} ${request.url}`
  if (line === 'POST /tenants') return signUp(await json(request))
  const [, billed] = /^POST \/tenants\/([^/]+)\/invoices$/.exec(line) ?? []
  if (billed) return bill(z.uuid().parse(billed), await json(request))
  const [, refunded] = /^POST \/tenants\/([^/]+)\/refunds$/.exec(line) ?? []
  if (refunded) return requestRefund(z.uuid().parse(refunded), await json(request))
  const [, owner, refundId] = /^POST \/tenants\/([^/]+)\/jobs\/refund\/([^/]+)\/approval$/.exec(line) ?? []
  if (owner && refundId) return decideRefund(owner, z.uuid().parse(refundId), await json(request))
  const [, importer] = /^POST \/tenants\/([^/]+)\/imports$/.exec(line) ?? []
  if (importer) return startImport(z.uuid().parse(importer), await json(request))
  const [, customer] = /^POST \/tenants\/([^/]+)\/statements$/.exec(line) ?? []
  if (customer) return startStatement(z.uuid().parse(customer))
  const [, viewer, statementId, events] = /^GET \/tenants\/([^/]+)\/statements\/([^/]+)(\/events)?(?:\?.*)?$/.exec(line) ?? []
  if (viewer && events) return followStatement(viewer, z.uuid().parse(statementId), request, shutdown)
  if (viewer) return new Response(STATEMENT_PAGE, { headers: { 'content-type': 'text/html' } })
  const [, tenantId, task, id] = /^GET \/tenants\/([^/]+)\/jobs\/([^/]+)\/([^/]+)$/.exec(line) ?? []
  return tenantId && task && id ? showJob(tenantId, task, z.uuid().parse(id)) : NOT_FOUND
}
