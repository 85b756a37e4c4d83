/** Sends and upserts the jobs of one queue, through middleware and tracing. */

import { checkObject, invalidField, refuseUnknown } from '../base/errors.js'
import { checkRequestTimeout } from '../http/connection.js'
import { isRecording, record } from '../http/recording.js'
import { createdIds } from '../send/batching.js'
import { jobInputOf } from '../send/one-job.js'
import { throughMiddleware } from '../send/outgoing.js'
import { postJobs } from '../send/newer-fields.js'
import { withCarrier } from '../tracing/carrier.js'
import { sendInTransaction, type InTransaction } from '../transactions/index.js'
import { fromWire, rethrowWithClientField, toWire } from '../wire/convert.js'
import type { JobInput } from '../wire/parts.js'
import { jobQueuePath } from '../wire/paths.js'
import type * as T from '../wire/types.js'
import type { Session } from '../worker/session.js'

export type SendOptions = T.SendOptions & T.RequestTimeout

export class Sender<Data> {
  readonly #session: Session
  readonly #queue: string

  constructor(session: Session, queue: string) {
    this.#session = session
    this.#queue = queue
  }

  send(data: Data, options: SendOptions & InTransaction): Promise<T.SendResult | T.PendingSendResult> {
    const isPlain = options?.db === undefined && this.#session.middleware.send.isEmpty && !isRecording()
    return isPlain ? this.#send(data, options) : this.#sendIndirectly(data, options)
  }

  async #sendIndirectly(data: Data, options: SendOptions & InTransaction) {
    checkObject('options', options)
    const { db, requestTimeoutMs, ...job }: T.NewJob<Data> & T.RequestTimeout & InTransaction = options
    checkRequestTimeout(requestTimeoutMs)
    if (job.data !== undefined) throw invalidField('options.data', job.data, 'data as the first argument')
    if (isRecording()) return record(this.#queue, { ...job, data })
    return throughMiddleware(this.#session, this.#queue, [{ ...job, data }], async (jobs) => {
      const { data: payload, ...changed } = jobs[0]!
      if (db === undefined) return this.#send(payload, { ...changed, requestTimeoutMs })
      const call = { timeoutMs: requestTimeoutMs, pathOf: () => '' }
      return (await sendInTransaction(this.#session, db, this.#queue, [toWire(jobs[0]!)], call))[0]!
    })
  }

  async #send(data: Data, options: SendOptions): Promise<T.SendResult> {
    const { job, timeoutMs } = jobInputOf(data, options)
    const send = { name: 'send', destination: this.#queue, jobs: [job], idsOf: createdId }
    return this.#session.tracing.send<T.SendResult>(send, async (carrier) => {
      try {
        return fromWire(await this.#session.batcher.send(this.#queue, withCarrier(job, carrier), timeoutMs))
      } catch (error) {
        rethrowWithClientField(error, /^jobs\[\d+\]\./)
      }
    })
  }

  async sendAll(jobs: readonly T.NewJob<Data>[], options: T.RequestTimeout & InTransaction) {
    refuseUnknown(options, ['requestTimeoutMs', 'db'])
    const { requestTimeoutMs: timeoutMs, db } = options
    checkRequestTimeout(timeoutMs)
    if (isRecording()) return jobs.map((job) => record(this.#queue, job))
    const send = (changed: typeof jobs): Promise<(T.SendResult | T.PendingSendResult)[]> => {
      const inputs = changed.map((job) => toWire<JobInput>(job))
      if (db === undefined) return this.#sendAll(inputs, timeoutMs)
      return sendInTransaction(this.#session, db, this.#queue, inputs, { timeoutMs })
    }
    return throughMiddleware(this.#session, this.#queue, jobs, send)
  }

  #sendAll(inputs: JobInput[], timeoutMs: number | undefined): Promise<T.SendResult[]> {
    const send = { name: 'send', destination: this.#queue, jobs: inputs, idsOf: createdIds }
    return this.#session.tracing.send<T.SendResult[]>(send, async (carrier) => {
      const traced = carrier ? inputs.map((job) => withCarrier(job, carrier)) : inputs
      const sending = this.#session.batcher.sendAll(this.#queue, traced, timeoutMs)
      return fromWire(await sending.catch(rethrowWithClientField))
    })
  }

  async updateJobs(target: T.UpdateTarget, changes: T.JobChanges<Data>): Promise<T.UpdateResult> {
    if (!target?.upsert) return this.#updateJobs(target, changes)
    if (isRecording())
      return { ids: [record(this.#queue, { ...changes, ...target }).id], updatedCount: 0, insertedCount: 1 }
    return throughMiddleware(this.#session, this.#queue, [changes], (jobs) => this.#updateJobs(target, jobs[0]!))
  }

  async #updateJobs(target: T.UpdateTarget, changes: T.JobChanges<Data>): Promise<T.UpdateResult> {
    const [body, job] = [toWire({ ...target }), toWire<JobInput>(changes)]
    const post = async (carrier?: T.TraceContext) => {
      const path = `${jobQueuePath(this.#queue)}:update`
      const posting = postJobs(this.#session.connection, path, carrier, (prepare) => ({ ...body, job: prepare(job) }))
      return fromWire<T.UpdateResult>(await posting.catch((error) => rethrowWithClientField(error, /^job\./)))
    }
    if (!body.upsert) return post()
    return this.#session.tracing.send(
      { name: 'upsert', destination: this.#queue, jobs: [job], idsOf: ({ ids }) => ids },
      post
    )
  }
}

function createdId(result: T.SendResult): string[] {
  return createdIds([result])
}
