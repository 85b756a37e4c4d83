/** JSON for the inputs and results of tasks, which must not lose a value silently. */

import { isObject, messageOf, MillpondError } from './errors.js'

/** Like `JSON.stringify`, but throws for a value that it would drop, empty or turn into null. */
export function exactJson(value: unknown): string | undefined {
  return JSON.stringify(value, refuseLossy)
}

/** Returns the JSON text of a call's argument, which is `null` if it is left out. */
export function encode(field: string, value: unknown): string {
  try {
    return exactJson(value) ?? 'null'
  } catch (cause) {
    throw new MillpondError('invalid_field', `${field} cannot be stored: ${messageOf(cause)}`, { field, cause })
  }
}

function refuseLossy(key: string, value: unknown): unknown {
  const kind = lossyKind(value)
  if (kind) throw new TypeError(`${key ? `the field ${JSON.stringify(key)}` : 'it'} is ${kind}, which is not JSON`)
  return value
}

function lossyKind(value: unknown): string | undefined {
  if (typeof value === 'number') return Number.isFinite(value) ? undefined : String(value)
  if (typeof value === 'function' || typeof value === 'symbol') return `a ${typeof value}`
  if (!isObject(value)) return undefined
  if (Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype) return undefined
  // The tag identifies the values of another realm, such as a test runner's sandbox.
  const tag: unknown = Reflect.get(value, Symbol.toStringTag)
  const type = [Promise, Map, Set].find((each) => value instanceof each || tag === each.name)
  return type && `a ${type.name}`
}
