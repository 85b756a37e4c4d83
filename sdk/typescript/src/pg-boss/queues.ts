/** Queue management. */

import assert from 'node:assert'
import { hasCode, unless, unlessMissing } from '../base/errors.js'
import { purgeSkipped } from '../wire/filters.js'
import type * as wire from '../wire/generated.js'
import { anyQueuePath } from '../wire/paths.js'
import { policies } from './constants.js'
import { translateError } from './errors.js'
import { fromSettings, toChangedSettings, toSettings } from './job-mapping.js'
import { INTERNAL_PREFIX, queueId, queueName, queuePath } from './names.js'
import { collect } from './paging.js'
import type { Session } from './session.js'
import { fromCounts, fromInterval, NO_INTERVAL } from './statistics.js'
import type { JobState, ListOptions, Queue, QueueResult, UpdateQueueOptions } from './types/index.js'
import { checkQueueOptions } from './validation/jobs.js'
import { checkAfter, checkLimit } from './validation/lists.js'

// The server has no use for these two flags, so they are stored as annotations.
const PARTITION = 'pg-boss-partition'
const NOTIFY = 'pg-boss-notify'

export function notifies(queue: wire.JobQueue): boolean {
  return queue.spec.annotations[NOTIFY] === 'true'
}

export function toQueueInput(options: Omit<Queue, 'name'>): wire.JobQueueInput {
  return {
    // Without a delay, the server would turn backoff's minimum of 1 s into the setting.
    ...toSettings({ ...options, retryDelay: options.retryDelay ?? 0 }),
    policy: (options.policy || 'standard') as wire.Policy,
    warning_size: Number(options.warningQueueSize ?? 0),
    annotations: { [PARTITION]: String(Boolean(options.partition)), [NOTIFY]: String(Boolean(options.notify)) }
  }
}

export async function createQueue(session: Session, name: string, options: Omit<Queue, 'name'>): Promise<void> {
  const query = { queue_id: queueId(name) }
  assert(Object.hasOwn(policies, options.policy || 'standard'), `${options.policy} is not a valid queue policy`)
  checkQueueOptions(name, options)
  const { deadLetter } = options
  if (deadLetter) {
    await session.readQueue(deadLetter).catch((error) => {
      throw translateError(error, deadLetter)
    })
  }
  const request = { query, body: toQueueInput(options), idempotent: true }
  await unless(['queue_already_exists'], session.connection.request('POST', '/jobQueues', request))
  session.forget(name)
}

export async function updateQueue(session: Session, name: string, options: UpdateQueueOptions): Promise<void> {
  const path = queuePath(name)
  assert(Object.keys(options).length > 0, 'no properties found to update')
  if ('policy' in options) throw new Error('queue policy cannot be changed after creation')
  if ('partition' in options) throw new Error('queue partitioning cannot be changed after creation')
  checkQueueOptions(name, options)
  const queue = await unlessMissing(session.readQueue(name))
  if (queue === undefined) return
  const { notify, warningQueueSize, retryBackoff } = options
  const retryDelay = options.retryDelay ?? (retryBackoff ? parseFloat(queue.spec.retry_delay) : undefined)
  const body: wire.JobQueueUpdateInput = {
    ...toChangedSettings({ ...options, retryDelay }),
    warning_size: warningQueueSize === undefined ? undefined : Number(warningQueueSize),
    annotations: notify === undefined ? undefined : { ...queue.spec.annotations, [NOTIFY]: String(notify) }
  }
  session.remember(name, await session.connection.request('PATCH', path, { body, idempotent: true }))
}

export async function deleteQueue(session: Session, name: string): Promise<void> {
  try {
    await session.connection.request('DELETE', queuePath(name), { query: { allow_missing: true }, idempotent: true })
  } catch (cause) {
    throw hasCode(cause, 'invalid_state')
      ? new Error(`Queue ${name} was not deleted: ${cause.message}`, { cause })
      : cause
  }
  session.forget(name)
}

export async function setPaused(session: Session, name: string, paused: boolean): Promise<void> {
  const path = `${anyQueuePath(queueId(name))}:${paused ? 'pause' : 'resume'}`
  await session.connection.request('POST', path, { body: {}, idempotent: true })
}

export async function getQueue(session: Session, name: string): Promise<QueueResult | null> {
  const queue = await unlessMissing(session.readQueue(name))
  return queue ? fromQueue(queue) : null
}

export async function getQueues(
  session: Session,
  names?: string[] | string,
  options?: ListOptions
): Promise<QueueResult[]> {
  const limit = checkLimit('getQueues', options?.limit)
  checkAfter('getQueues', options?.after)
  const after = options?.after === undefined ? undefined : queueId(options.after)
  const wanted = [...new Set([names ?? []].flat().map(queueId))].sort()
  if (wanted.length === 0) return (await listQueues(session, limit, after)).map(fromQueue)
  const found = await Promise.all(
    wanted.filter((id) => id > (after ?? '')).map((id) => getQueue(session, queueName(id)))
  )
  return found.filter((queue) => queue !== null).slice(0, limit)
}

export function listQueues(session: Session, limit?: number, after?: string): Promise<wire.JobQueue[]> {
  return collect<'job_queues', wire.JobQueue>(
    'job_queues',
    (query) => session.connection.request('GET', '/jobQueues', { query }),
    { limit, token: after, keep: (queue) => !queue.id.startsWith(INTERNAL_PREFIX) }
  )
}

export async function getBlockedKeys(session: Session, name: string, options: ListOptions): Promise<string[]> {
  const limit = checkLimit('getBlockedKeys', options.limit)
  checkAfter('getBlockedKeys', options.after)
  if ((await session.readQueue(name)).spec.policy !== policies.key_strict_fifo) {
    throw new Error('getBlockedKeys is only available for key_strict_fifo queues')
  }
  return collect<'keys', string>(
    'keys',
    (query) => session.connection.request('GET', `${queuePath(name)}/blockedKeys`, { query }),
    { limit, token: options.after }
  )
}

export async function purge(session: Session, name: string, states: JobState[]): Promise<number> {
  const result = await session.post<wire.JobsPurged>(name, 'purge', { states })
  const { skipped_count: skippedCount } = result
  if (skippedCount) session.alert('purge_skipped', purgeSkipped(name, skippedCount), { queue: name, skippedCount })
  return result.deleted_count
}

function fromQueue(queue: wire.JobQueue): QueueResult {
  const { spec, status } = queue
  const noSample = { ...NO_INTERVAL, createdDelta: 0, completedDelta: 0, failedDelta: 0 }
  return {
    name: queueName(queue.id),
    policy: spec.policy,
    ...fromSettings(spec),
    retentionSeconds: parseFloat(spec.retention),
    warningQueueSize: spec.warning_size,
    partition: spec.annotations[PARTITION] === 'true',
    notify: notifies(queue),
    ...fromCounts(status),
    blockedCount: status.blocked_count,
    ...(status.last_sample ? fromInterval(status.last_sample) : noSample),
    // An older server omits the keys.
    singletonsActive: status.active_keys?.length ? status.active_keys : null,
    table: 'job',
    paused: status.paused,
    // An older server does not report the time, but a pause counts as an update.
    pausedOn: status.paused ? new Date(status.pause_time ?? queue.update_time) : null,
    createdOn: new Date(queue.create_time),
    updatedOn: new Date(queue.update_time)
  } as QueueResult
}
