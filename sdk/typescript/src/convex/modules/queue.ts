/** `millpond/notusbase`, which stands in for `notusbase-modules/queue`. */

import { v, type GenericValidator, type VAny } from 'convex/values'

export { NonRetryableError, Queue } from '../../workpool/queue.js'

/** Returns the `args` validator of an `onComplete` function. By default, any context is valid, and so is none. */
export function vOnCompleteArgs<Context extends GenericValidator = VAny<unknown, 'optional'>>(context?: Context) {
  return v.object({
    workId: v.string(),
    context: context ?? (v.optional(v.any()) as GenericValidator as Context),
    result: v.union(
      v.object({ kind: v.literal('success'), returnValue: v.any() }),
      v.object({ kind: v.literal('failed'), error: v.string() }),
      v.object({ kind: v.literal('canceled') })
    )
  })
}
