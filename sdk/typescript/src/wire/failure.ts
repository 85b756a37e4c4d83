/** Describes a job that has ended without completing, whichever SDK or part of the server wrote its output. */

import { isObject } from '../base/errors.js'
import { fieldOf } from '../base/stored-error.js'
import type { Job, JobFailure } from './types.js'

/** What follows a job's name in a message. */
export const ENDINGS = { failed: 'failed', cancelled: 'was cancelled', expired: 'expired', deleted: 'was deleted' }

/** Returns the message of a stored error. The server nests that of a timeout in `value`, as pg-boss does. */
export function storedMessage(output: unknown): string | undefined {
  const value = fieldOf(output, 'value')
  return [output, fieldOf(output, 'message'), value, fieldOf(value, 'message')].find(
    (text): text is string => typeof text === 'string' && text !== ''
  )
}

/** Returns undefined unless the job was sent to an `onFailure` queue. */
export function failureOf({ source }: Job): JobFailure | undefined {
  if (!source?.reason) return undefined
  const { queue, id, reason, output } = source
  // The output of a job that did not fail can be the error of an earlier attempt.
  const own = reason === 'failed' ? output : undefined
  const message = storedMessage(own) ?? `the job ${ENDINGS[reason]}`
  if (isObject(own) && !Array.isArray(own)) return { queue, id, reason, error: { ...own, message } }
  return {
    queue,
    id,
    reason,
    error: output === undefined || output === null ? { message } : { message, cause: output }
  }
}
