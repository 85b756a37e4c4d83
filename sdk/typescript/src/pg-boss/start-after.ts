/** Translation of `startAfter` into a start time or a delay. */

import assert from 'node:assert'
import { addInterval, parseInterval } from './interval.js'

const ISO_DATE = /^\d{4}-\d{2}-\d{2}/
const ISO_TIME =
  /^(\d{4}-\d{2}-\d{2})(?:[T ](\d{2})(?::(\d{2})(?::(\d{2}(?:[.,]\d+)?))?)?)? ?(?:Z|([+-]\d{2})(?::?(\d{2}))?)?$/i

/** Formats seconds as a duration of the HTTP API, which has millisecond precision. */
export function duration(seconds: number): string {
  return `${Math.round(seconds * 1000) / 1000}s`
}

/** Returns the job fields for a `startAfter` value. A delay is preferred: it is immune to clock skew. */
export function startFields(value: unknown): { start_at?: string; delay?: string } {
  if (value === undefined || value === null) return {}
  const invalid = `startAfter must be a Date, a number of seconds, an ISO 8601 time or an interval such as "5 minutes"`
  const at = (time: Date): { start_at: string } => {
    assert(
      !Number.isNaN(time.getTime()),
      `${invalid}, not ${typeof value === 'string' ? `"${value}"` : 'an invalid time'}`
    )
    return { start_at: time.toISOString() }
  }
  if (value instanceof Date) return at(value)
  if (typeof value === 'number') {
    assert(Number.isFinite(value), `${invalid}, not ${String(value)}`)
    return { delay: duration(Math.max(value, 0)) }
  }
  assert(typeof value === 'string', invalid)
  if (ISO_DATE.test(value) || value.endsWith('Z')) return at(parseTime(value))
  const interval = parseInterval(value)
  assert(interval !== undefined, `${invalid}, not "${value}"`)
  if (interval.months === 0 && interval.seconds >= 0) return { delay: duration(interval.seconds) }
  return at(addInterval(new Date(), interval))
}

/** Parses a time, which is UTC unless it has an offset. `Date` alone would assume the local zone. */
function parseTime(text: string): Date {
  const match = ISO_TIME.exec(text.replace(/ (UTC|GMT)$/i, 'Z'))
  if (match === null) return new Date(NaN)
  const [, day = '', hour = '00', minute = '00', second = '00', offsetHours = '+00', offsetMinutes = '00'] = match
  // `Date` rolls February 30 over into March.
  if (new Date(day).getUTCDate() !== Number(day.slice(8))) return new Date(NaN)
  return new Date(`${day}T${hour}:${minute}:${second.replace(',', '.')}${offsetHours}:${offsetMinutes}`)
}
