/** Shares long polls among the calls of one client that wait for results. A new wait is sent in the same tick. */

import { clearTimeout, endOfTick, now, setTimer } from '../base/clock.js'
import { hasCode } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import { isRecording } from '../http/recording.js'
import { LONG_POLL_MS } from '../wire/request-limits.js'
import type { JobAddress } from '../wire/types.js'
import { ownSignal } from './events.js'
import { Lane, nextNews, type Pace } from './polls.js'
import type { JobEvent } from './types.js'

/** The server reads every job of a poll, so a larger one that is repeated for each result would slow the workers. */
const UNPACED_JOBS_MAX = 100
const REST_MS_PER_JOB = 0.05

const PACE: Pace = {
  waitMs: LONG_POLL_MS,
  onlyResults: true,
  // Cancelling a poll closes its connection, so many may stay open.
  partialPollsMax: 256,
  cancelAfterMs: 0,
  // Closing takes a round trip, or seconds behind some proxies, and each new wait would open a connection meanwhile.
  awaitsCancelled: true,
  untilDispatch: endOfTick,
  restMs: (jobs) => (jobs - UNPACED_JOBS_MAX) * REST_MS_PER_JOB
}

const lanes = new WeakMap<Connection, Lane>()

export function countSharedPolls(connection: Connection): number {
  return lanes.get(connection)?.pollCount ?? 0
}

/**
 * Waits for a job's `result` event. Returns nothing if the caller must ask for the job itself: `end` has come, the job
 * is missing, or a shared poll is impossible or refused.
 */
export async function sharedResult(
  connection: Connection,
  { queue, id }: JobAddress,
  end: number,
  signal: AbortSignal | undefined
): Promise<Extract<JobEvent, { type: 'result' }> | undefined> {
  // A recording belongs to its caller's async context, which a shared poll would pass on to the others.
  if (connection.isolatesCalls || isRecording()) return undefined
  // A codec can depend on that context too, and one slow output would delay every result of its poll.
  if (connection.codec) return undefined
  if (now() >= end || !connection.server.supports('only_results')) return undefined
  const lane = lanes.get(connection) ?? new Lane(connection, PACE)
  lanes.set(connection, lane)
  const expiry = end === Infinity ? undefined : new AbortController()
  const timer = expiry && setTimer(end, () => expiry.abort())
  const ended = expiry && signal ? AbortSignal.any([signal, expiry.signal]) : (expiry?.signal ?? ownSignal(signal))
  try {
    const { events } = await nextNews((viewer) => lane.add(viewer), { queue, id, after: undefined }, ended)
    return events?.find((event) => event.type === 'result')
  } catch (error) {
    signal?.throwIfAborted()
    // An older server, a narrow key or a proxy's rule would refuse the next poll too.
    const concernsCall = ended?.aborted || hasCode(error, 'invalid_field') || hasCode(error, 'closed')
    if (!concernsCall) connection.server.noteLacking('only_results')
    return undefined
  } finally {
    clearTimeout(timer)
  }
}
