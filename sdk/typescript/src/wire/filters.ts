/**
 * Checks the filters of destructive calls. The server cannot see an `undefined` one, because JSON omits it, and an
 * older server takes a null or empty one to match every job.
 */

import { invalidField, isObject } from '../base/errors.js'
import { encode } from '../base/exact-json.js'

const ADVICE = 'omit a filter that should not apply'

/** Throws if `options` has one of the `filters`, but without a value. */
export function checkFilters(options: object, filters: readonly string[]): void {
  for (const [name, value] of Object.entries(options ?? {})) {
    if (!filters.includes(name)) continue
    if (value === undefined || value === null) throw invalidField(name, value, `a value; ${ADVICE}`)
    if (name === 'data') checkData(value)
  }
}

function checkData(data: unknown): void {
  // This comes first, because it refuses cycles.
  const sent: unknown = JSON.parse(encode('data', data))
  refuseUndefined('data', data)
  if (sent === null || !hasScalar(sent)) throw invalidField('data', data, `JSON with a value to compare; ${ADVICE}`)
}

function refuseUndefined(path: string, value: unknown): void {
  if (value === undefined) throw invalidField(path, value, `a value; ${ADVICE}`)
  if (!isObject(value) || 'toJSON' in value) return
  for (const [name, member] of Object.entries(value)) refuseUndefined(`${path}.${name}`, member)
}

function hasScalar(json: unknown): boolean {
  return !isObject(json) || Object.values(json).some(hasScalar)
}

/** Returns the warning for a purge that left jobs which it had selected. */
export function purgeSkipped(queue: string, count: number): string {
  return `the purge of ${queue} skipped ${count} of its jobs, which changed state or are being settled in a SQL transaction`
}
