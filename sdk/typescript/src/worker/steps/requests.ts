/** The requests for a job's steps and signals that need no lease. */

import { refuseUnknown } from '../../base/errors.js'
import { encode } from '../../base/exact-json.js'
import { newJobId } from '../../base/ids.js'
import { call, type CallOptions } from '../../http/api.js'
import type { Connection } from '../../http/connection.js'
import { rethrowUnsupported } from '../../http/server.js'
import { jobPath } from '../../wire/paths.js'
import type { SentSignal, SignalOptions } from '../../wire/step-types.js'
import type { StoredJournal } from './types.js'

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

/** Rethrows an error, and says what a missing route means. */
export function rethrowExplained(error: unknown): never {
  rethrowUnsupported(error, 'steps and signals')
}
