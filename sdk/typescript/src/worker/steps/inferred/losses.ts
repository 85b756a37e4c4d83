/** Finds the properties that JSON silently drops from a result, such as a `Response`'s status. Reading one throws. */

import { isObject } from '../../../base/errors.js'
import { fieldOf, isError } from '../../../base/stored-error.js'
import { isPlain, ownField } from '../snapshot.js'
import type { Loss, Replay } from '../types.js'

const LOSSES_MAX = 100

/** Returns the prototype chain of an object, without `Object.prototype`. */
export function prototypesOf(value: object): object[] {
  const prototype = Object.getPrototypeOf(value) as object | null
  return prototype && Object.getPrototypeOf(prototype) ? [prototype, ...prototypesOf(prototype)] : []
}

export function className(value: object): string {
  return String(fieldOf(value.constructor, 'name'))
}

/** Returns the names of the getters of an object's classes, or with `all` those of their other members too. */
export function inheritedNames(value: object, all = false): string[] {
  const members = prototypesOf(value).flatMap((each) => Object.entries(Object.getOwnPropertyDescriptors(each)))
  return members
    .filter(([name, member]) => (all || 'get' in member) && !(name in Object.prototype))
    .map(([name]) => name)
}

/** Returns the losses of a result that JSON accepts as they are stored with its step, if it has any. */
export function describeLosses(result: unknown): Replay | undefined {
  const losses: Loss[] = []
  const path: string[] = []
  const visit = (value: unknown): void => {
    if (!isObject(value) || typeof value.toJSON === 'function' || losses.length === LOSSES_MAX) return
    if (!isPlain(value)) {
      const isBuiltIn = Object.prototype.toString.call(value) !== '[object Object]'
      const names = new Set([
        ...(isError(value) ? Object.getOwnPropertyNames(value) : []),
        ...inheritedNames(value, isBuiltIn)
      ])
      const lost = [...names].filter(
        (name) => name !== 'then' && !Object.prototype.propertyIsEnumerable.call(value, name)
      )
      if (lost.length > 0) losses.push([[...path], className(value), lost])
    }
    for (const key of Object.keys(value)) {
      path.push(key)
      visit(value[key])
      path.pop()
    }
  }
  visit(result)
  return losses.length > 0 ? { lost: losses } : undefined
}

/** Makes each lost property of a decoded result throw what `fail` returns. */
export function guardLosses(result: unknown, losses: Loss[] | undefined, fail: (problem: string) => unknown): void {
  for (const [path, type, names] of losses ?? []) {
    const holder = path.reduce(ownField, result)
    if (!isObject(holder)) continue
    for (const name of names) {
      const field = ['result', ...path, name].join('.')
      onRead(holder, name, () => {
        throw fail(`${field} was read, but the JSON of ${type} lacks it; return the values that you need from the step`)
      })
    }
  }
}

/** Gives a property a getter until it is assigned. A new property is not enumerable, so copies and logs skip it. */
export function onRead(holder: object, name: string, get: () => unknown): void {
  Object.defineProperty(holder, name, {
    configurable: true,
    get,
    set(value: unknown) {
      Object.defineProperty(holder, name, { value, enumerable: true, writable: true })
    }
  })
}
