/** The fields of the job that `Task.run` passes to a handler, as a worker would have fetched them. */

import { newJobId } from '../base/ids.js'
import type { ActiveJob, SendOptions } from '../wire/types.js'
import { JOB_DEFAULTS, pick, type SendSettings } from './sending.js'

/** The options that a job has under the same name. */
const STORED = [
  ...Object.keys(JOB_DEFAULTS),
  ...['onFailure', 'onFailureTask', 'deleteFailedAfterMs', 'priority', 'cost', 'group', 'singletonKey', 'dedupKey']
]

/** @internal Returns the fields that a job gets from its options. A job lacks those that are turned off. */
export function storedOptions(options: SendOptions): Partial<ActiveJob> {
  const entries = Object.entries(pick(options, STORED))
  return Object.fromEntries(entries.map(([name, value]) => [name, value ?? undefined]))
}

/** @internal Returns a job in its first attempt. */
export function localJob(queue: string, settings: SendSettings, data: unknown): ActiveJob {
  const options = storedOptions({
    ...JOB_DEFAULTS,
    rerunLost: undefined,
    priority: 0,
    cost: settings.queue.cost,
    ...settings.job
  })
  const id = newJobId()
  const time = new Date()
  return {
    ...{ id, messageId: id, queue, data, state: 'active', policy: settings.queue.policy ?? 'standard' },
    ...{ task: queue, status: 'active' },
    ...{ retryCount: 0, leaseGeneration: '1', blocked: false, blocking: false, pendingDependencies: 0 },
    ...{ createTime: time, startAt: time, startTime: time, heartbeatTime: time },
    keepUntil: new Date(time.getTime() + (options.retentionMs ?? 0)),
    ...options
  } as ActiveJob
}
