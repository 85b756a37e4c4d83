/** Waits for a job to finish, with long polls that are repeated through an outage of any length. */

import { now, sleep, TIMER_MAX_MS } from './clock.js'
import type { Connection } from './connection.js'
import { duration } from './convert.js'
import { checkInteger, MillpondError, refuseUnknown } from './errors.js'
import { jobQueuePath, segment } from './paths.js'
import { isOutage, RETRY_MS, TRY_TIMEOUT_MS } from './retry.js'
import type { ResultOptions, StoredError } from './types.js'
import { LONG_POLL_MS, type Job } from './wire.js'

export async function waitForResult<Output>(
  connection: Connection,
  queue: string,
  id: string,
  options: ResultOptions
): Promise<Output> {
  refuseUnknown(options, ['timeoutMs', 'signal'])
  // A signal gives a long poll its own connection, so that it does not delay other calls.
  const { timeoutMs, signal = new AbortController().signal } = options
  const end = timeoutMs === undefined ? Infinity : now() + checkInteger('timeoutMs', timeoutMs, 0, TIMER_MAX_MS)
  const path = `${jobQueuePath(queue)}/jobs/${segment('id', id)}`
  for (;;) {
    const sentAt = now()
    const waitMs = Math.min(Math.max(end - sentAt, 0), LONG_POLL_MS)
    const query = { wait: duration('waitMs', waitMs) }
    const deadline = Math.min(connection.deadline() + waitMs, end + TRY_TIMEOUT_MS)
    let job: Job | undefined
    let cause: MillpondError | undefined
    try {
      job = await connection.request<Job>('GET', path, { query, deadline, signal, retry: false })
    } catch (error) {
      if (!isOutage(error)) throw error
      cause = error
    }
    signal.throwIfAborted()
    if (job?.state === 'completed') return job.output as Output
    if (job?.state === 'failed') throw jobFailed(job)
    if (job?.state === 'cancelled')
      throw new MillpondError('job_cancelled', `job ${id} was cancelled`, { value: id })
    if (now() >= end) {
      const message = `no result of job ${id} within ${timeoutMs} ms: ${cause?.message ?? `its state is ${job?.state}`}`
      throw new MillpondError('result_timeout', message, { value: id, retryable: true, ...(cause && { cause }) })
    }
    // A server that is shutting down returns at once.
    await sleep(Math.min(sentAt + Math.max(cause?.retryAfterMs ?? 0, RETRY_MS), end) - now(), signal)
  }
}

function jobFailed({ id, output }: Job): MillpondError {
  const reason = (output as StoredError | null | undefined)?.message ?? output
  const message = `job ${id} failed${typeof reason === 'string' ? `: ${reason}` : ''}`
  return new MillpondError('job_failed', message, { value: id, cause: output })
}
