/** JSON that also restores dates, bigints and `undefined`. A string that starts with `$` has a tag. */

import { types } from 'node:util'

import { isObject } from '../../base/errors.js'

/** Well within the server's limits. */
const DEPTH_MAX = 48
const BYTES_MAX = 1024 * 1024
/** Stands for the value at the same place in the original. */
export const UNCHANGED = '$='

/** Does not compare with `Object.prototype`, because a test runner's sandbox has its own. */
export function isPlain(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value)
  return Array.isArray(value) || prototype === null || Object.getPrototypeOf(prototype) === null
}

export function ownField(value: unknown, key: string | number): unknown {
  return isObject(value) && Object.hasOwn(value, key) ? value[key] : undefined
}

/** Returns a copy of an array or object with other values. */
export function mapValues(value: object, map: (item: unknown, key: string | number) => unknown): object {
  if (Array.isArray(value)) return Array.from(value, map)
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, map(item, key)]))
}

/** Returns the snapshot of a value, or undefined if it could not be restored. */
export function snapshot(value: unknown): unknown {
  let isExact = true
  const copy = (item: unknown, depth: number): unknown => {
    if (typeof item === 'string') return item.startsWith('$') ? `$s${item}` : item
    if (typeof item === 'number') return Number.isFinite(item) ? item : `$f${item}`
    if (item === null || typeof item === 'boolean') return item
    if (item === undefined) return '$u'
    if (typeof item === 'bigint') return `$n${item}`
    if (isExact && isObject(item) && isPlain(item) && depth < DEPTH_MAX)
      return mapValues(item, (inner) => copy(inner, depth + 1))
    if (types.isDate(item)) return `$d${item.getTime()}`
    isExact = false
    return null
  }
  const copied = copy(value, 0)
  return isExact ? copied : undefined
}

/** Returns the path of the first part of a value that has no snapshot. */
export function unstorablePath(value: unknown, path: string, depth = 0): string {
  const entries = isObject(value) && isPlain(value) && depth < DEPTH_MAX ? Object.entries(value) : []
  const [key, part] = entries.find(([, item]) => snapshot(item) === undefined) ?? []
  if (key === undefined) return path
  return unstorablePath(part, Array.isArray(value) ? `${path}[${key}]` : `${path}.${key}`, depth + 1)
}

/** Returns a snapshot without what it shares with that of the original, or undefined if it is too large to store. */
export function changesOf(changed: unknown, original: unknown): unknown {
  const reduce = (item: unknown, before: unknown): unknown => {
    if (JSON.stringify(item) === JSON.stringify(before)) return UNCHANGED
    return isObject(item) && isObject(before)
      ? mapValues(item, (inner, key) => reduce(inner, ownField(before, key)))
      : item
  }
  if (changed === undefined) return undefined
  const changes = reduce(changed, original)
  return Buffer.byteLength(JSON.stringify(changes)) <= BYTES_MAX ? changes : undefined
}

/** Returns the value of a snapshot, or of its changes to `original`. */
export function restore(stored: unknown, original?: unknown): unknown {
  if (isObject(stored)) return mapValues(stored, (item, key) => restore(item, ownField(original, key)))
  if (typeof stored !== 'string' || !stored.startsWith('$')) return stored
  const text = stored.slice(2)
  switch (stored.slice(0, 2)) {
    case UNCHANGED:
      return original
    case '$d':
      return new Date(Number(text))
    case '$f':
      return Number(text)
    case '$n':
      return BigInt(text)
    case '$u':
      return undefined
    default:
      return text
  }
}
