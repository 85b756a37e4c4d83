/** Waits for the result of a job or a batch, and warns a handler that does so. */

import { now, sleep } from '../base/clock.js'
import { warn } from '../base/connect-options.js'
import { hasCode, isObject, MillpondError } from '../base/errors.js'
import { throwIfEncoded } from '../codec/envelope.js'
import { countSharedPolls, sharedResult } from '../follow/results.js'
import { call } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import { isRecording } from '../http/recording.js'
import { isOutage, RETRY_MS, TRY_TIMEOUT_MS } from '../http/retry.js'
import { jobBatchPath, segment } from '../wire/paths.js'
import type { ResultOptions } from '../wire/types.js'
import { isInHandler } from '../worker/steps/handler-steps.js'
import type { JobBatchStatus } from './job-batches/types.js'
import { endOf, errorOfEnd, pollResult } from './result-polls.js'

const IN_HANDLER =
  "result() inside a handler holds its worker's slot, and deadlocks once all slots wait; " +
  'use job.call or job.callAll, which free the slot'

const warned = new WeakSet<Connection>()

export async function waitForResult<Output>(
  connection: Connection,
  queue: string,
  id: string,
  options: ResultOptions,
  startedAt = now()
): Promise<Output> {
  const end = endOf(options, startedAt)
  if (end > startedAt) warnIfInHandler(connection, queue)
  // An ID that is not text would fail the poll of other calls too.
  segment('id', id)
  const result = await sharedResult(connection, { queue, id }, end, options.signal)
  if (result?.state === 'completed' && result.outputError === undefined) {
    throwIfEncoded(result.output)
    return result.output as Output
  }
  try {
    // Only the job itself has all that an error says.
    return await pollResult(connection, queue, id, options, startedAt, countSharedPolls)
  } catch (error) {
    const isDeletedSince = result && hasCode(error, 'job_not_found') && !isDebounced(result.output)
    if (!isDeletedSince) throw error
    const outputError = result.state === 'completed' ? result.outputError : undefined
    throw errorOfEnd({
      id,
      state: result.state,
      output: result.output,
      ...(outputError !== undefined && { output_error: outputError })
    })
  }
}

/** Looks up the final job of a batch, which a redrive can replace, and waits for it. One timeout covers both. */
export async function waitForBatchResult<Output>(
  connection: Connection,
  id: string,
  options: ResultOptions
): Promise<Output> {
  const startedAt = now()
  const end = endOf(options, startedAt)
  const { timeoutMs, signal } = options
  let batch: JobBatchStatus | undefined
  while (!batch) {
    const deadline = Math.min(connection.deadline(), end + TRY_TIMEOUT_MS)
    try {
      batch = await call<JobBatchStatus>(connection, 'GET', jobBatchPath(id), { signal, deadline, retry: false })
    } catch (cause) {
      if (!isOutage(cause)) throw cause
      if (now() >= end) {
        const message = `no result of batch ${id} within ${timeoutMs} ms: ${cause.message}`
        throw new MillpondError('result_timeout', message, { value: id, retryable: true, cause })
      }
      await sleep(Math.min(Math.max(cause.retryAfterMs ?? 0, RETRY_MS), end - now()), signal)
    }
  }
  return waitForResult(connection, batch.finalJob.queue, batch.finalJob.id, options, startedAt)
}

/** The missing job can then be the one that has taken the payload. */
function isDebounced(output: unknown): boolean {
  return isObject(output) && output.reason === 'debounced'
}

function warnIfInHandler(connection: Connection, queue: string): void {
  if (warned.has(connection) || isRecording() || !isInHandler()) return
  warned.add(connection)
  // The wait itself reports a failure to connect.
  connection
    .route()
    .then((route) => warn(route, IN_HANDLER, { type: 'result_in_handler', queue }))
    .catch(() => {})
}
