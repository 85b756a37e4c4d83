/** Finds the job that runs in the place of one that was debounced, refused after a commit or superseded. */

import { unless } from '../base/errors.js'
import { call } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import { jobPath } from '../wire/paths.js'
import type { Job } from '../wire/types.js'

/** Whether two jobs can conflict, by reason. Every job of a refused flow names the conflict of the one that had it. */
const CONFLICTS = new Map<unknown, (job: Job, other: Job) => boolean>([
  ['debounced', () => true],
  ['superseded', () => true],
  ['duplicate_key', (job, other) => job.dedupKey === other.dedupKey],
  ['policy', (job, other) => job.singletonKey === other.singletonKey],
  ['throttled', (job, other) => job.singletonKey === other.singletonKey && job.throttleTime !== undefined]
])

/** Returns the last stored job of the chain that starts at `id`, which is usually that job itself. */
export async function readSurvivor(connection: Connection, queue: string, id: string): Promise<Job> {
  const read = (jobId: string) => call<Job>(connection, 'GET', jobPath(queue, jobId))
  const seen = new Set<string>()
  let job = await read(id)
  while (job.state === 'cancelled') {
    seen.add(job.id)
    const { reason, existing_id: nextId } = (job.output ?? {}) as Record<string, unknown>
    const conflicts = CONFLICTS.get(reason)
    if (!conflicts || typeof nextId !== 'string' || seen.has(nextId)) break
    const next = await unless(['job_not_found'], read(nextId))
    if (!next || !conflicts(job, next)) break
    job = next
  }
  return job
}
