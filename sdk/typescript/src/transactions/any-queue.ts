/** Finds a queue by which a call that names none can verify its database. A sender's key cannot list queues. */

import { hasCode, MillpondError, unless } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import type { JobQueueList } from '../wire/generated.js'
import { jobBatchPath } from '../wire/paths.js'
import type { Transaction } from './transaction.js'

/** Returns undefined if there is no queue. */
export async function queueForEvent(
  connection: Connection,
  transaction: Transaction,
  taskNames: Iterable<string>
): Promise<string | undefined> {
  let listed: string | undefined
  try {
    listed = await firstListed(connection)
  } catch (error) {
    if (!hasCode(error, 'credential_scope')) throw error
    for (const name of taskNames) {
      if (await unless(['queue_not_found', 'credential_scope'], transaction.queue(name))) return name
    }
    const message = `to publish with db, declare a task whose queue exists and that this key can read: ${error.message}`
    throw new MillpondError(error.code, message, { ...error })
  }
  if (listed === undefined) await checkListsEveryQueue(connection)
  return listed
}

/** Rejects a key with queue patterns, whose empty list of queues does not show that an event has no subscribers. */
export async function checkListsEveryQueue(connection: Connection): Promise<void> {
  const reading = connection.request<{ queues?: string[] }>('GET', '/credential', { serverWide: true })
  const credential = await reading.catch((error: unknown) => {
    // A 0.1.0 server has neither this route nor such keys.
    if (error instanceof MillpondError && error.status === 404) return undefined
    throw error
  })
  const queues = credential?.queues
  if (!queues) return
  const message = `to publish with db, create a job queue that this key can read: it is limited to ${queues.join(', ')}`
  throw new MillpondError('credential_scope', message, { status: 403 })
}

/** Returns undefined if there is no queue. */
export async function queueForBatch(
  connection: Connection,
  transaction: Transaction,
  id: string
): Promise<string | undefined> {
  try {
    return await firstListed(connection)
  } catch (error) {
    if (!hasCode(error, 'credential_scope')) throw error
    const reading = connection.request<{ final_job: { queue: string } }>('GET', jobBatchPath(id))
    // The server does not know a batch that this transaction has created.
    return (await unless(['job_not_found'], reading))?.final_job.queue ?? transaction.newestQueue
  }
}

async function firstListed(connection: Connection): Promise<string | undefined> {
  const page = await connection.request<JobQueueList>('GET', '/jobQueues', { query: { page_size: 1 } })
  return page.job_queues[0]?.id
}
