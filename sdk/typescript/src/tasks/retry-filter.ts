/** The task options `retryOn`, `noRetryOn` and `outageOn`. */

import { CodecError } from '../codec/envelope.js'
import { RetryAfterError } from '../worker/delays.js'
import { classesOf } from '../worker/steps/checks.js'
import type { ErrorClass } from '../worker/steps/types.js'

/** Returns whether an attempt that failed with `error` may be retried. It never throws. */
export type RetryFilter = (error: unknown) => boolean

/** Checks the options, and returns undefined if neither is set. */
export function retryFilterOf(retryOn: unknown, noRetryOn: unknown): RetryFilter | undefined {
  const [allowed, denied] = [classesOf('retryOn', retryOn), classesOf('noRetryOn', noRetryOn)]
  if (!allowed && !denied) return undefined
  return (error) => {
    try {
      if (error instanceof RetryAfterError || error instanceof CodecError) return true
      return !(denied && matches(error, denied)) && (!allowed || matches(error, allowed))
    } catch {
      // A getter or a class's own `instanceof` threw, so nothing matched.
      return !allowed
    }
  }
}

/** Checks the option, and returns a test for the errors that mean an outage, which never throws. */
export function outageFilterOf(outageOn: unknown): ((error: unknown) => boolean) | undefined {
  const classes = classesOf('outageOn', outageOn)
  if (!classes) return undefined
  return (error) => {
    try {
      return matches(error, classes)
    } catch {
      return false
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
