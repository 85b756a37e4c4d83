/** The requests for a job's steps and signals that need no lease. */

import { MillpondError, refuseUnknown } from '../../base/errors.js'
import { encode } from '../../base/exact-json.js'
import { newJobId } from '../../base/ids.js'
import { call, type CallOptions } from '../../http/api.js'
import type { Connection } from '../../http/connection.js'
import { rethrowUnsupported } from '../../http/server.js'
import { jobPath } from '../../wire/paths.js'
import type { RepairOptions, SentSignal, SignalOptions } from '../../wire/step-types.js'
import type { StoredJournal } from './types.js'

/** The options of `handle.retry` whose fields in the request have other names. */
const REPAIR_OPTIONS = new Map<unknown, string>([
  ['data', 'input'],
  ['fromStepNumber', 'fromStep']
])

type Page = StoredJournal & { nextPageToken?: string }

export async function readJournal(
  connection: Connection,
  queue: string,
  id: string,
  options?: CallOptions
): Promise<StoredJournal> {
  const readPage = (pageToken?: string) => {
    const request = { ...options, query: { pageToken } }
    return call<Page>(connection, 'GET', `${jobPath(queue, id)}/steps`, request).catch(rethrowExplained)
  }
  const first = await readPage()
  for (let page = first; page.nextPageToken;) {
    page = await readPage(page.nextPageToken)
    first.steps.push(...page.steps)
    first.keyGenerations = [...(first.keyGenerations ?? []), ...(page.keyGenerations ?? [])]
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
