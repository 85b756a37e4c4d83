/** Checks of the `limit` and `after` options of list calls. */

import assert from 'node:assert'
import { integer, isObject, isText } from './rules.js'

export function checkLimit(method: string, limit = 1000): number {
  assert(integer(1, 100_000)(limit), `${method}: limit must be an integer between 1 and 100000`)
  return limit
}

export function checkAfter(method: string, after: unknown): void {
  assert(after === undefined || isText(after), `${method}: after must be a non-empty string`)
}

/** Checks a cursor that is a row of the previous page, identified by two fields. */
export function checkAfterRow(method: string, after: unknown, fields: [string, string]): void {
  assert(
    after === undefined || (isObject(after) && fields.every((field) => typeof after[field] === 'string')),
    `${method}: after must be an object with string ${fields.join(' and ')}`
  )
}
