/**
 * Converts a fetched job, with the same result as `fromWire`. That adds one field at a time, which for this many
 * fields gives a dictionary in V8 and takes several times as long as a literal.
 */

import { convertField, fromWire, milliseconds, type Field } from './convert.js'
import type { FetchedJob, Job } from './generated.js'
import type { ActiveJob } from './types.js'

/** The fields of the literal. A job that lacks one is converted in the general way. */
const COMMON = new Set([
  ...['id', 'queue', 'state', 'data', 'priority', 'retry_count', 'lease_generation', 'retry_limit', 'retry_delay'],
  ...['retry_backoff', 'expire_in', 'retention', 'delete_after', 'message_id', 'policy', 'create_time', 'start_at'],
  ...['keep_until', 'start_time', 'heartbeat_time', 'blocked', 'blocking', 'pending_dependencies']
])

const retryDelay = parser('duration')
const expireIn = parser('duration')
const retention = parser('duration')
const deleteAfter = parser('duration')
const created = parser('time')
const kept = parser('time')
const started = parser('time')

/** Returns a parser that remembers its last value, which the next job often shares. */
function parser(kind: Field['kind']): (text: string) => number {
  const field = { name: kind, kind }
  return (text) => milliseconds(field, text)
}

export function activeJobOf(fetched: FetchedJob): ActiveJob {
  const given = fetched as Required<Job>
  const job = {
    id: given.id,
    queue: given.queue,
    state: given.state,
    data: given.data,
    priority: given.priority,
    retryCount: given.retry_count,
    leaseGeneration: given.lease_generation,
    retryLimit: given.retry_limit,
    retryDelayMs: retryDelay(given.retry_delay),
    retryBackoff: given.retry_backoff,
    expireInMs: expireIn(given.expire_in),
    retentionMs: retention(given.retention),
    deleteAfterMs: deleteAfter(given.delete_after),
    messageId: given.message_id,
    policy: given.policy,
    createTime: new Date(created(given.create_time)),
    startAt: new Date(created(given.start_at)),
    keepUntil: new Date(kept(given.keep_until)),
    startTime: new Date(started(given.start_time)),
    heartbeatTime: new Date(started(given.heartbeat_time)),
    blocked: given.blocked,
    blocking: given.blocking,
    pendingDependencies: given.pending_dependencies
  }
  let missing = COMMON.size
  for (const key of Object.keys(given)) {
    if (COMMON.has(key)) missing -= 1
    else convertField(job, key, given[key as keyof Job])
  }
  return missing === 0 ? job : fromWire(given)
}
