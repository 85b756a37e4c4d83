/** Translation of server errors into the ones that pg-boss throws. The server's error stays as `cause`. */

import { MillpondError } from '../base/errors.js'
import { queueName } from './names.js'

export const KEY_REQUIRED = 'key_strict_fifo queues require a singletonKey'

/** Returns pg-boss's error for a failed call on the queue `name`, or the error itself if pg-boss has none. */
export function translateError(error: unknown, name?: string): unknown {
  if (!(error instanceof MillpondError)) return error
  const options = { cause: error }
  // A server before 0.6.0 gives no reason.
  const isMissing = error.reason === 'dead_letter_missing' || error.message.includes('exist')
  if (error.field?.endsWith('dead_letter') && isMissing) {
    return new Error(`Dead letter queue ${queueName(error.value ?? '')} does not exist`, options)
  }
  if (error.field?.endsWith('singleton_key') && error.value === 'missing') return new Error(KEY_REQUIRED, options)
  if (error.code !== 'queue_not_found') return error
  const message = name === undefined ? error.message.replace(/^queue/, 'Queue') : `Queue ${name} does not exist`
  return Object.assign(new Error(message, options), { code: 'PGBOSS_QUEUE_NOT_FOUND' })
}
