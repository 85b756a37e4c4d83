/** The trace context that is stored with a job. Its size must not fail a send. */

import type { Traceable } from '../wire/parts.js'
import type { TraceContext } from '../wire/types.js'

const ENTRIES_MAX = 16
const KEY_BYTES_MAX = 64
/** The limit of all keys and values together. */
const BYTES_MAX = 8192
/** The keys in which the W3C, Jaeger and OpenTracing propagators store baggage. */
const BAGGAGE = /^(baggage$|uberctx-|ot-baggage-)/
/** PostgreSQL's JSON cannot hold these. */
const UNSTORABLE = /\0|\p{Surrogate}/u

type Entry = [key: string, value: string]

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
