/**
 * One call of a handler: its timeout, heartbeats and signals, and the settlement of its jobs. Every settlement is
 * fenced by the lease, so a handler that outlives its attempt cannot affect the next one.
 */

import { MillpondError } from '../../errors.js'
import type * as wire from '../../wire.js'
import { fromLeasedJob } from '../fetch.js'
import { toOutput } from '../job-mapping.js'
import { queueId } from '../names.js'
import { chunks } from '../paging.js'
import { getJobById } from '../read.js'
import type { Session } from '../session.js'
import type { Db, Job, JobResult, TransactionHandle, WorkOptions } from '../types/index.js'
import { begin, commit } from './transaction.js'

/** How much longer than its handler a lease or transaction lasts, so that the worker's timeout error is stored. */
export const GRACE_SECONDS = 5

const SHUT_DOWN = 'pg-boss shut down while active'
const STATUSES = ['completed', 'failed', 'deadletter']

export interface Work {
  session: Session
  name: string
  options: WorkOptions
  handler: (jobs: Job<unknown>[], transaction?: Db) => unknown
}

type Attempt = { id: string; lease_generation: string }
type Outcome = { ok: true; value: unknown } | { ok: false; reason: unknown }

export class Batch {
  readonly jobs: Job<unknown>[]
  readonly timeoutSeconds: number
  /** The handler's promise while it runs, which may be after its jobs have failed. It never rejects. */
  running: Promise<void> | undefined
  readonly #work: Work
  readonly #attempts: Attempt[]
  /** One controller per job if jobs can lose their leases separately, or else one for all. */
  readonly #controllers: AbortController[]
  readonly #heartbeatSeconds: number
  /** The first of: the handler's result, its timeout and a shutdown. */
  readonly #outcome: Promise<Outcome>
  #decide!: (outcome: Outcome) => void
  #abandoned = false

  constructor(work: Work, leased: wire.FetchedJob[]) {
    this.#work = work
    this.#attempts = leased.map(({ id, lease_generation }) => ({ id, lease_generation: lease_generation! }))
    this.jobs = leased.map((job) => fromLeasedJob(work.name, job, work.options))
    this.timeoutSeconds = this.jobs.reduce((longest, job) => Math.max(longest, job.expireInSeconds), 0)
    this.#heartbeatSeconds = this.jobs.reduce((least, job) => Math.min(least, job.heartbeatSeconds ?? least), Infinity)
    const count = this.#heartbeatSeconds === Infinity ? 1 : leased.length
    this.#controllers = Array.from({ length: count }, () => new AbortController())
    this.jobs.forEach((job, index) => (job.signal = this.#controllers[index % count]!.signal))
    this.#outcome = new Promise((resolve) => (this.#decide = resolve))
  }

  /** Runs the handler and settles the jobs. `onSuccess` is called just before a plain completion is sent. */
  async run(onSuccess: () => void): Promise<void> {
    const { session, name, options } = this.#work
    for (const job of this.jobs) session.host.spies.get(name)?.record(job.id, job.data, 'active')
    const heartbeat = this.#startHeartbeat()
    let transaction: TransactionHandle | undefined
    try {
      if (options.transactional) {
        const { transactionTimeoutSeconds = this.timeoutSeconds + GRACE_SECONDS } = options
        transaction = await begin(session, name, this.#attempts, transactionTimeoutSeconds)
      }
      const outcome = await this.#callHandler(transaction?.db)
      if (!outcome.ok) throw outcome.reason
      const result = this.jobs.length === 1 ? outcome.value : undefined
      if (options.perJobResults) {
        await this.#settleEach(outcome.value)
      } else if (transaction) {
        await this.#report(await commit(session, transaction, toOutput(result)), result)
      } else {
        onSuccess()
        await this.#report(await this.#settleAll('complete', result), result)
      }
    } catch (error) {
      await transaction?.rollback()
      await this.#fail(error)
    } finally {
      clearInterval(heartbeat)
    }
  }

  /** Stops waiting for the handler and fails its jobs, so that they are retried now and not at expiry. */
  abandon(): void {
    this.#abandoned = true
    this.#decide({ ok: false, reason: SHUT_DOWN })
  }

  async #callHandler(db: Db | undefined): Promise<Outcome> {
    if (this.#abandoned) return this.#outcome
    const timer = setTimeout(() => {
      this.#decide({ ok: false, reason: new Error(`handler execution exceeded ${this.timeoutSeconds}s`) })
    }, this.timeoutSeconds * 1000)
    const finish = (outcome: Outcome): void => {
      this.running = undefined
      this.#decide(outcome)
    }
    const { handler } = this.#work
    // The copy lets the handler sort or shorten its array.
    this.running = new Promise((resolve) => resolve(db ? handler([...this.jobs], db) : handler([...this.jobs]))).then(
      (value) => finish({ ok: true, value }),
      (reason: unknown) => finish({ ok: false, reason })
    )
    const outcome = await this.#outcome
    clearTimeout(timer)
    for (const controller of this.#controllers) controller.abort()
    return outcome
  }

  #startHeartbeat(): NodeJS.Timeout | undefined {
    if (this.#heartbeatSeconds === Infinity) return undefined
    const { session, options } = this.#work
    const seconds = options.heartbeatRefreshSeconds ?? this.#heartbeatSeconds / 2
    return setInterval(() => {
      this.#beat().catch((error: Error) => session.host.events.emit('error', error))
    }, seconds * 1000)
  }

  async #beat(): Promise<void> {
    const { session, name } = this.#work
    const all = this.#attempts.map((attempt, index) => ({ attempt, controller: this.#controllers[index]! }))
    for (const held of chunks(all.filter(({ controller }) => !controller.signal.aborted))) {
      const jobs = held.map(({ attempt }) => attempt)
      const touched = new Set((await session.post<wire.SettleResponse>(name, 'touch', { jobs }, true)).ids)
      for (const { attempt, controller } of held) {
        if (!touched.has(attempt.id))
          controller.abort(new Error(`job ${attempt.id} is no longer active under this worker's claim`))
      }
    }
  }

  /** Returns the IDs of the jobs that were still held. */
  async #settleAll(verb: 'complete' | 'fail', value: unknown): Promise<string[]> {
    const output = toOutput(value)
    const held = await Promise.all(this.#attempts.map((attempt) => this.#settle(verb, attempt, output)))
    return this.#attempts.filter((_, index) => held[index]).map(({ id }) => id)
  }

  /** Returns whether the job was still held. */
  async #settle(verb: 'complete' | 'fail' | 'deadletter', attempt: Attempt, output: unknown): Promise<boolean> {
    const { session, name } = this.#work
    const send = async (output: unknown): Promise<boolean> => {
      const job = { ...attempt, output }
      if (verb !== 'deadletter') return session.batcher[verb](queueId(name), job)
      const { ids } = await session.post<wire.SettleResponse>(name, 'fail', { jobs: [job], terminal: true }, true)
      return ids.length > 0
    }
    try {
      return await send(output)
    } catch (error) {
      // An output that cannot be stored must not change the job's fate. The refusal is small, and says why.
      if (!(error instanceof MillpondError) || (error.status !== 400 && error.status !== 413)) throw error
      return send(toOutput(error))
    }
  }

  async #fail(reason: unknown): Promise<void> {
    await this.#settleAll('fail', reason)
    await this.#report([], undefined)
  }

  async #settleEach(returned: unknown): Promise<void> {
    if (!Array.isArray(returned)) throw new Error('perJobResults handler must resolve with an array of job results')
    const { session, name } = this.#work
    const valid = (returned as (JobResult<unknown> | null)[]).filter(
      (result) => result && STATUSES.includes(result.status)
    )
    const results = new Map(valid.map((result) => [result!.id, result!]))
    const settle = async (attempt: Attempt, index: number): Promise<void> => {
      const { status, output } = results.get(attempt.id) ?? {
        status: 'failed',
        output: new Error('no disposition returned by handler')
      }
      const job = { ...attempt, output: toOutput(output) }
      const verb = status === 'completed' ? 'complete' : status === 'failed' ? 'fail' : 'deadletter'
      const held = await this.#settle(verb, attempt, job.output)
      const spy = held ? session.host.spies.get(name) : undefined
      if (status === 'completed') spy?.record(job.id, this.jobs[index]!.data, 'completed', output)
      else spy?.record(job.id, this.jobs[index]!.data, 'failed', job.output)
    }
    // Waiting for all of them keeps one job's error from failing jobs whose completion is still in flight.
    const settled = await Promise.allSettled(this.#attempts.map(settle))
    for (const result of settled) if (result.status === 'rejected') throw result.reason
  }

  /** Tells the queue's spy how each job ended. Jobs that this worker did not complete are looked up. */
  async #report(completed: string[], result: unknown): Promise<void> {
    const { session, name } = this.#work
    const spy = session.host.spies.get(name)
    if (spy === undefined) return
    for (const { id, data } of this.jobs) {
      const stored = completed.includes(id)
        ? { state: 'completed', output: result }
        : await getJobById(session, name, id)
      // A job that its handler deleted counts as completed.
      const state = stored?.state ?? 'completed'
      if (state === 'completed' || state === 'failed') spy.record(id, data, state, stored?.output)
    }
  }
}
