/** The trace context that is stored with a job. Neither its size nor an older server may fail a send. */

import { now } from '../base/clock.js'
import type { Connection } from '../http/connection.js'
import { hasCode } from '../base/errors.js'
import type { TraceContext } from '../wire/types.js'
import type { Traceable } from '../wire/parts.js'

const ENTRIES_MAX = 16
const KEY_BYTES_MAX = 64
/** The limit of all keys and values together. */
const BYTES_MAX = 8192
/** The keys in which the W3C, Jaeger and OpenTracing propagators store baggage. */
const BAGGAGE = /^(baggage$|uberctx-|ot-baggage-)/
/** PostgreSQL's JSON cannot hold these. */
const UNSTORABLE = /\0|\p{Surrogate}/u
/** How long jobs are sent without a context after a server has refused one. It may be upgraded meanwhile. */
const REFUSAL_MS = 60_000

type Entry = [key: string, value: string]

const refusedUntil = new WeakMap<Connection, number>()

/** Returns the entries that the server accepts, if there are any. Baggage is dropped first, and `traceparent` last. */
export function withinLimits(context: Record<string, unknown>): TraceContext | undefined {
  let entries = Object.entries(context).filter(isStorable)
  if (!fit(entries)) entries = entries.filter(([key]) => !BAGGAGE.test(key))
  if (!fit(entries)) {
    const rank = (entry: Entry) => (entry[0] === 'traceparent' ? 0 : bytesOf(entry))
    entries = entries.filter((entry) => fit([entry])).sort((a, b) => rank(a) - rank(b))
    while (!fit(entries)) entries.pop()
  }
  return entries.length > 0 ? Object.fromEntries(entries) : undefined
}

/** Gives a job the context, unless its sender has set one. */
export function withCarrier<Job extends Traceable>(job: Job, carrier?: TraceContext): Job {
  return carrier && !job.trace_context ? { ...job, trace_context: carrier } : job
}

export function withoutCarrier<Job extends Traceable>(job: Job): Job {
  return { ...job, trace_context: undefined }
}

/** Calls `send(true)`, or `send(false)`, which must leave the contexts out, if the server predates them. */
export async function sendWithFallback<T>(connection: Connection, send: (traced: boolean) => Promise<T>): Promise<T> {
  if (isRefused(connection)) return send(false)
  try {
    return await send(true)
  } catch (error) {
    if (!hasCode(error, 'unknown_field') || !/(^|\.)trace_context$/.test(error.field ?? '')) throw error
    noteRefusal(connection)
    return send(false)
  }
}

/** Posts a request that creates jobs. `bodyOf` passes each job through its argument. */
export function postJobs<T>(
  connection: Connection,
  path: string,
  carrier: TraceContext | undefined,
  bodyOf: (prepare: <Job extends Traceable>(job: Job) => Job) => object
): Promise<T> {
  let hasContext = false
  const body = bodyOf((job) => {
    const prepared = withCarrier(job, carrier)
    hasContext ||= prepared.trace_context !== undefined
    return prepared
  })
  if (!hasContext) return connection.request('POST', path, { body })
  return sendWithFallback(connection, (traced) =>
    connection.request('POST', path, { body: traced ? body : bodyOf(withoutCarrier) })
  )
}

/** Returns whether the server has recently been found to predate trace contexts. */
export function isRefused(connection: Connection): boolean {
  return now() < (refusedUntil.get(connection) ?? 0)
}

export function noteRefusal(connection: Connection): void {
  refusedUntil.set(connection, now() + REFUSAL_MS)
}

function isStorable(entry: [string, unknown]): entry is Entry {
  const [key, value] = entry
  if (typeof value !== 'string' || UNSTORABLE.test(key) || UNSTORABLE.test(value)) return false
  return key !== '' && Buffer.byteLength(key) <= KEY_BYTES_MAX
}

function fit(entries: Entry[]): boolean {
  return entries.length <= ENTRIES_MAX && entries.reduce((sum, entry) => sum + bytesOf(entry), 0) <= BYTES_MAX
}

function bytesOf([key, value]: Entry): number {
  return Buffer.byteLength(key) + Buffer.byteLength(value)
}
