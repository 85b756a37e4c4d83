/** What a drain reads about the named limit of its queue. A read that fails leaves the drain as it is without a limit. */

import { call } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import { jobQueuePath } from '../wire/paths.js'
import type { JobQueueInfo, LimitInfo } from '../wire/types.js'

/** The reasons for which ready jobs would not start at a free place either. */
const OTHER_OBSTACLES = new Set([
  ...['paused', 'held', 'group_held', 'limit_held', 'rate_limited', 'group_rate_limited', 'cost_too_high'],
  ...['key_blocked', 'keys_busy', 'group_saturated', 'breaker_open', 'filtered_out', 'workers_outdated'],
  'limit_reached'
])

/** @internal Returns whether a queue's limit is known to have a concurrency. */
export async function sharesConcurrency(connection: Connection, queue: string, signal: AbortSignal): Promise<boolean> {
  return (await readShared(connection, queue, signal)) !== undefined
}

/**
 * @internal Returns the queues with which a queue's ready jobs compete for a place. It does not require the reason
 * `limit_full`, because a place can have become free since the fetch.
 */
export async function competitorsOf(connection: Connection, queue: string, signal: AbortSignal): Promise<string[]> {
  const shared = await readShared(connection, queue, signal)
  if (!shared?.status.readyCount || OTHER_OBSTACLES.has(shared.status.why?.reason ?? '')) return []
  return shared.queues
}

async function readShared(connection: Connection, queue: string, signal: AbortSignal) {
  const read = <Info>(path: string) =>
    call<Info>(connection, 'GET', path, { untraced: true, signal }).catch(() => undefined)
  const info = await read<JobQueueInfo>(jobQueuePath(queue))
  if (!info?.spec?.limit) return undefined
  const limit = await read<LimitInfo>(`/limits/${info.spec.limit}`)
  return limit?.concurrency || limit?.groupConcurrency ? { status: info.status, queues: limit.queues } : undefined
}
