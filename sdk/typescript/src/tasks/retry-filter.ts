/** The task options `retryOn` and `noRetryOn`. */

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

function matches(error: unknown, classes: ErrorClass[]): boolean {
  // A set visits what is added during the loop, and ends a cycle.
  const errors = new Set([error])
  for (const each of errors) {
    if (classes.some((type) => each instanceof type)) return true
    if (each instanceof AggregateError) for (const member of each.errors) errors.add(member)
  }
  return false
}
