/** Reads the classes of objects, and rebuilds errors without their constructors. */

import { MillpondError, TerminalError } from '../../base/errors.js'
import { fieldOf } from '../../base/stored-error.js'
import { RetryAfterError, SnoozeError } from '../delays.js'
import type { ErrorClass } from './types.js'

/** The error classes that need no declaration, by the key under which a workflow stores them. */
export const BUILT_IN_ERRORS: Readonly<Record<string, ErrorClass>> = {
  ...{ Error, AggregateError, DOMException, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError },
  ...{ MillpondError, TerminalError, RetryAfterError, SnoozeError }
}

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

/** Gives a property a getter until it is assigned. A new property is not enumerable, so copies and logs skip it. */
export function onRead(holder: object, name: PropertyKey, get: () => unknown): void {
  Object.defineProperty(holder, name, {
    configurable: true,
    get,
    set(value: unknown) {
      Object.defineProperty(holder, name, { value, enumerable: true, writable: true })
    }
  })
}

/** Gives an object its own property, whatever setter or getter it inherits. */
export function setField(holder: object, name: PropertyKey, value: unknown, enumerable = true): void {
  Object.defineProperty(holder, name, { value, enumerable, writable: true, configurable: true })
}

/** Creates an error without its constructor, whose parameters are unknown. */
export function blankError(prototype: object): Error {
  return Object.setPrototypeOf(new Error(), prototype) as Error
}
