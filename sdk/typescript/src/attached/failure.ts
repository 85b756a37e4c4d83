/** Errors of an attached server. Each names a remedy, which is a separate server only where that would work. */

import { MillpondError } from '../base/errors.js'
import type { Cause } from './cause.js'

/** Returns the error for a limit that only an attached server has. */
export function attachFailed(reason: string, cause?: unknown): MillpondError {
  const remedy = 'To use a separate server instead, run `millpond serve` once and set `url` or MILLPOND_URL'
  return failure([reason, remedy], cause)
}

/** Returns the error for a problem that would stop a separate server too. `reason` names its remedy. */
export function storeRefused(reason: string, cause?: Cause): MillpondError {
  const direct =
    'Set `directDatabaseUrl` or MILLPOND_DIRECT_DATABASE_URL to the direct address of the database; ' +
    'your own queries and transactions keep using the pooler'
  return failure(cause === 'pool_exhausted' || cause === 'transaction_pooler' ? [reason, direct] : [reason])
}

function failure(sentences: string[], cause?: unknown): MillpondError {
  const text = sentences.map((sentence) => sentence.replace(/\.?$/, '.')).join(' ')
  const message = `cannot start an attached Millpond server: ${text}`
  return new MillpondError('attach_failed', message, cause === undefined ? {} : { cause })
}
