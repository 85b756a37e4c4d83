/**
 * Coalesces single sends and settlements into shared requests. Each queue has one request of each kind in flight,
 * so calls reach the server in the order they were made.
 */

import type { Connection } from './connection.js'
import { MillpondError } from './errors.js'
import { newJobId } from './ids.js'
import { jobQueuePath } from './paths.js'
import { BYTES_PER_REQUEST, JOBS_PER_REQUEST } from './wire.js'
import type { JobInput, JobReference, SendResult, SettleResponse, SettleVerb } from './wire.js'

/** A job, serialized when the call is made so that later changes to the caller's objects are not sent. */
interface Item {
  id: string
  json: string
}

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
    this.#sends = new Coalescer((queue, jobs) => this.#postSend(queue, jobs))
    this.#completes = new Coalescer((queue, jobs) => this.#postSettle(queue, 'complete', jobs))
    this.#fails = new Coalescer((queue, jobs) => this.#postSettle(queue, 'fail', jobs))
    this.#touches = new Coalescer((queue, jobs) => this.#postSettle(queue, 'touch', jobs))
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
      results.push(...(await this.#postSend(queue, rest.splice(0, countThatFits(rest)))))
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
    const json = `{"jobs":[${items.map((item) => item.json).join()}]}`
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

/** Returns how many leading items fit into a request: at least one, so the server reports an oversized job. */
export function countThatFits(items: readonly { json: string }[]): number {
  if (items.length === 1) return 1
  let bytes = '{"jobs":[]}'.length
  let count = 0
  for (const item of items) {
    bytes += Buffer.byteLength(item.json) + 1
    if (count === JOBS_PER_REQUEST || (count > 0 && bytes > BYTES_PER_REQUEST)) break
    count += 1
  }
  return count
}

interface Call<I, Result> extends Item {
  item: I
  resolve(result: Result): void
  reject(error: unknown): void
}

class Coalescer<I extends Item, Result> {
  readonly #post: (queue: string, items: I[]) => Promise<Result[]>
  readonly #lanes = new Map<string, { waiting: Call<I, Result>[]; last?: Promise<Result> }>()

  constructor(post: (queue: string, items: I[]) => Promise<Result[]>) {
    this.#post = post
  }

  add(queue: string, item: I): Promise<Result> {
    let lane = this.#lanes.get(queue)
    if (!lane) {
      this.#lanes.set(queue, (lane = { waiting: [] }))
      void this.#run(queue, lane.waiting)
    }
    const { waiting } = lane
    return (lane.last = new Promise((resolve, reject) => {
      waiting.push({ id: item.id, json: item.json, item, resolve, reject })
    }))
  }

  async drain(): Promise<void> {
    await Promise.allSettled([...this.#lanes.values()].flatMap((lane) => lane.last ?? []))
  }

  async #run(queue: string, waiting: Call<I, Result>[]): Promise<void> {
    for (await endOfTick(); waiting.length > 0; await endOfTick()) {
      await this.#submit(queue, waiting.splice(0, countWithoutRepeat(waiting, countThatFits(waiting))))
    }
    this.#lanes.delete(queue)
  }

  async #submit(queue: string, calls: Call<I, Result>[]): Promise<void> {
    try {
      const results = await this.#post(
        queue,
        calls.map((call) => call.item)
      )
      calls.forEach((call, index) => call.resolve(results[index] as Result))
    } catch (error) {
      if (calls.length > 1 && mayConcernOneJob(error)) {
        // One invalid job fails a whole request. Bisecting confines the error to its caller and keeps the order.
        const half = calls.length >> 1
        await this.#submit(queue, calls.slice(0, half))
        await this.#submit(queue, calls.slice(half))
      } else {
        for (const call of calls) call.reject(error)
      }
    }
  }
}

/** Ends a batch before a repeated ID, because a settlement's response cannot say which of the two succeeded. */
function countWithoutRepeat(items: readonly Item[], maximum: number): number {
  const seen = new Set<string>()
  for (const { id } of items) {
    if (seen.size === maximum || seen.has(id)) break
    seen.add(id)
  }
  return seen.size
}

function mayConcernOneJob(error: unknown): boolean {
  return error instanceof MillpondError && [400, 404, 409, 413, 422].includes(error.status ?? 0)
}

/** Resolves after all pending promise callbacks, which may add calls, and before any I/O or timer. */
export function endOfTick(): Promise<void> {
  return new Promise((resolve) => queueMicrotask(() => process.nextTick(resolve)))
}
