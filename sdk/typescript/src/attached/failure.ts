/** Errors of an attached server. Each names the alternative that always works. */

import { MillpondError } from '../errors.js'

export function attachFailed(reason: string, cause?: unknown): MillpondError {
  const remedy = 'To use a separate server instead, run `millpond serve` once and set `url` or MILLPOND_URL.'
  const message = `cannot start an attached Millpond server: ${reason.replace(/\.$/, '')}. ${remedy}`
  return new MillpondError('attach_failed', message, cause === undefined ? {} : { cause })
}
