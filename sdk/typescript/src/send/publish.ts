/** Publishes a job over HTTP, so that a retry after a lost response stores no second copy. */

import { MillpondError } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import type { Connection } from '../http/connection.js'
import type { JobsSent } from '../wire/generated.js'
import type { JobInput } from '../wire/parts.js'
import type { TraceContext } from '../wire/types.js'
import { ofGeneratedId, withIds } from './one-job.js'
import { postJobs } from './newer-fields.js'

export async function postPublish(
  connection: Connection,
  event: string,
  job: JobInput,
  carrier: TraceContext | undefined
): Promise<JobsSent> {
  const sent = job.id ? withIds(job) : job
  const post = (seed?: string) =>
    postJobs<JobsSent>(
      connection,
      '/jobs:publish',
      carrier,
      (prepare) => ({ event, job: prepare(sent), id_seed: seed }),
      Boolean(seed ?? job.id)
    )
  if (job.id || !connection.server.supports('id_seed')) return post()
  try {
    const { results } = await post(newJobId())
    return { results: results.map((result) => ({ queue: result.queue, ...ofGeneratedId(result) })) }
  } catch (error) {
    // During an upgrade, a newer server can have stored an earlier try.
    const mayBeStored = error instanceof MillpondError && error.effect === 'unknown'
    if (mayBeStored || !connection.server.noteRefusal('id_seed', error)) throw error
    return post()
  }
}
