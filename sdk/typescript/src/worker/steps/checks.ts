/** Checks of what a handler passes to its steps. They precede the request, which other jobs share. */

import { types } from 'node:util'

import { invalidField, messageOf, refuseUnknown, TerminalError } from '../../base/errors.js'
import { encode } from '../../base/exact-json.js'
import { wellFormedJson } from '../../base/well-formed.js'
import type { WaitOptions } from '../../wire/step-types.js'
import { checkDelay, DELAY_MAX_MS } from '../delays.js'

/** The server's limits. */
const NAME_BYTES_MAX = 255
const RESULT_BYTES_MAX = 1024 * 1024

/** Returns the error with which a step fails its job for good. */
export function refusal(name: unknown, cause: unknown): TerminalError {
  const step = typeof name === 'string' ? `step ${JSON.stringify(name.slice(0, NAME_BYTES_MAX))}` : 'a step'
  // The step's position in a shared request means nothing to a reader.
  return new TerminalError(`${step}: ${messageOf(cause).replace(/^steps\[\d+\]\./, '')}`)
}

export function checkName(name: unknown): void {
  if (typeof name === 'string' && /^[^\p{Cc}\p{Surrogate}]+$/u.test(name) && Buffer.byteLength(name) <= NAME_BYTES_MAX)
    return
  throw invalidField('name', name, `1 to ${NAME_BYTES_MAX} bytes without control characters`, NAME_BYTES_MAX)
}

/** Returns the JSON text of a result, if there is one. */
export function resultJson(result: unknown): string | undefined {
  if (result === undefined) return undefined
  const json = wellFormedJson(encode('the result', result))
  const bytes = Buffer.byteLength(json)
  if (bytes > RESULT_BYTES_MAX)
    throw new RangeError(`the result has ${bytes} bytes, and the limit is ${RESULT_BYTES_MAX}`)
  return json
}

export function sleepMs(until: number | Date): number {
  return checkDelay(types.isDate(until) ? until.getTime() - Date.now() : until, DELAY_MAX_MS, 'the duration')
}

/** Checks the options of a wait, and returns its timeout. */
export function waitMs(options: WaitOptions): number | undefined {
  refuseUnknown(options, ['timeoutMs', 'schema'])
  const { timeoutMs, schema } = options
  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function') {
    throw invalidField('schema', schema, 'a Standard Schema')
  }
  return timeoutMs === undefined ? undefined : checkDelay(timeoutMs, DELAY_MAX_MS, 'timeoutMs')
}
