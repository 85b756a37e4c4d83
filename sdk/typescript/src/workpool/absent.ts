/** The parts of Convex's `ctx` that do not exist here. Using one fails a task at once, since no retry can succeed. */

import { NonRetryableError } from './queue.js'

/** The alternative to each member. */
export const ABSENT_MEMBERS = {
  db: 'there is no document database; on PostgreSQL, use ctx.sql',
  auth: "pass the user's identity as an argument",
  storage: 'keep files in your own store and pass their keys'
}

/** The prototype of every `ctx`. */
const ABSENT = {}
for (const [name, remedy] of Object.entries(ABSENT_MEMBERS)) {
  Object.defineProperty(ABSENT, name, {
    get() {
      throw new NonRetryableError(`ctx.${name} is not available in Millpond: ${remedy}`)
    }
  })
}

export function withAbsent<Ctx extends object>(members: Ctx): Ctx {
  return Object.assign(Object.create(ABSENT) as object, members)
}
