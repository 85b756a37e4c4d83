/** Reads the parents and children of a job in a flow. */

import { MillpondError, refuseUnknown } from '../base/errors.js'
import { decodingError } from '../codec/envelope.js'
import { call, pages } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import { jobPath } from '../wire/paths.js'
import type { JobAddress, Relative, RelativesOptions } from '../wire/types.js'
import { outputNotStored } from './result-polls.js'

type Kind = 'parents' | 'children'

interface Relatives {
  jobs: Relative[]
  /** The completed parents that were deleted with their outputs. */
  deletedOutputCount?: number
}

export async function readRelatives(
  connection: Connection,
  job: JobAddress,
  kind: Kind,
  options: RelativesOptions
): Promise<Relative[]> {
  refuseUnknown(options, ['includeOutputs'])
  return (await readAllPages(connection, job, kind, options.includeOutputs || undefined)).jobs
}

/** Returns the outputs of the completed parents by `ref`. The output of any other parent is an error, not a result. */
export async function readParentOutputs<Outputs>(connection: Connection, job: JobAddress): Promise<Outputs> {
  const { jobs, deletedOutputCount } = await readAllPages(connection, job, 'parents', true)
  if (deletedOutputCount) {
    const message = `the outputs of ${deletedOutputCount} of the parents of job ${job.id} were deleted`
    throw new MillpondError('output_unavailable', message, { value: job.id })
  }
  const completed = jobs.filter(({ state }) => state === 'completed')
  const entries = completed.map((parent) => [parent.ref ?? parent.id, outputProperty(parent)] as const)
  return Object.defineProperties({}, Object.fromEntries(entries)) as Outputs
}

/** A missing or undecodable output throws when it is read, so that a child which needs only the others still runs. */
function outputProperty({ id, ref = id, output, outputError }: Relative): PropertyDescriptor {
  const visible = { enumerable: true, configurable: true }
  const error =
    outputError === undefined ? decodingError(output) : outputNotStored(id, output, outputError, `parent ${ref}`)
  if (!error) return { ...visible, writable: true, value: output }
  const get = () => {
    throw error
  }
  return { ...visible, get }
}

async function readAllPages(
  connection: Connection,
  { queue, id }: JobAddress,
  kind: Kind,
  includeOutputs: true | undefined
): Promise<Relatives> {
  const path = `${jobPath(queue, id)}/${kind}`
  const all: Relatives = { jobs: [] }
  const read = async (pageToken?: string) => {
    const page = await call<Relatives>(connection, 'GET', path, { query: { includeOutputs, pageToken } })
    all.deletedOutputCount ||= page.deletedOutputCount
    return page
  }
  for await (const relative of pages('jobs', read)) all.jobs.push(relative)
  return all
}
