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
  try {
    return await firstListed(connection)
  } catch (error) {
    if (!hasCode(error, 'credential_scope')) throw error
    for (const name of taskNames) {
      if (await unless(['queue_not_found', 'credential_scope'], transaction.queue(name))) return name
    }
    const message = `to publish with db, declare a task whose queue exists and that this key can read: ${error.message}`
    throw new MillpondError(error.code, message, { ...error })
  }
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
