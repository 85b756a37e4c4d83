/** Converts Convex values and function references. Convex's own errors quote the value, so they are replaced. */

import { messageOf } from '../base/errors.js'
import { fieldPath, typeOf } from './validate.js'

/** The functions of the project's `convex` package. */
export interface Convex {
  convexToJson(value: unknown): unknown
  jsonToConvex(json: unknown): unknown
  getFunctionName(reference: unknown): string
}

export function convexValues(convex: Convex) {
  return {
    encode: (value: unknown) => convert(value ?? null, (part) => convex.convexToJson(part)),
    decode: (json: unknown) => convert(json ?? null, (part) => convex.jsonToConvex(part)),
    nameOf: (reference: unknown) => fullName(convex.getFunctionName(reference))
  }
}

/** Returns why `value` is not a Convex value, if it is not. */
export function unsupported(convex: Convex, value: unknown, path: string): string | undefined {
  try {
    convert(value, (part) => convex.convexToJson(part), path)
    return undefined
  } catch (error) {
    return messageOf(error)
  }
}

/** Convex names a default export by its path alone. */
export function fullName(name: string): string {
  return name.includes(':') ? name : `${name}:default`
}

function convert(value: unknown, conversion: (value: unknown) => unknown, path = 'value'): unknown {
  try {
    return conversion(value)
  } catch (error) {
    if (error instanceof RangeError) throw new TypeError(`${path} is circular or too deep`, { cause: error })
  }
  throw new TypeError(explain(value, path, conversion))
}

/** Describes the innermost part of `value` that cannot be converted. */
function explain(value: unknown, path: string, conversion: (value: unknown) => unknown): string {
  const type = typeOf(value)
  if (type !== 'an array' && type !== 'an object') {
    const what = type === 'a bigint' ? 'a bigint of more than 64 bits' : value === undefined ? 'undefined' : type
    return `${path} is ${what}, which is not a Convex value`
  }
  for (const [key, part] of Object.entries(value as object)) {
    try {
      if (part !== undefined || type === 'an array') conversion(part)
    } catch {
      return explain(part, type === 'an array' ? `${path}[${key}]` : fieldPath(path, key), conversion)
    }
  }
  return `${path} is not a Convex value: field names must be printable ASCII and cannot start with $`
}
