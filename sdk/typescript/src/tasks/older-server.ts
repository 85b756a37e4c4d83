/** Declares the queue of a task to a server before 0.5.0, which has no `jobs:declare`. */

import { hasCode, MillpondError, unsupported } from '../base/errors.js'
import { call } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import { isUnknownField } from '../http/server.js'
import type { JobQueue } from '../queues/job-queue.js'
import type * as T from '../wire/types.js'
import { NEWER, QUEUE_DEFAULTS } from './sending.js'

/** Lists the declared options, which tells one that a deploy has removed from one that an operator has set. */
const ANNOTATION = 'typescript-task-options'
/** A queue is not created with defaults for the further options, because older servers refuse their fields. */
const RESTORABLE = { ...QUEUE_DEFAULTS, tierWeights: null, ...Object.fromEntries(NEWER.map((name) => [name, null])) }

/** Returns false if the queue exists. */
export async function createQueue(connection: Connection, name: string, options: T.JobQueueOptions): Promise<boolean> {
  try {
    const body = { ...QUEUE_DEFAULTS, ...annotated(options) }
    const request = { query: { queueId: name }, body, idempotent: true, untraced: true }
    await call(connection, 'POST', '/jobQueues', request)
    return true
  } catch (error) {
    if (hasCode(error, 'queue_already_exists')) return false
    if (!(error instanceof MillpondError) || error.status === undefined) throw error
    const lacking = NEWER.find((option) => isUnknownField(error, option))
    const problem = lacking ? unsupported(lacking) : error.message
    throw new MillpondError(error.code, `cannot create the job queue ${name}: ${problem}`, { ...error })
  }
}

/** Creates a queue, or gives an existing one the declared options. */
export async function applyToQueue(connection: Connection, queue: JobQueue, options: T.JobQueueOptions): Promise<void> {
  if (await createQueue(connection, queue.name, options)) return
  const { spec } = await queue.get()
  const before = spec.annotations[ANNOTATION]?.split(' ') ?? missingSafeguards(spec)
  const restored = Object.entries(RESTORABLE).filter(([option]) => before.includes(option))
  await queue.ensure({ ...Object.fromEntries(restored), ...annotated(options, spec.annotations) })
}

function annotated(options: T.JobQueueOptions, annotations: Record<string, string> = {}): T.JobQueueOptions {
  return { ...options, annotations: { ...annotations, [ANNOTATION]: Object.keys(options).join(' ') } }
}

/** Returns the options in which a queue that becomes a task's would otherwise strand jobs, or retry them at once. */
function missingSafeguards(spec: T.StoredJobOptions): string[] {
  const backoff = spec.retryDelayMs === 0 ? ['retryDelayMs', 'retryBackoff', 'retryDelayMaxMs'] : []
  return spec.heartbeatMs === undefined ? ['heartbeatMs', ...backoff] : backoff
}
