/** One job's part of a request and of its response. */

import { checkBoolean, invalidField, refuseUnknown } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import { checkRequestTimeout } from '../http/options.js'
import { toWire } from '../wire/convert.js'
import type { JobInput, SendOutcome } from '../wire/parts.js'
import type { RetryOptions } from '../wire/step-types.js'
import type * as T from '../wire/types.js'

/** Returns a send's job in the names of the HTTP API, and the call's own timeout. */
export function jobInputOf(data: unknown, options: T.SendOptions & T.RequestTimeout) {
  const { request_timeout_ms: timeoutMs, ...job } = toWire<JobInput & { request_timeout_ms?: number }>(options)
  checkRequestTimeout(timeoutMs)
  if (job.data !== undefined) throw invalidField('options.data', job.data, 'data as the first argument')
  job.data = data
  return { job, timeoutMs }
}

/** Returns a copy that is safe to send twice. Beside the caller's own `id`, `send_id` tells a repeat from a duplicate. */
export function withIds(job: JobInput): JobInput & { id: string } {
  // A spread that adds a property is slower.
  return Object.assign(
    {},
    job,
    job.id === undefined || job.id === null ? { id: newJobId() } : { id: job.id, send_id: newJobId() }
  )
}

/** Corrects the outcome for a generated ID, which only an earlier try of the same request can have stored. */
export function ofGeneratedId(outcome: SendOutcome): SendOutcome {
  return outcome.reason === 'duplicate_id' ? { id: outcome.id, created: true } : outcome
}

/** Returns what a retry or a resume adds to each job of its request. */
export function requeueFields(options: RetryOptions): { discardSteps?: true; steps?: readonly string[] } | undefined {
  refuseUnknown(options, ['discardSteps', 'steps'])
  const { discardSteps = false, steps } = options
  checkBoolean('discardSteps', discardSteps)
  return discardSteps || steps !== undefined ? { discardSteps: discardSteps || undefined, steps } : undefined
}
