/** The part of supervision that remains in the client: backlog warnings. The server expires and deletes jobs. */

import type * as wire from '../wire.js'
import { unless } from './errors.js'
import { queueId } from './names.js'
import { getQueues } from './queues.js'
import type { Session } from './session.js'

const DEFAULT_WARNING_SIZE = 10_000

/** Waits until the server has done all work that is due. */
export async function runDueWork(session: Session, body: wire.SuperviseRequest = {}): Promise<void> {
  await session.connection.request('POST', '/jobs:supervise', { body, idempotent: true })
}

export async function supervise(session: Session, name: string | undefined): Promise<void> {
  await unless(['queue_not_found'], runDueWork(session, { sample: true, queue: name ? queueId(name) : undefined }))
  await warnOfBacklogs(session, name)
}

export async function warnOfBacklogs(session: Session, name?: string): Promise<void> {
  const { warningQueueSize = DEFAULT_WARNING_SIZE } = session.host.config
  for (const queue of await getQueues(session, name, { limit: 100_000 })) {
    const threshold = queue.warningQueueSize || warningQueueSize
    if (queue.queuedCount <= threshold) continue
    const message =
      `Warning: large queue backlog: queue "${queue.name}" has ${queue.queuedCount} jobs in the created or retry ` +
      `state, over its warning threshold of ${threshold}`
    session.warn('queue_backlog', message, queue)
  }
}
