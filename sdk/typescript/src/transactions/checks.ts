/** Finds bad input before the SQL functions do, because their errors abort the caller's transaction. */

import { checkInteger, invalidField, messageOf, MillpondError, refuseUnknown } from '../base/errors.js'
import { isJobId } from '../base/ids.js'
import { fromWire } from '../wire/convert.js'
import type { JobInput } from '../wire/parts.js'
import { CENTURY_MS, COST_MAX } from '../wire/request-limits.js'
import type { NewJob } from '../wire/types.js'

const DATA_BYTES_MAX = 4 << 20
export const OUTPUT_BYTES_MAX = 1 << 20
const TRACE_ENTRIES_MAX = 16
const TRACE_BYTES_MAX = 8 << 10
const DAY_MS = 86_400_000
/** The escapes that `jsonb` refuses. An escaped backslash is matched so that it is skipped. */
const ESCAPE = /\\(?:\\|u0000|ud[89a-f][0-9a-f]{2})/g

type Check = (field: string, value: unknown) => unknown

const between =
  (least: number, most: number): Check =>
  (field, value) =>
    checkInteger(field, value as number, least, most)

const boolean: Check = (field, value) => {
  if (typeof value !== 'boolean') throw invalidField(field, value, 'a boolean')
}

const text =
  (most: number): Check =>
  (field, value) => {
    if (typeof value === 'string' && value !== '' && Buffer.byteLength(value) <= most) return
    throw invalidField(field, value, `a string of 1 to ${most} bytes`, most)
  }

const group: Check = (field, value) => {
  const { id, tier = null } = value as Record<string, unknown>
  // SQL reads a number as its text.
  if (typeof id !== 'number') text(255)(`${field}.id`, id)
  if (typeof tier !== 'number' && tier !== null) text(255)(`${field}.tier`, tier)
}

const traceContext: Check = (field, value) => {
  const entries = Object.entries(value as object).filter(([, entry]) => entry !== undefined)
  for (const [key] of entries) text(64)(field, key)
  const bytes = Buffer.byteLength(entries.flat().join(''))
  if (entries.length <= TRACE_ENTRIES_MAX && bytes <= TRACE_BYTES_MAX) return
  const expected = `at most ${TRACE_ENTRIES_MAX} entries of ${TRACE_BYTES_MAX} bytes`
  throw invalidField(field, `${entries.length} entries of ${bytes} bytes`, expected)
}

const CHECKS: Record<keyof NewJob<unknown>, Check | undefined> = {
  data: undefined,
  id: (field, value) => {
    if (!isJobId(value)) throw invalidField(field, value, 'a UUID')
  },
  priority: between(-(2 ** 31), 2 ** 31 - 1),
  startAt: (field, value) => {
    const time = (value as Date).getTime()
    const isInRange = time >= 0 && time <= Date.now() + CENTURY_MS
    if (!isInRange) throw invalidField(field, value, 'a date from 1970 to 100 years from now')
  },
  delayMs: between(0, CENTURY_MS),
  singletonKey: text(1024),
  throttleMs: (field, value) => {
    const windowMs = checkInteger(field, value as number, 1000, CENTURY_MS)
    if (windowMs % 1000 !== 0) throw invalidField(field, value, 'whole seconds in a transaction')
  },
  debounce: boolean,
  debounceDelayMs: between(0, CENTURY_MS),
  debounceDelayMaxMs: between(0, CENTURY_MS),
  dedupKey: text(1024),
  dedupWindowMs: between(1000, CENTURY_MS),
  group,
  traceContext,
  retryLimit: between(0, 2 ** 31 - 1),
  retryDelayMs: between(0, CENTURY_MS),
  retryBackoff: boolean,
  retryDelayMaxMs: between(0, CENTURY_MS),
  expireInMs: between(1000, 14 * DAY_MS),
  retentionMs: between(1000, CENTURY_MS),
  deleteAfterMs: between(0, CENTURY_MS),
  deleteFailedAfterMs: between(0, CENTURY_MS),
  heartbeatMs: between(1000, 14 * DAY_MS),
  deadLetter: text(255),
  retryFactorPermille: between(1000, 1_000_000),
  onComplete: text(255),
  onFailure: text(255),
  onFailureTask: text(255),
  rerunLost: boolean,
  cost: between(0, COST_MAX)
}
const FIELDS = Object.keys(CHECKS) as (keyof typeof CHECKS)[]

/** Checks the bounds of each field. `path` precedes the fields in errors, and `others` are further known fields. */
export function checkJob({ data, ...input }: JobInput, path: string, others: string[] = []): void {
  const job = fromWire<NewJob<unknown>>(input)
  refuseUnknown(job, [...FIELDS, 'declaredOptions', ...others])
  for (const [name, value] of Object.entries(job)) {
    if (value !== null) CHECKS[name as keyof typeof CHECKS]?.(path + name, value)
    checkJson(path + name, value, DATA_BYTES_MAX)
  }
  if (typeof job.debounceDelayMaxMs === 'number') {
    checkInteger(`${path}debounceDelayMaxMs`, job.debounceDelayMaxMs, job.debounceDelayMs ?? 0, CENTURY_MS)
  }
  checkJson(`${path}data`, data, DATA_BYTES_MAX)
}

/** Checks that `jsonb` can hold a value. */
export function checkJson(field: string, value: unknown, bytesMax: number): void {
  const refusal = (problem: string, details = {}) =>
    new MillpondError('invalid_field', `${field} ${problem}`, { field, ...details })
  let json: string
  try {
    json = JSON.stringify(value) ?? ''
  } catch (cause) {
    throw refusal(`is not JSON: ${messageOf(cause)}`, { cause })
  }
  const bytes = Buffer.byteLength(json)
  if (bytes > bytesMax) {
    throw refusal(`has ${bytes} bytes, expected at most ${bytesMax}`, { value: `${bytes}`, limit: `${bytesMax}` })
  }
  const escape = json.match(ESCAPE)?.find((found) => found !== '\\\\')
  if (escape) throw refusal(`contains U+${escape.slice(2).toUpperCase()}, which a transaction cannot store`)
}
