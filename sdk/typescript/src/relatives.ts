/** Reads the parents and children of a job in a flow. */

import { call, pages } from './api.js'
import type { Connection } from './connection.js'
import { refuseUnknown } from './errors.js'
import { jobQueuePath, segment } from './paths.js'
import type { JobAddress, Relative, RelativesOptions } from './types.js'

export async function readRelatives(
  connection: Connection,
  { queue, id }: JobAddress,
  kind: 'parents' | 'children',
  options: RelativesOptions
): Promise<Relative[]> {
  refuseUnknown(options, ['includeOutputs'])
  const path = `${jobQueuePath(queue)}/jobs/${segment('id', id)}/${kind}`
  const includeOutputs = options.includeOutputs || undefined
  const read = (pageToken?: string) =>
    call<{ jobs: Relative[] }>(connection, 'GET', path, { query: { includeOutputs, pageToken } })
  const relatives: Relative[] = []
  for await (const relative of pages('jobs', read)) relatives.push(relative)
  return relatives
}

/** Returns the outputs of the completed parents by `ref`. The output of any other parent is an error, not a result. */
export async function readParentOutputs<Outputs>(connection: Connection, job: JobAddress): Promise<Outputs> {
  const parents = await readRelatives(connection, job, 'parents', { includeOutputs: true })
  const completed = parents.filter(({ state }) => state === 'completed')
  return Object.fromEntries(completed.map(({ ref, id, output }) => [ref ?? id, output])) as Outputs
}
