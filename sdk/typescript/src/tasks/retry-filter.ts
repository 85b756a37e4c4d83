/** The task options `retryOn` and `noRetryOn`. */

import { invalidField } from '../base/errors.js'
import { RetryAfterError } from '../worker/delays.js'
import type { ErrorClass } from '../worker/steps/types.js'

/** Returns whether an attempt that failed with `error` may be retried. It never throws. */
export type RetryFilter = (error: unknown) => boolean

/** Checks the options, and returns undefined if neither is set. */
export function retryFilterOf(retryOn: unknown, noRetryOn: unknown): RetryFilter | undefined {
  const [allowed, denied] = [classesOf('retryOn', retryOn), classesOf('noRetryOn', noRetryOn)]
  if (!allowed && !denied) return undefined
  return (error) => {
    try {
      if (error instanceof RetryAfterError) return true
      return !(denied && matches(error, denied)) && (!allowed || matches(error, allowed))
    } catch {
      // A getter or a class's own `instanceof` threw, so nothing matched.
      return !allowed
    }
  }
}

function matches(error: unknown, classes: ErrorClass[]): boolean {
  // A set visits what is added during the loop, and ends a cycle.
  const errors = new Set([error])
  for (const each of errors) {
    if (classes.some((type) => each instanceof type)) return true
    if (each instanceof AggregateError) for (const member of each.errors) errors.add(member)
  }
  return false
}

export function classesOf(field: string, given: unknown): ErrorClass[] | undefined {
  if (given === undefined) return undefined
  if (isErrorClass(given)) return [given]
  if (!Array.isArray(given)) throw invalidField(field, given, 'an error class or an array of them')
  return Array.from(given, (each: unknown, index) => {
    if (isErrorClass(each)) return each
    throw invalidField(`${field}[${index}]`, each, 'an error class')
  })
}

/** A test runner's sandbox has its own `Error`, and `ZodError` defines `instanceof` without extending it. */
function isErrorClass(value: unknown): value is ErrorClass {
  if (typeof value !== 'function') return false
  return 'message' in Object(value.prototype) || Object.hasOwn(value, Symbol.hasInstance)
}
