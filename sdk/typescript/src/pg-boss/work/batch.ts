/** One call of a handler, with pg-boss's rules for its timeout, signals, results and transaction. */

import { defer, now, sleep } from '../../base/clock.js'
import { hasCode, messageOf } from '../../base/errors.js'
import { briefError } from '../../base/stored-error.js'
import { TRY_TIMEOUT_MS } from '../../http/retry.js'
import type * as wire from '../../wire/generated.js'
import { Attempt, type WorkerKind } from '../../worker/attempt.js'
import type { Fetched } from '../../worker/fetcher.js'
import { type Lease } from '../../worker/lease.js'
import type { Owner } from '../../worker/owner.js'
import { GRACE_MS, type LeasedJob, type Settlement } from '../../worker/settlement.js'
import { fromLeasedJob } from '../fetch.js'
import { toFailureOutput, toOutput } from '../job-mapping.js'
import { queueId, queuePath } from '../names.js'
import { getJobById } from '../read.js'
import type { Session } from '../session.js'
import type { Db, Job, JobResult, TransactionHandle, WorkOptions } from '../types/index.js'
import { checkTransactionLimit } from '../validation/work.js'
import { begin, commit, hold } from './transaction.js'

const SHUT_DOWN = 'pg-boss shut down while active'
const VERBS = new Map<unknown, Settlement['verb']>([
  ['completed', 'complete'],
  ['failed', 'fail'],
  ['deadletter', 'terminal']
])
/** pg-boss's default polling interval, which is what separates the attempts of a job without a retry delay there. */
const RETRY_SPACING_MS = 2000

export interface Work {
  session: Session
  name: string
  options: WorkOptions
  handler: (jobs: Job<unknown>[], transaction?: Db) => unknown
}

export interface BatchHooks {
  /** Returns a signal that aborts when failures may no longer be held back: at a stop, or for a drain. */
  holdSignal(): AbortSignal
  /** Called just before a plain completion is sent. */
  onSuccess(): void
}

interface Held extends LeasedJob {
  fetched: wire.FetchedJob
}

export class Batch {
  readonly attempt: Attempt<Held>
  readonly timeoutSeconds: number
  /** Resolves when the jobs are settled and the queue's spy knows how. Rejects if no transaction could begin. */
  readonly done: Promise<void>
  /** Resolves when the worker can go on: like `done`, but without waiting for failures that are held back. */
  readonly released: Promise<void>
  /** The number of jobs that failed, once the handler has ended. */
  failures = 0
  readonly #work: Work
  readonly #hooks: BatchHooks
  readonly #fetchedAt: number
  /** The outputs to show a spy for the jobs that this worker settles. */
  readonly #results = new Map<Lease, { state: 'completed' | 'failed'; output: unknown }>()
  #transaction: Promise<TransactionHandle> | undefined
  #db: Db | undefined
  #beginFailure: { error: unknown } | undefined
  #onHeldBack!: () => void

  constructor(work: Work, { jobs, sentAt }: Fetched, hooks: BatchHooks) {
    this.#work = work
    this.#hooks = hooks
    this.#fetchedAt = sentAt
    this.timeoutSeconds = jobs.reduce((longest, job) => Math.max(longest, parseFloat(job.expire_in)), 0)
    const heldBack = new Promise<void>((resolve) => (this.#onHeldBack = resolve))
    const kind: WorkerKind<Held> = {
      ...kindOf(work, this.timeoutSeconds),
      prepare: work.options.transactional ? () => this.#begin() : undefined,
      run: (leases, attempt) => this.#run(leases, attempt),
      conclude: (leases, settlements) => this.#conclude(leases, settlements)
    }
    this.attempt = new Attempt(ownerOf(work, this.timeoutSeconds), kind, jobs.map(toHeld), sentAt, 'run')
    this.done = this.attempt.settled.then(() => {
      if (this.#beginFailure) throw this.#beginFailure.error
      return this.#tellSpy()
    })
    this.released = Promise.race([this.done, heldBack])
  }

  async #run(leases: Lease<Held>[], attempt: Attempt<Held>): Promise<Settlement[]> {
    const { session, name, options, handler } = this.#work
    const jobs = leases.map((lease) =>
      Object.assign(fromLeasedJob(name, lease.job.fetched, options), { signal: attempt.signal(lease) })
    )
    if (options.transactional) checkTransactionLimit(options, this.timeoutSeconds)
    for (const job of jobs) session.host.spies.get(name)?.record(job.id, job.data, 'active')
    if (this.#db) hold(this.#db, name, leases)
    const returned = await (this.#db ? handler(jobs, this.#db) : handler(jobs))
    if (options.perJobResults) return this.#settlementsOf(leases, returned)
    const result = leases.length === 1 ? returned : undefined
    const settlement: Settlement = { verb: 'complete', output: toOutput(result) }
    for (const lease of leases) this.#results.set(lease, { state: 'completed', output: result })
    return leases.map(() => settlement)
  }

  async #conclude(leases: Lease<Held>[], decided: Settlement[]): Promise<Settlement[]> {
    const settlements = this.#transaction ? await this.#endTransaction(this.#transaction, leases, decided) : decided
    this.failures = settlements.filter(({ verb }) => verb === 'fail' || verb === 'terminal').length
    if (!this.#work.options.perJobResults) {
      if (settlements.some(({ verb }) => verb === 'fail')) this.#results.clear()
      else if (settlements.some(({ verb }) => verb === 'complete')) this.#hooks.onSuccess()
    }
    return this.#spaceRetries(leases, settlements)
  }

  /** The jobs are not to blame if no transaction can begin, so they keep their attempt. */
  async #begin(): Promise<boolean> {
    const { session, options } = this.#work
    const { transactionTimeoutSeconds = this.timeoutSeconds + GRACE_MS / 1000 } = options
    try {
      this.#db = (await (this.#transaction = begin(session, transactionTimeoutSeconds))).db
    } catch (error) {
      this.#beginFailure = { error }
    }
    return this.#db !== undefined
  }

  /** Commits if the handler succeeded, and otherwise rolls back before the jobs fail. */
  async #endTransaction(
    transaction: Promise<TransactionHandle>,
    leases: Lease<Held>[],
    settlements: Settlement[]
  ): Promise<Settlement[]> {
    const rollback = () => transaction.then((handle) => handle.rollback()).catch(() => {})
    const success = settlements.find(({ verb }) => verb === 'complete')
    if (!success) {
      // A transaction that is still waiting for a connection must not hold up a stop.
      if (this.#db) await rollback()
      else void rollback()
      return settlements
    }
    try {
      for (const lease of leases) lease.beginCommit()
      const run = async () => commit(this.#work.session, await transaction, success.output as object)
      const completed = new Set(await (this.attempt.trace?.complete(leases, run) ?? run()))
      return leases.map(({ job }) => ({ verb: 'none', committed: completed.has(job.id) }))
    } catch (error) {
      await rollback()
      return leases.map(() => ({ ...failure(error), uncertain: true }))
    }
  }

  #settlementsOf(leases: Lease[], returned: unknown): Settlement[] {
    if (!Array.isArray(returned)) throw new Error('perJobResults handler must resolve with an array of job results')
    const valid = (returned as (JobResult<unknown> | null)[]).filter((result) => VERBS.has(result?.status))
    const results = new Map(valid.map((result) => [result!.id, result!]))
    return leases.map((lease) => {
      const { status, output } = results.get(lease.job.id) ?? {
        status: 'failed',
        output: new Error('no disposition returned by handler')
      }
      const stored = toOutput(output)
      const completed = status === 'completed'
      this.#results.set(lease, completed ? { state: 'completed', output } : { state: 'failed', output: stored })
      return { verb: VERBS.get(status)!, output: stored, reason: output }
    })
  }

  /**
   * Holds back a failure that would be retried at once, until 2 s after the fetch. A short fault would otherwise use
   * all attempts. The job stays active meanwhile, so no other worker retries it sooner.
   */
  async #spaceRetries(leases: Lease<Held>[], settlements: Settlement[]): Promise<Settlement[]> {
    const restMs = () => this.#fetchedAt + RETRY_SPACING_MS - now()
    const paced = this.#work.options.pollingIntervalSeconds !== undefined
    if (paced || !settlements.some(({ verb }) => verb === 'fail') || restMs() <= 0) return settlements
    const signal = this.#hooks.holdSignal()
    if (signal.aborted) return settlements
    const failed = leases.filter((_, index) => settlements[index]?.verb === 'fail')
    const immediate = new Set<Lease>()
    await Promise.all(
      failed.map(async (lease) => (await this.#retriesAtOnce(lease.job.fetched)) && immediate.add(lease))
    )
    if (immediate.size === 0) return settlements
    const after = sleep(restMs(), signal)
    this.#onHeldBack()
    return settlements.map((settlement, index) =>
      immediate.has(leases[index]!) ? { ...settlement, after } : settlement
    )
  }

  async #retriesAtOnce(fetched: wire.FetchedJob | wire.Job): Promise<boolean> {
    const { session, name } = this.#work
    const read = () =>
      session.connection.request<wire.Job>('GET', `${queuePath(name)}/jobs/${fetched.id}`, {
        deadline: now() + TRY_TIMEOUT_MS,
        retry: false,
        untraced: true
      })
    const job = 'retry_limit' in fetched ? fetched : await read().catch(() => undefined)
    if (!job) return true
    const isDelayed = job.retry_backoff || parseFloat(job.retry_delay) > 0
    return job.state === 'active' && job.retry_count < job.retry_limit && !isDelayed
  }

  /** Tells the queue's spy how each job ended. Jobs that this worker did not settle are looked up. */
  async #tellSpy(): Promise<void> {
    const { session, name, options } = this.#work
    const spy = session.host.spies.get(name)
    if (spy === undefined) return
    for (const lease of this.attempt.leases) {
      const { id, data } = lease.job.fetched
      const result = this.#results.get(lease)
      if (result && lease.state.name !== 'stored' && options.perJobResults) continue
      const stored = result && lease.state.name === 'stored' ? result : await getJobById(session, name, id)
      // A job that its handler deleted counts as completed.
      const state = stored?.state ?? 'completed'
      if (state === 'completed' || state === 'failed') spy.record(id, data, state, stored?.output)
    }
  }
}

/** Returns jobs to their queue without using an attempt. */
export function release(work: Work, { jobs, sentAt }: Fetched): Attempt<Held> {
  return new Attempt(ownerOf(work, 0), kindOf(work, 0), jobs.map(toHeld), sentAt, 'release')
}

function toHeld(fetched: wire.FetchedJob): Held {
  const { start_time: startTime } = fetched as Partial<wire.Job>
  return {
    fetched,
    id: fetched.id,
    leaseGeneration: fetched.lease_generation!,
    retryCount: fetched.retry_count,
    expireInMs: parseFloat(fetched.expire_in) * 1000,
    heartbeatMs: fetched.heartbeat === undefined ? undefined : parseFloat(fetched.heartbeat) * 1000,
    traceContext: fetched.trace_context,
    startTime: startTime === undefined ? undefined : new Date(startTime)
  }
}

function failure(reason: unknown): Settlement {
  return { verb: 'fail', output: toFailureOutput(reason), reason }
}

/** As in pg-boss, a stop fails the jobs that it interrupts. A `Batch` adds the handler. */
function kindOf({ name, options }: Work, timeoutSeconds: number): WorkerKind<Held> {
  return {
    run: () => Promise.resolve([]),
    destination: name,
    abortsOn: 'end',
    heartbeatIntervalMs: options.heartbeatRefreshSeconds ? options.heartbeatRefreshSeconds * 1000 : undefined,
    failure,
    timeoutError: () => new Error(`handler execution exceeded ${timeoutSeconds}s`),
    stopped: () => failure(SHUT_DOWN),
    replaceRefused: (settlement, refusal) => {
      const brief = settlement.verb === 'complete' ? undefined : briefError(settlement.output)
      return { ...settlement, output: brief ?? toOutput(refusal), isLastResort: true }
    }
  }
}

/** As in pg-boss, a batch has the timeout of its longest job. */
function ownerOf({ session, name }: Work, timeoutSeconds: number): Owner {
  return {
    session,
    queue: queueId(name),
    timeoutMs: () => timeoutSeconds * 1000,
    report: (error) =>
      defer(() => {
        // pg-boss ignores these, so an `error` event could end a process that has no listener.
        if (hasCode(error, 'lease_lost') || hasCode(error, 'worker_stopped'))
          session.alert(error.code, messageOf(error), { queue: name, job: error.value })
        else session.host.events.emit('error', error as Error)
      })
  }
}
