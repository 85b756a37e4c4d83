/** A client's requests for steps and signals. The concurrent steps of a queue's jobs share requests. */

import { now } from '../../base/clock.js'
import { hasCode, MillpondError, refuseUnknown } from '../../base/errors.js'
import { encode } from '../../base/exact-json.js'
import { newJobId } from '../../base/ids.js'
import { call, type CallOptions } from '../../http/api.js'
import { bodyOf, Coalescer, type Item } from '../../http/coalescer.js'
import type { Connection } from '../../http/connection.js'
import { tryTimeoutMs } from '../../http/retry.js'
import type * as wire from '../../wire/generated.js'
import { jobPath, jobQueuePath } from '../../wire/paths.js'
import { BYTES_PER_REQUEST, STEPS_PER_REQUEST } from '../../wire/request-limits.js'
import type { SentSignal, SignalOptions } from '../../wire/step-types.js'
import type { StoredJournal } from './types.js'

type Page = StoredJournal & { nextPageToken?: string }

export class StepChannel {
  readonly #connection: Connection
  readonly #steps: Coalescer<Item, wire.JobStepResult>
  #count = 0

  constructor(connection: Connection) {
    this.#connection = connection
    const limits = { items: STEPS_PER_REQUEST, bytes: BYTES_PER_REQUEST }
    this.#steps = new Coalescer({ limits, regroups: true, post: (queue, steps) => this.#post(queue, steps) })
  }

  /** Tries once to store a step, given as JSON text. */
  store(queue: string, json: string): Promise<wire.JobStepResult> {
    return this.#steps.add(queue, { id: String(++this.#count), json })
  }

  async read(queue: string, id: string, options?: CallOptions): Promise<StoredJournal> {
    const readPage = (pageToken?: string) => {
      const request = { ...options, query: { pageToken } }
      return call<Page>(this.#connection, 'GET', `${jobPath(queue, id)}/steps`, request).catch(explain)
    }
    const first = await readPage()
    for (let page = first; page.nextPageToken;) {
      page = await readPage(page.nextPageToken)
      first.steps.push(...page.steps)
    }
    return first
  }

  async signal(queue: string, id: string, name: string, data: unknown, options: SignalOptions): Promise<SentSignal> {
    refuseUnknown(options, ['idempotencyKey'])
    encode('data', data)
    const idempotencyKey = options.idempotencyKey ?? newJobId()
    const request = { body: { name, data, idempotencyKey }, idempotent: true }
    const sent = await call<SentSignal>(this.#connection, 'POST', `${jobPath(queue, id)}:signal`, request).catch(
      explain
    )
    // Only an earlier try of this request can have stored a key that was generated for it.
    return idempotencyKey === options.idempotencyKey ? sent : { ...sent, created: true }
  }

  /** Ends the job's sleeps and waits of a name, or with `lingerMs` only its suspension. */
  async wake(queue: string, id: string, body: { name: string } | { lingerMs: number }): Promise<void> {
    await call(this.#connection, 'POST', `${jobPath(queue, id)}:wake`, { body })
  }

  async #post(queue: string, steps: Item[]): Promise<wire.JobStepResult[]> {
    const json = bodyOf('steps', steps)
    const request = { json, deadline: now() + tryTimeoutMs(json.length), retry: false, untraced: true }
    const posting = this.#connection.request<wire.JobStepsStored>('POST', `${jobQueuePath(queue)}:step`, request)
    return (await posting.catch(explain)).results
  }
}

/** Rethrows an error, and says what a missing route means. */
function explain(error: unknown): never {
  if (!(hasCode(error, 'not_found') || hasCode(error, 'method_not_allowed'))) throw error
  const message = 'this Millpond server does not support steps and signals; upgrade it'
  throw new MillpondError(error.code, message, { ...error, cause: error })
}
