/** Sends the jobs of a batch. Each has an ID, or one that the server derives, so every request is safe to repeat. */

import { createHash } from 'node:crypto'

import { MillpondError } from '../../base/errors.js'
import { newJobId } from '../../base/ids.js'
import { isRefusedByProxy } from '../../http/connection.js'
import { throughMiddleware } from '../../send/outgoing.js'
import { withCarrier } from '../../tracing/carrier.js'
import { fromWire, rethrowWithClientField, toWire } from '../../wire/convert.js'
import type { JobInput } from '../../wire/parts.js'
import { jobBatchPath } from '../../wire/paths.js'
import { BYTES_PER_REQUEST } from '../../wire/request-limits.js'
import type { Lease } from '../../worker/lease.js'
import type { Session } from '../../worker/session.js'
import { pagesOf, type CheckedJob } from './pages.js'
import type { JobBatchStatus, BatchJobs } from './types.js'

type Input = JobInput & { queue: string; repeat?: number }

/** Numbers equal jobs, so that the server derives distinct IDs for them, and the same IDs in a second run. */
export class Repeats {
  readonly #counts = new Map<number, number>()

  next({ queue, data, singleton_key, dedup_key, group }: Input): number {
    const identity = JSON.stringify([queue, data, singleton_key, dedup_key, group?.id])
    // A collision only skips a number, so a short digest is enough.
    const digest = createHash('sha256').update(identity).digest().readUIntBE(0, 6)
    const repeat = this.#counts.get(digest) ?? 0
    this.#counts.set(digest, repeat + 1)
    return repeat
  }
}

export interface UploadSettings {
  /** The ID of the batch, or what creates it: its final job, and the other fields of that request. */
  target: string | { final: CheckedJob; fields: object }
  /** Whether the last request seals the batch. */
  seal: boolean
  /** Default: jobs get generated IDs. */
  repeats?: Repeats
  /** The running member that adds the jobs. */
  member?: Lease
}

/** One call that creates a batch or adds to one. */
export class Upload {
  /** The batch after the last request that succeeded. */
  batch: JobBatchStatus | undefined
  readonly #session: Session
  readonly #settings: UploadSettings
  #target: UploadSettings['target']
  #sentCount = 0

  constructor(session: Session, settings: UploadSettings) {
    this.#session = session
    this.#settings = settings
    this.#target = settings.target
  }

  async run(jobs: BatchJobs): Promise<void> {
    try {
      for await (const { page, isLast } of pagesOf(this.#session, jobs)) {
        await this.#sendPage(page, isLast && this.#settings.seal)
      }
    } catch (error) {
      if (!this.batch || !(error instanceof MillpondError)) throw error
      throw Object.assign(error, { effect: 'unknown', sentCount: this.#sentCount })
    }
  }

  async #sendPage(page: CheckedJob[], seal: boolean): Promise<void> {
    const all = typeof this.#target === 'string' ? page : [...page, this.#target.final]
    if (all.length === 0) return seal ? this.#post([], [], seal) : undefined
    const queueOf = (index: number) => all[index]!.queue
    const destination = all.every(({ queue }) => queue === queueOf(0)) ? queueOf(0) : undefined
    await throughMiddleware(
      this.#session,
      queueOf,
      all.map(({ job }) => job),
      (changed) => {
        const jobs = changed.map((job, index) => {
          const input = toWire<Input>(job)
          const repeats = index < page.length && this.#settings.repeats
          input.queue = queueOf(index)
          if (repeats && !input.id) input.repeat = repeats.next(input)
          else input.id ??= newJobId()
          return input
        })
        return this.#session.tracing.send({ name: 'batch', destination, jobs }, (carrier) => {
          const traced = jobs.map((job) => withCarrier(job, carrier))
          return this.#post(all, traced.slice(0, page.length), seal, traced[page.length])
        })
      }
    )
  }

  /** Sends one request, or its halves if it is too large for the server or a proxy. */
  async #post(page: CheckedJob[], jobs: Input[], seal: boolean, final?: Input): Promise<void> {
    const target = this.#target
    const lease = this.#settings.member
    const member = lease && { queue: lease.queue, id: lease.job.id, lease_generation: lease.job.leaseGeneration }
    const [path, fields] =
      typeof target === 'string'
        ? [`${jobBatchPath(target)}:add`, { member }]
        : ['/jobBatches', { ...target.fields, final_job: final }]
    const json = JSON.stringify({ ...fields, jobs, seal })
    const canSplit = jobs.length > 1
    if (!canSplit || Buffer.byteLength(json) <= BYTES_PER_REQUEST) {
      try {
        this.batch = await withTaskQueues(page, () => this.#request(path, json))
        this.#target = this.batch.id
        this.#sentCount += jobs.length
        return
      } catch (error) {
        if (!canSplit || !isRefusedByProxy(error)) throw error
      }
    }
    const half = jobs.length >> 1
    await this.#post(page, jobs.slice(0, half), false, final)
    await this.#post(page, jobs.slice(half), seal)
  }

  async #request(path: string, json: string): Promise<JobBatchStatus> {
    try {
      const post = () => this.#session.connection.request<{ batch: unknown }>('POST', path, { json, idempotent: true })
      const response = await (this.#settings.member?.persist(post) ?? post())
      return fromWire(response.batch)
    } catch (error) {
      if (!(error instanceof MillpondError) || error.field === undefined) throw error
      const field = error.field
        .replace(/^final_job/, 'final')
        .replace(/(?<=^jobs\[)\d+/, (index) => String(this.#sentCount + Number(index)))
      const message = error.message.replace(error.field, () => field)
      rethrowWithClientField(new MillpondError(error.code, message, { ...error, field }))
    }
  }
}

/** Runs `send` once the queues of the page's tasks exist. */
function withTaskQueues<Result>(page: CheckedJob[], send: () => Promise<Result>): Promise<Result> {
  const prepared = page.flatMap((job) => job.prepared ?? [])
  const names = new Set(prepared.flatMap((job) => job.queueNames))
  return prepared[0]?.task.registry.queues.sendTo([...names], send) ?? send()
}
