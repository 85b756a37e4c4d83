/** A client's requests for steps. The concurrent steps of a queue's jobs share requests. */

import { now } from '../../base/clock.js'
import { MillpondError } from '../../base/errors.js'
import { call } from '../../http/api.js'
import { bodyOf, Coalescer, type Item } from '../../http/coalescer.js'
import type { Connection } from '../../http/connection.js'
import { TRY_TIMEOUT_MS, tryTimeoutMs } from '../../http/retry.js'
import { duration, fromWire } from '../../wire/convert.js'
import type * as wire from '../../wire/generated.js'
import { jobPath, jobQueuePath } from '../../wire/paths.js'
import { BYTES_PER_REQUEST, STEPS_PER_REQUEST } from '../../wire/request-limits.js'
import { KnownSteps } from './known-steps.js'
import { listSteps, readJournal, rethrowExplained } from './requests.js'
import type { StoredJournal } from './types.js'

/** How long the server holds a wait. A connection that is silently dropped delays a wake-up by about as long. */
const WAIT_MS = 10_000
/** Each wait holds a connection, and handlers need file descriptors too. */
const WAITERS_MAX = 32

export class StepChannel {
  readonly #connection: Connection
  readonly #steps: Coalescer<Item, wire.JobStepResult>
  readonly #known = new KnownSteps()
  /** The waits in flight of each run. It has several only until the server has ended those that it replaced. */
  readonly #waits = new Map<object, number>()
  #count = 0

  constructor(connection: Connection) {
    this.#connection = connection
    const limits = { items: STEPS_PER_REQUEST, bytes: BYTES_PER_REQUEST }
    this.#steps = new Coalescer({ limits, regroups: true, post: (queue, steps) => this.#post(queue, steps) })
  }

  /** Tries once to store a step, given as JSON text. */
  store(queue: string, json: string): Promise<wire.JobStepResult> {
    this.#count += 1
    return this.#steps.add(queue, { id: String(this.#count), json })
  }

  /** Returns whether `waiter`, which stands for one run of a job, can start a wait or replace its own. */
  hasRoomFor(waiter: object): boolean {
    return this.#waits.size < WAITERS_MAX || this.#waits.has(waiter)
  }

  /** Tries once to read a job's steps as soon as one has ended. The signal gives the request a connection of its own. */
  async wait(waiter: object, queue: string, steps: object[], signal: AbortSignal): Promise<wire.JobStepResult[]> {
    const json = JSON.stringify({ steps, wait: duration('waitMs', WAIT_MS) })
    const request = { json, signal, deadline: now() + WAIT_MS + TRY_TIMEOUT_MS, retry: false, untraced: true }
    const path = `${jobQueuePath(queue)}:step`
    this.#countWaits(waiter, 1)
    try {
      const response = await this.#connection.request<wire.JobStepsStored>('POST', path, request)
      if (response.wait_declined) this.#connection.server.noteLacking('step_wait')
      return response.results
    } finally {
      this.#countWaits(waiter, -1)
    }
  }

  read(queue: string, id: string): Promise<StoredJournal> {
    return readJournal(this.#connection, queue, id)
  }

  /** Tries once to read the journal for a run, without the steps that were kept from an earlier one. */
  async load(queue: string, id: string): Promise<StoredJournal> {
    const key = jobPath(queue, id)
    const known = this.#known.get(key)
    const options = { retry: false, untraced: true, combinable: true }
    const list = (token?: string) => listSteps(this.#connection, queue, id, options, token)
    const listing = await list(known?.token).catch((error: unknown) => {
      // An older server refuses the parameter.
      if (known && error instanceof MillpondError && error.status === 400) return list()
      throw error
    })
    return fromWire({ ...listing, steps: this.#known.merge(key, known, listing) })
  }

  /** Drops the steps that `load` has kept. */
  forget(queue: string, id: string): void {
    this.#known.delete(jobPath(queue, id))
  }

  /** Ends the job's sleeps and waits of a name, or with `lingerMs` only its suspension. */
  async wake(queue: string, id: string, body: { name: string } | { lingerMs: number }): Promise<void> {
    await call(this.#connection, 'POST', `${jobPath(queue, id)}:wake`, { body })
  }

  #countWaits(waiter: object, change: 1 | -1): void {
    const count = (this.#waits.get(waiter) ?? 0) + change
    if (count > 0) this.#waits.set(waiter, count)
    else this.#waits.delete(waiter)
  }

  async #post(queue: string, steps: Item[]): Promise<wire.JobStepResult[]> {
    const json = bodyOf('steps', steps)
    const request = { json, deadline: now() + tryTimeoutMs(json.length), retry: false, untraced: true }
    const posting = this.#connection.request<wire.JobStepsStored>('POST', `${jobQueuePath(queue)}:step`, request)
    return (await posting.catch(rethrowExplained)).results
  }
}
