/** Serializes arguments, contexts and results. Errors never include the value, because they may be logged. */

import { invalidField, isObject, MillpondError } from '../base/errors.js'
import type { FunctionReference } from './functions.js'

const BYTES_MAX = 1_000_000
/** The server's 60 levels, less the object that wraps a result. */
const RESULT_DEPTH_MAX = 59
/** `JSON.stringify` escapes only lone surrogates. The server refuses them, and `jsonb` refuses U+0000. */
const UNSTORABLE = /\\\\|(\\u(?:0000|d[89a-f]))/g

/** Converts between the user's values and JSON. */
export interface Values {
  encode(value: unknown): unknown
  decode(json: unknown): unknown
  nameOf(reference: unknown): string
}

export const JSON_VALUES: Values = {
  encode: (value) => value,
  decode: (json) => json,
  nameOf: (reference) => reference as string
}

export function functionName(values: Values, field: string, reference: FunctionReference): string {
  const name = reference ? values.nameOf(reference) : reference
  if (typeof name === 'string' && /^[^\p{Cc}\p{Surrogate}]{1,1000}$/u.test(name)) return name
  throw invalidField(field, name, 'the name of a function')
}

export function serialize(values: Values, field: string, value: unknown): string {
  let text: string | undefined
  try {
    text = JSON.stringify(values.encode(value))
  } catch {
    // The encoder's own message may quote the value.
  }
  if (text !== undefined) return text
  throw invalid(field, 'cannot be serialized: it contains a cycle or a value of an unsupported type')
}

/** Serializes a value that is stored with a task. */
export function serializeLimited(values: Values, field: string, value: unknown): string {
  const text = serialize(values, field, value)
  const bytes = Buffer.byteLength(text)
  if (bytes <= BYTES_MAX) return text
  throw invalid(field, `is ${bytes} bytes as JSON, over the limit of ${BYTES_MAX} bytes (1 MB)`, BYTES_MAX)
}

export function deserialize(values: Values, text: string): unknown {
  try {
    return values.decode(JSON.parse(text))
  } catch {
    throw new Error("the arguments or the context cannot be decoded with this process's values option")
  }
}

/** Returns the output of a job whose task returned `value`. */
export function resultOutput(values: Values, value: unknown): { returnValue: unknown } | undefined {
  if (value === undefined || value === null) return undefined
  const field = 'the return value'
  const text = serializeLimited(values, field, value)
  for (const [, escape] of text.matchAll(UNSTORABLE)) {
    if (escape) throw invalid(field, 'contains U+0000 or a lone surrogate, which cannot be stored')
  }
  const returnValue: unknown = JSON.parse(text)
  if (isDeeperThan(returnValue, RESULT_DEPTH_MAX))
    throw invalid(field, `is nested deeper than ${RESULT_DEPTH_MAX} levels`, RESULT_DEPTH_MAX)
  return { returnValue }
}

export function returnValueOf(values: Values, output: unknown): unknown {
  return values.decode((output as { returnValue?: unknown } | undefined)?.returnValue ?? null)
}

function isDeeperThan(json: unknown, levels: number): boolean {
  if (!isObject(json)) return false
  return levels === 0 || Object.values(json).some((item) => isDeeperThan(item, levels - 1))
}

function invalid(field: string, problem: string, limit?: number): MillpondError {
  return new MillpondError('invalid_field', `${field} ${problem}`, { field, limit: limit?.toString() })
}
