/** Coalesces single sends and settlements of jobs into shared requests, one of each kind for a queue at a time. */

import { bodyOf, Coalescer, countThatFits, type Item, type Limits } from './coalescer.js'
import type { Connection } from './connection.js'
import { newJobId } from './ids.js'
import { jobQueuePath } from './paths.js'
import { BYTES_PER_REQUEST, JOBS_PER_REQUEST } from './wire.js'
import type { JobInput, JobReference, SendResult, SettleResponse, SettleVerb } from './wire.js'

export const JOB_LIMITS: Limits = { items: JOBS_PER_REQUEST, bytes: BYTES_PER_REQUEST }

interface NewJob extends Item {
  generatedId: boolean
}

/** A job in one attempt. The fence makes it safe to repeat the settlement. */
export type FencedJob = JobReference & ({ lease_generation: string } | { retry_count: number })

export class JobBatcher {
  readonly #connection: Connection
  readonly #sends: Coalescer<NewJob, SendResult>
  readonly #completes: Coalescer<Item, boolean>
  readonly #fails: Coalescer<Item, boolean>
  readonly #touches: Coalescer<Item, boolean>

  constructor(connection: Connection) {
    this.#connection = connection
    this.#sends = new Coalescer(JOB_LIMITS, (queue, jobs) => this.#postSend(queue, jobs))
    this.#completes = new Coalescer(JOB_LIMITS, (queue, jobs) => this.#postSettle(queue, 'complete', jobs))
    this.#fails = new Coalescer(JOB_LIMITS, (queue, jobs) => this.#postSettle(queue, 'fail', jobs))
    this.#touches = new Coalescer(JOB_LIMITS, (queue, jobs) => this.#postSettle(queue, 'touch', jobs))
  }

  /** Sends one job. Leave `id` unset to get a generated one, which makes retries after a lost response exact. */
  async send(queue: string, job: JobInput): Promise<SendResult> {
    return this.#sends.add(queue, newJob(job))
  }

  /** Sends jobs in requests of their own. Each request, of up to 1,000 jobs and 16 MiB, is atomic. */
  async sendAll(queue: string, jobs: readonly JobInput[]): Promise<SendResult[]> {
    const rest = jobs.map(newJob)
    const results: SendResult[] = []
    while (rest.length > 0)
      results.push(...(await this.#postSend(queue, rest.splice(0, countThatFits(rest, JOB_LIMITS)))))
    return results
  }

  /** Completes one attempt. Returns false if that attempt is not active. */
  async complete(queue: string, job: FencedJob): Promise<boolean> {
    return this.#completes.add(queue, reference(job))
  }

  /** Fails one attempt. Returns false if that attempt is not active. */
  async fail(queue: string, job: FencedJob): Promise<boolean> {
    return this.#fails.add(queue, reference(job))
  }

  /** Renews one attempt's lease. Returns false if that attempt is not active. */
  async touch(queue: string, job: FencedJob): Promise<boolean> {
    return this.#touches.add(queue, reference(job))
  }

  /** Waits for the coalesced calls made so far. Call it before closing the connection. */
  async drain(): Promise<void> {
    await Promise.all([this.#sends.drain(), this.#completes.drain(), this.#fails.drain()])
  }

  async #postSend(queue: string, jobs: NewJob[]): Promise<SendResult[]> {
    const { results } = await this.#post<{ results: SendResult[] }>(queue, 'send', jobs)
    // Only an earlier attempt of this request can have stored an ID that was generated for it.
    return results.map((result, index) =>
      result.reason === 'duplicate_id' && jobs[index]?.generatedId ? { id: result.id, created: true } : result
    )
  }

  async #postSettle(queue: string, verb: SettleVerb, jobs: Item[]): Promise<boolean[]> {
    const settled = new Set((await this.#post<SettleResponse>(queue, verb, jobs)).ids)
    return jobs.map((job) => settled.has(job.id))
  }

  #post<T>(queue: string, verb: string, items: Item[]): Promise<T> {
    const json = bodyOf('jobs', items)
    return this.#connection.request('POST', `${jobQueuePath(queue)}:${verb}`, { json, idempotent: true })
  }
}

function newJob(job: JobInput): NewJob {
  const id = job.id ?? newJobId()
  return { id, json: JSON.stringify({ ...job, id }), generatedId: id !== job.id }
}

function reference(job: FencedJob): Item {
  return { id: String(job.id).toLowerCase(), json: JSON.stringify(job) }
}
