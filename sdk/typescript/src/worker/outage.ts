/** The field `outage` of a failure, on a server that lacks it. */

import { MillpondError, unsupported } from '../base/errors.js'
import type { Owner } from './owner.js'

/** Returns whether the server has refused the field. The worker then warns, and leaves it out for a while. */
export function noteOutageRefusal({ session, report }: Owner, error: unknown): boolean {
  const { server } = session.connection
  const isNews = server.supports('outage')
  if (!server.noteRefusal('outage', error)) return false
  const message = unsupported("outageOn or a step's circuitBreaker, so every failure counts for the breaker")
  if (isNews) report(new MillpondError('unknown_field', message, { field: 'outageOn', cause: error }))
  return true
}
