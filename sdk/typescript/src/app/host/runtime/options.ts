/** Checks the arguments that an app passes. As in Workers, an invalid one is a `TypeError`. */

import { invalidField, isObject } from '../../../base/errors.js'

const DELAY_SECONDS_MAX = 86_400

export function invalid(field: string, value: unknown, expected: string): TypeError {
  return new TypeError(invalidField(field, value, expected).message)
}

/** Returns the fields of an optional object, which must all be `known`. */
export function fieldsOf(field: string, value: unknown, known: readonly string[]): Record<string, unknown> {
  if (value === undefined) return {}
  if (!isObject(value)) throw invalid(field, value, 'an object')
  const unknown = Object.keys(value).find((name) => !known.includes(name))
  if (unknown === undefined) return value
  throw new TypeError(`${field}.${unknown} is not an option; known options: ${known.join(', ')}`)
}

/** Checks the `delaySeconds` of the object `field`. */
export function checkDelay(field: string, value: unknown): number | undefined {
  if (value === undefined) return undefined
  if (typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= DELAY_SECONDS_MAX) return value
  throw invalid(`${field}.delaySeconds`, value, `an integer from 0 to ${DELAY_SECONDS_MAX}`)
}

/** Returns the delay in the options of a retry. A backoff with jitter is rounded down, as workerd does. */
export function retryDelay(options: unknown): number | undefined {
  const { delaySeconds } = fieldsOf('options', options, ['delaySeconds'])
  return checkDelay('options', typeof delaySeconds === 'number' ? Math.floor(delaySeconds) : delaySeconds)
}
