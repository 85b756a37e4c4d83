/** The calls of a task and its handles on their job queue, each in a request of its own. */

import { IS_WORKERD } from '../base/runtime.js'
import { call } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import { isTransient } from '../http/http-connection.js'
import { pollResult } from '../queues/result-polls.js'
import { sendWithFallback } from '../send/newer-fields.js'
import { jobInputOf, ofGeneratedId, requeueFields, withIds } from '../send/one-job.js'
import type { JobCalls } from '../tasks/handle.js'
import { fromWire, rethrowWithClientField } from '../wire/convert.js'
import type { SendOutcome } from '../wire/parts.js'
import { jobQueuePath } from '../wire/paths.js'
import type { JobStep, RepairOptions, RetryOptions, SentSignal, SignalOptions } from '../wire/step-types.js'
import type * as T from '../wire/types.js'
import { readJournal, sendRepair, sendSignal } from '../worker/steps/requests.js'

/** @internal */
export class DirectQueue<Result> implements JobCalls<Result> {
  readonly name: string
  readonly #connection: Connection

  constructor(connection: Connection, name: string) {
    this.name = name
    this.#connection = connection
  }

  async send(data: unknown, options: T.SendOptions & T.RequestTimeout): Promise<T.SendResult> {
    const { job, timeoutMs } = jobInputOf(data, options)
    const sent = withIds(job)
    const path = `${jobQueuePath(this.name)}:send`
    const request = { idempotent: true, deadline: this.#connection.deadline(timeoutMs) }
    const { results } = await sendWithFallback<{ results: [SendOutcome] }>(this.#connection, (adapt) =>
      this.#connection.request('POST', path, { ...request, body: { jobs: [adapt(sent)] } })
    ).catch((error: unknown) => rethrowWithClientField(error, /^jobs\[0\]\./))
    return fromWire(sent.id === job.id ? results[0] : ofGeneratedId(results[0]))
  }

  result(id: string, options: T.ResultOptions, startedAt: number): Promise<Result> {
    return pollResult(this.#connection, this.name, id, options, startedAt)
  }

  cancelJobs(id: string): Promise<string[]> {
    return this.#change('cancel', { id })
  }

  async retryJobs(id: string, options: RetryOptions = {}): Promise<string[]> {
    return this.#change('retry', { id, ...requeueFields(options) })
  }

  repairJob(id: string, options: RepairOptions): Promise<void> {
    return sendRepair(this.#connection, this.name, id, options)
  }

  sendSignal(id: string, name: string, data?: unknown, options: SignalOptions = {}): Promise<SentSignal> {
    return sendSignal(this.#connection, this.name, id, name, data, options)
  }

  async steps(id: string): Promise<JobStep[]> {
    return (await readJournal(this.#connection, this.name, id)).steps
  }

  async #change(verb: 'cancel' | 'retry', job: object): Promise<string[]> {
    const path = `${jobQueuePath(this.name)}:${verb}`
    const deadline = this.#connection.deadline()
    if (IS_WORKERD) await this.#waitForServer(deadline)
    return (await call<{ ids: string[] }>(this.#connection, 'POST', path, { body: { jobs: [job] }, deadline })).ids
  }

  /**
   * Repeats a read until the server responds, even with a refusal. workerd reports a refused connection as a lost one,
   * after which a change cannot be repeated.
   */
  async #waitForServer(deadline: number): Promise<void> {
    try {
      await this.#connection.request('GET', jobQueuePath(this.name), { deadline })
    } catch (error) {
      if (isTransient(error)) throw Object.assign(error, { effect: 'none' })
    }
  }
}
