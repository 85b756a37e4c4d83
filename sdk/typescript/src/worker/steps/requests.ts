/** The requests for a job's steps and signals that need no lease. */

import { MillpondError, refuseUnknown } from '../../base/errors.js'
import { encode } from '../../base/exact-json.js'
import { newJobId } from '../../base/ids.js'
import { call } from '../../http/api.js'
import type { Connection, RequestOptions } from '../../http/connection.js'
import { rethrowUnsupported } from '../../http/server.js'
import { fromWire, rethrowWithClientField } from '../../wire/convert.js'
import type { JobStep } from '../../wire/generated.js'
import { jobPath } from '../../wire/paths.js'
import type { RepairOptions, SentSignal, SignalOptions } from '../../wire/step-types.js'
import type { KeyGeneration, StoredJournal } from './types.js'

/** The options of `handle.retry` whose fields in the request have other names. */
const REPAIR_OPTIONS = new Map<unknown, string>([
  ['data', 'input'],
  ['fromStepNumber', 'fromStep']
])

/** A job's steps, as the server lists them. */
export interface Listing {
  steps: JobStep[]
  key_generations?: KeyGeneration[]
  known?: string
  known_count?: number
  skips_known?: boolean
  next_page_token?: string
}

export async function readJournal(connection: Connection, queue: string, id: string): Promise<StoredJournal> {
  return fromWire(await listSteps(connection, queue, id))
}

/** Returns all pages as one. With `known`, the server can leave out the steps that an earlier listing has returned. */
export async function listSteps(
  connection: Connection,
  queue: string,
  id: string,
  options?: RequestOptions,
  known?: string
): Promise<Listing> {
  const readPage = (page: RequestOptions) =>
    connection
      .request<Listing>('GET', `${jobPath(queue, id)}/steps`, { ...options, ...page })
      .catch(rethrowWithClientField)
      .catch(rethrowExplained)
  const first = await readPage({ query: { known } })
  for (let page = first; page.next_page_token;) {
    page = await readPage({ query: { page_token: page.next_page_token }, combinable: false })
    first.steps.push(...page.steps)
    first.key_generations = [...(first.key_generations ?? []), ...(page.key_generations ?? [])]
  }
  return first
}

export async function sendSignal(
  connection: Connection,
  queue: string,
  id: string,
  name: string,
  data: unknown,
  options: SignalOptions
): Promise<SentSignal> {
  refuseUnknown(options, ['idempotencyKey'])
  encode('data', data)
  const idempotencyKey = options.idempotencyKey ?? newJobId()
  const request = { body: { name, data, idempotencyKey }, idempotent: true }
  const sent = await call<SentSignal>(connection, 'POST', `${jobPath(queue, id)}:signal`, request).catch(
    rethrowExplained
  )
  // If the key was generated here, a duplicate can only be an earlier try of this very request.
  return idempotencyKey === options.idempotencyKey ? sent : { ...sent, created: true }
}

export async function sendRepair(connection: Connection, queue: string, id: string, options: RepairOptions) {
  const { fromStep, input: data, discard } = options
  const body = { [typeof fromStep === 'number' ? 'fromStepNumber' : 'fromStep']: fromStep, data, discard }
  try {
    await call(connection, 'POST', `${jobPath(queue, id)}:repair`, { body })
  } catch (error) {
    const field = error instanceof MillpondError && REPAIR_OPTIONS.get(error.field)
    if (!field) rethrowUnsupported(error, 'a retry with fromStep or input, which needs 0.6.0 or later')
    throw new MillpondError(error.code, error.message.replace(error.field as string, field), { ...error, field })
  }
}

/** Rethrows an error, and says what a missing route means. */
export function rethrowExplained(error: unknown): never {
  rethrowUnsupported(error, 'steps and signals')
}
