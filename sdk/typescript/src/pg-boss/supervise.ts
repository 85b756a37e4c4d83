/** The part of supervision that remains in the client: warnings about queues. The server expires and deletes jobs. */

import { now } from '../base/clock.js'
import { unlessMissing } from '../base/errors.js'
import type * as wire from '../wire/generated.js'
import { queueId } from './names.js'
import { getQueues } from './queues.js'
import type { Session } from './session.js'
import type { QueueResult } from './types/index.js'
import { warnAndStore } from './warnings.js'

const DEFAULT_WARNING_SIZE = 10_000
const PAUSE_REMINDER_MS = 3_600_000

/** Waits until the server has done all work that is due. */
export async function runDueWork(session: Session, body: wire.JobSuperviseInput = {}): Promise<void> {
  await session.connection.request('POST', '/jobs:supervise', { body, idempotent: true })
}

export async function supervise(session: Session, name: string | undefined): Promise<void> {
  await unlessMissing(runDueWork(session, { sample: true, queue: name ? queueId(name) : undefined }))
  await warnOfQueues(session, name)
}

export async function warnOfQueues(session: Session, name?: string): Promise<void> {
  for (const queue of await getQueues(session, name, { limit: 100_000 })) {
    await warnOfBacklog(session, queue)
    await warnOfPause(session, queue)
  }
}

async function warnOfBacklog(session: Session, queue: QueueResult): Promise<void> {
  const threshold = queue.warningQueueSize || (session.host.config.warningQueueSize ?? DEFAULT_WARNING_SIZE)
  if (queue.queuedCount <= threshold) return
  const message =
    `Warning: large queue backlog: queue "${queue.name}" has ${queue.queuedCount} jobs in the created or retry ` +
    `state, over its warning threshold of ${threshold}. Your queue should be reviewed`
  await warnAndStore(session, 'queue_backlog', message, queue)
}

/** Warns of a paused queue that has jobs: at once for each pause, and then hourly. */
async function warnOfPause(session: Session, { name, pausedOn, queuedCount }: QueueResult): Promise<void> {
  const last = session.pauseWarnings.get(name)
  if (pausedOn === null) session.pauseWarnings.delete(name)
  if (pausedOn === null || queuedCount === 0) return
  if (last?.pausedAt === pausedOn.getTime() && now() - last.warnedAt < PAUSE_REMINDER_MS) return
  session.pauseWarnings.set(name, { pausedAt: pausedOn.getTime(), warnedAt: now() })
  const message =
    `Warning: paused queue holds jobs: queue "${name}" has been paused since ${pausedOn.toISOString()} and has ` +
    `${queuedCount} jobs in the created or retry state. Fetches return none of them until resumeQueue() is called`
  await warnAndStore(session, 'queue_paused', message, { name, pausedOn, queuedCount })
}
