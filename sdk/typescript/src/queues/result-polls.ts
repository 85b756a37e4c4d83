/** Waits for one job with long polls of its own, which are repeated through an outage of any length. */

import { checkInteger, isObject, MillpondError, refuseUnknown } from '../base/errors.js'
import { now, sleep, TIMER_MAX_MS } from '../base/timers.js'
import { throwIfEncoded } from '../codec/envelope.js'
import type { Connection } from '../http/connection.js'
import { isOutage, RETRY_MS, TRY_TIMEOUT_MS } from '../http/retry.js'
import { duration } from '../wire/convert.js'
import type { Job } from '../wire/generated.js'
import { jobPath } from '../wire/paths.js'
import { LONG_POLL_MS } from '../wire/request-limits.js'
import type { ResultOptions, StoredError } from '../wire/types.js'

/** The most long polls of one client. Each holds a socket, so further callers poll over the shared connections. */
const LONG_POLLS_MAX = 256
const POLL_INTERVAL_MS = 1000
/** The time between two of those polls, so that they cannot crowd out the client's sends and heartbeats. */
const POLL_SPACING_MS = 1
/** The time of this line in a job's log starts the wait, for the workers of every SDK and across their restarts. */
export const REFUSED_INPUT_LINE =
  'a worker refused this input, so the job waits up to 10 minutes for one that accepts it'

type End = Pick<Job, 'id' | 'state' | 'output' | 'output_error' | 'batch_id'>

const pollers = new WeakMap<Connection, { longPolls: number; nextPollAt: number }>()

/** `countShared` returns the client's shared polls, which count towards the limit of long polls. */
export async function pollResult<Output>(
  connection: Connection,
  queue: string,
  id: string,
  options: ResultOptions,
  startedAt = now(),
  countShared: (connection: Connection) => number = () => 0
): Promise<Output> {
  const end = endOf(options, startedAt)
  // A signal gives a long poll its own connection, so that it does not delay other calls.
  const { timeoutMs, signal = new AbortController().signal } = options
  const path = jobPath(queue, id)
  const poller = pollers.get(connection) ?? { longPolls: 0, nextPollAt: 0 }
  // An isolated call can end without running `finally`, and would stay counted.
  if (!connection.isolatesCalls) pollers.set(connection, poller)
  const hasRoom = () => poller.longPolls + countShared(connection) < LONG_POLLS_MAX
  for (;;) {
    if (!hasRoom()) {
      poller.nextPollAt = Math.max(poller.nextPollAt, now()) + POLL_SPACING_MS
      await sleep(Math.min(poller.nextPollAt, end) - now(), signal)
      signal.throwIfAborted()
    }
    const sentAt = now()
    const isLong = hasRoom()
    const waitMs = isLong ? Math.min(Math.max(end - sentAt, 0), LONG_POLL_MS) : 0
    // Even a wait of 0 makes the server keep the job for the next poll, whatever its `delete_after`.
    const poll = { query: { wait: duration('waitMs', waitMs) }, signal: isLong ? signal : undefined }
    const deadline = Math.min(connection.deadline() + waitMs, end + TRY_TIMEOUT_MS)
    let job: Job | undefined
    let cause: MillpondError | undefined
    if (isLong) poller.longPolls += 1
    try {
      job = await connection.request<Job>('GET', path, { ...poll, deadline, retry: false })
    } catch (error) {
      if (!isOutage(error)) throw error
      cause = error
    } finally {
      if (isLong) poller.longPolls -= 1
    }
    signal.throwIfAborted()
    if (job?.state === 'completed') return outputOf(job) as Output
    if (job?.state === 'failed') throw jobFailed(job)
    if (job?.state === 'cancelled') {
      // A send from a transaction learns only now which job has its payload.
      const { reason, existing_id: existingId } = (job.output ?? {}) as { reason?: unknown; existing_id?: string }
      if (reason !== 'debounced' || !existingId) throw jobCancelled(job)
      return pollResult(connection, queue, existingId, options, startedAt, countShared)
    }
    if (now() >= end) {
      const message = `no result of job ${id} within ${timeoutMs} ms: ${cause?.message ?? stateOf(job)}`
      throw new MillpondError('result_timeout', message, { value: id, retryable: true, ...(cause && { cause }) })
    }
    // A server that is shutting down or short of connections returns at once.
    const intervalMs = Math.max(cause?.retryAfterMs ?? 0, job ? POLL_INTERVAL_MS : RETRY_MS)
    await sleep(Math.min(sentAt + intervalMs, end) - now(), signal)
  }
}

/** Checks the options, and returns when the wait times out. */
export function endOf(options: ResultOptions, startedAt: number): number {
  refuseUnknown(options, ['timeoutMs', 'signal'])
  const { timeoutMs } = options
  return timeoutMs === undefined ? Infinity : startedAt + checkInteger('timeoutMs', timeoutMs, 0, TIMER_MAX_MS)
}

/** Returns the error for a job that has finished without an output to return. */
export function errorOfEnd(end: End): MillpondError {
  if (end.output_error !== undefined && end.state === 'completed')
    return outputNotStored(end.id, end.output, end.output_error)
  return end.state === 'failed' ? jobFailed(end) : jobCancelled(end)
}

function outputOf({ id, output, output_error: outputError, null_output: isNull }: Job): unknown {
  if (outputError !== undefined) throw outputNotStored(id, output, outputError)
  throwIfEncoded(output)
  return isNull ? null : output
}

/** Returns the error for a completed job that has an `output_error`. `subject` names the job in the message. */
export function outputNotStored(
  id: string,
  output: unknown,
  outputError: string,
  subject = `job ${id}`
): MillpondError {
  // A key without payloads gets a placeholder for the output.
  const message =
    isObject(output) && output.$hidden === true
      ? `${subject} completed with an output, but ${outputError}`
      : `${subject} completed without its output: ${outputError}`
  return new MillpondError('output_unavailable', message, { value: id })
}

function jobFailed({ id, output }: End): MillpondError {
  const reason = (output as StoredError | null | undefined)?.message ?? output
  const message = `job ${id} failed${typeof reason === 'string' ? `: ${reason}` : ''}`
  return new MillpondError('job_failed', message, { value: id, cause: output })
}

function jobCancelled({ id, output, batch_id: batchId }: End): MillpondError {
  const { reason, existing_id: existingId } = (output ?? {}) as { reason?: unknown; existing_id?: string }
  const because = (cause: string) =>
    new MillpondError('job_cancelled', `job ${id} was cancelled because ${cause}`, { value: id, cause: output })
  if (reason === 'parent_failed') return because(`${batchId ? 'a member of its batch' : 'a parent'} did not complete`)
  if (reason === 'superseded' && existingId) return because(`it was superseded by job ${existingId}`)
  // Any other output is the error of an earlier attempt.
  return new MillpondError('job_cancelled', `job ${id} was cancelled`, { value: id })
}

function stateOf(job: Job | undefined): string {
  const line = job?.logs?.at(-1)?.text
  if (line?.startsWith(REFUSED_INPUT_LINE)) return `its state is ${job?.state}, and its log says: ${line}`
  if (!job?.blocked) return `its state is ${job?.state}`
  return job.batch_id ? 'it waits for its batch' : 'it waits for a parent in its flow'
}
