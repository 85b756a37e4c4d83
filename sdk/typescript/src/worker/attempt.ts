/**
 * One call of a handler: the check of its leases, its timeout, its heartbeats, its signals and the settlement of its
 * jobs. The native worker, work pools and the pg-boss adapter differ only in their `Rules` and their `Task`.
 */

import { AsyncResource } from 'node:async_hooks'

import { clearTimeout, now, setTimer } from '../base/clock.js'
import { MillpondError, shareBetweenCopies } from '../base/errors.js'
import { GRACE_MS, Lease, leaseLost, type Holder, type LeasedJob, type Settlement } from './lease.js'
import { AttemptTrace } from './attempt-trace.js'
import type { Cancellation } from '../wire/generated.js'

/** Heartbeats per heartbeat interval, so that one late heartbeat does not end the lease. */
const HEARTBEATS = 3
const RELEASE: Settlement = { verb: 'release' }

/** Thrown by a handler, fails the job without using its remaining retries. */
export class TerminalError extends Error {
  static {
    shareBetweenCopies(this, 'TerminalError')
  }

  override readonly name: string = 'TerminalError'
}

/** How a kind of worker treats its handlers. */
export interface Rules<J extends LeasedJob> extends Holder {
  /** Returns how long the handler may take for one of its jobs. It is aborted when no job has time left. */
  timeoutMs(job: J): number
  timeoutError(timeoutMs: number): Error
  /** Returns the settlement of a job whose handler threw or timed out. */
  failure(reason: unknown): Settlement
  /** Returns the settlement of a job whose handler outlasts a stop's timeout. */
  stopped(job: J): Settlement
  /** Returns what must end before a task's `prepare`, if anything. */
  beforePrepare?: () => Promise<unknown> | undefined
  /** Holds the queue for a settlement with `holdMs`. It must not reject. */
  hold?(delayMs: number): Promise<void>
  /** Receives, possibly more than once, a lease that ends before its handler has ended and sent its last report. */
  onOutlived?(lease: Lease<J>, attempt: Attempt<J>): void
  /** Receives the settlements that the server has stored, if it `wants` them. `announce` must not reject. */
  announcer?: {
    wants(settlement: Settlement): boolean
    announce(lease: Lease<J>, settlement: Settlement, durationMs: number): Promise<void>
  }
  /** The queue's name in spans. Default: `queue`. */
  destination?: string
  /** Default: a third of the shortest heartbeat. */
  heartbeatIntervalMs?: number
  /**
   * A job's signal aborts when its lease is lost or it times out before the rest of its batch. `call`: all signals
   * also abort when the attempt ends before the handler does, as it does once every lease is lost. `job`: they also
   * abort when the attempt ends in any way.
   */
  signals: 'call' | 'job'
}

export interface Task<J extends LeasedJob> {
  /** Whether a handler times out if it ends late because the event loop was blocked. Default: its result counts. */
  strictTimeout?: boolean
  /** Runs first, with heartbeats but before the timeout starts. If it returns false, the jobs are released. */
  prepare?(): Promise<boolean>
  /** Calls the handler with the jobs that are still held, and returns a settlement for each. */
  run(leases: Lease<J>[], attempt: Attempt<J>): Promise<Settlement[]>
  /** Runs when the handler has ended or was aborted, and returns the settlements to send. It must not reject. */
  conclude?(leases: Lease<J>[], settlements: Settlement[]): Promise<Settlement[]>
}

export class Attempt<J extends LeasedJob = LeasedJob> {
  readonly leases: Lease<J>[]
  /** Resolves when the handler has ended or was aborted. */
  readonly handled: Promise<unknown>
  /** Resolves when the jobs are settled, or settling has failed and was reported. */
  readonly settled: Promise<void>
  /** The handler's promise while it runs, which may be after its jobs have failed. It never rejects. */
  running: Promise<void> | undefined
  /** Set from the start of the handler, if it is traced. */
  trace: AttemptTrace | undefined
  readonly #rules: Rules<J>
  readonly #task: Task<J>
  readonly #controllers = new Map<Lease<J> | undefined, AbortController>()
  /** The shortest heartbeat of the jobs, or infinity. */
  readonly #heartbeatMs: number
  /** The settlements of jobs that timed out before the rest of their batch. */
  readonly #early = new Map<Lease<J>, Promise<void>>()
  #resolve!: (settlementOf: (lease: Lease<J>) => Settlement) => void
  #state: 'starting' | 'running' | 'ended' = 'starting'
  #abortReason: Error | undefined
  #decision: { settlement: Settlement; reason: unknown } | undefined
  #startedAt = 0
  #timeout: NodeJS.Timeout | undefined
  /** The next timeout. A blocked event loop delays its timer. */
  #deadline = Infinity
  #timeOut: (() => void) | undefined
  #heartbeat: NodeJS.Timeout | undefined

  /** `fetchedAt` is when the fetch was sent. Without a task, the jobs are released. */
  constructor(rules: Rules<J>, jobs: J[], fetchedAt: number, task?: Task<J>) {
    this.#rules = rules
    this.#task = task ?? { run: () => Promise.resolve([]) }
    this.leases = jobs.map((job) => new Lease(rules, job, fetchedAt))
    this.#heartbeatMs = jobs.reduce((least, job) => Math.min(least, job.heartbeatMs ?? least), Infinity)
    const ended = new Promise<(lease: Lease<J>) => Settlement>((resolve) => (this.#resolve = resolve))
    this.handled = ended
    this.settled = ended.then((settlementOf) => this.#settle(settlementOf))
    if (this.#heartbeatMs < Infinity) this.#scheduleHeartbeat(fetchedAt)
    if (!task) this.#end(() => RELEASE)
    else if (task.prepare || this.#mayBeEnding(fetchedAt)) void this.#prepare(fetchedAt)
    else this.#start()
  }

  /** Returns the signal of the call, or of one job. It is created on first use, since that costs more than a short job. */
  signal(lease?: Lease<J>): AbortSignal {
    // Jobs that have no heartbeats and share a timeout cannot end before each other.
    const isShared = this.#rules.signals === 'job' && this.#heartbeatMs === Infinity
    return this.#controller(isShared ? undefined : lease).signal
  }

  /** Passes a warning to the worker's listener. */
  report(warning: MillpondError): void {
    this.#rules.report(warning)
  }

  /** Throws if the handler has ended, was aborted or is past its timeout. */
  throwIfEnded(): void {
    this.#timeOutIfOverdue()
    if (this.#state === 'ended') throw this.#abortReason ?? leaseLost((this.leases[0] as Lease<J>).job.id)
  }

  /** Fixes the settlement, however the handler ends. It has no effect once the attempt has ended. */
  decide(settlement: Settlement, reason: unknown): void {
    if (this.#state !== 'ended') this.#decision = { settlement, reason }
  }

  /** Throws the reason of `decide`, if it was called. */
  throwIfDecided(): void {
    if (this.#decision) throw this.#decision.reason
  }

  /** Ends a decided attempt whose handler will never return. */
  abandon(): void {
    this.running = undefined
    this.#end(() => RELEASE)
  }

  /** Aborts the handler of a single job whose lease the server has refused, and returns the reason. */
  abortLost(lease: Lease<J>): Error {
    lease.loss ??= leaseLost(lease.job.id)
    this.#rules.onOutlived?.(lease, this)
    this.#controller(undefined).abort(lease.loss)
    return lease.loss
  }

  /** Aborts a handler that is still running, because a stop's timeout has passed. */
  interrupt(): void {
    const started = this.#state === 'running'
    const reason = new MillpondError('worker_stopped', 'the worker stopped before the handler finished')
    this.#end(({ job }) => (started ? this.#rules.stopped(job) : RELEASE), reason)
    for (const lease of this.leases) lease.hurry()
  }

  /**
   * Aborts the signals of cancelled jobs, and that of the call if no other job is left. The attempt goes on, so a
   * handler that ignores its signal keeps its slot until it returns, times out or has a heartbeat refused. A handler
   * that has ended its own job is not aborted.
   */
  abortCancelled(cancellationOf: (job: J) => Cancellation | undefined): void {
    let reason: Error | undefined
    for (const lease of this.leases) {
      const cancellation = lease.state !== 'ended' && cancellationOf(lease.job)
      if (!cancellation) continue
      // Servers before 0.4.0 omit the reason, and report only cancellations.
      lease.loss ??= leaseLost(lease.job.id, cancellation.reason ?? 'cancelled')
      this.#rules.onOutlived?.(lease, this)
      if (this.#state === 'running' && !lease.settledByHandler) this.#controller(lease).abort((reason = lease.loss))
    }
    if (reason && this.#held().every((lease) => lease.loss && !lease.settledByHandler))
      this.#controller(undefined).abort(reason)
  }

  /** Stops trying to reach the server, and reports the jobs that are not settled. */
  giveUp(): void {
    this.interrupt()
    clearTimeout(this.#heartbeat)
    for (const lease of this.leases) lease.giveUp()
  }

  #controller(lease: Lease<J> | undefined): AbortController {
    let controller = this.#controllers.get(lease)
    if (!controller) {
      this.#controllers.set(lease, (controller = new AbortController()))
      if (this.#abortReason) controller.abort(this.#abortReason)
    }
    return controller
  }

  /** Returns whether `share` of the shortest lease may have passed, if it was granted or renewed at `since`. */
  #mayBeEnding(since: number, share = 0.5): boolean {
    const elapsed = now() - since
    return (
      elapsed >= this.#heartbeatMs * share ||
      this.leases.some(({ job }) => elapsed >= (job.expireInMs + GRACE_MS) * share)
    )
  }

  /** Starts the handler only once the leases are known to be held, asking the server if the clock cannot tell. */
  async #prepare(fetchedAt: number): Promise<void> {
    try {
      const waiting = this.#rules.beforePrepare?.()
      if (waiting) await waiting
      if ((await this.#task.prepare?.()) === false) return this.#end(() => RELEASE)
      for (let ask = this.#mayBeEnding(fetchedAt); ask && this.#state === 'starting';) {
        await Promise.all(this.#held().map((lease) => lease.renew()))
        // Attempts that renew together must take turns again, or each would count the time that the others block.
        if (this.#task.strictTimeout) await this.#task.prepare?.()
        ask = this.#held().some(({ renewedAt }) => this.#mayBeEnding(renewedAt, 1))
      }
    } catch (error) {
      if (this.#state === 'starting') this.#rules.report(error)
      return this.#end(() => RELEASE)
    }
    if (this.#state === 'starting') this.#start()
  }

  #start(): void {
    const leases = this.#held().filter((lease) => !lease.loss)
    if (leases.length === 0) return this.#end(() => RELEASE)
    this.#state = 'running'
    this.#scheduleTimeout((this.#startedAt = now()))
    const finish = (settlementOf: (lease: Lease<J>) => Settlement) => {
      this.running = undefined
      if (this.#task.strictTimeout) this.#timeOutIfOverdue()
      this.#end(settlementOf)
    }
    const { session, queue, destination = queue } = this.#rules
    const trace = (this.trace = AttemptTrace.start(session.tracing, destination, leases))
    const run = () => this.#task.run(leases, this)
    // The handlers of one fetch start in one tick, so without a scope they would see each other's `enterWith`.
    const running = new AsyncResource('MillpondHandler').runInAsyncScope(() => (trace ? trace.run(run) : run()))
    this.running = running.then(
      (settlements) => {
        const byLease = new Map(leases.map((lease, index) => [lease, settlements[index]]))
        finish((lease) => byLease.get(lease) ?? RELEASE)
      },
      (reason: unknown) => {
        let failure: Settlement | undefined
        finish(() => (failure ??= this.#rules.failure(reason)))
      }
    )
  }

  #held(): Lease<J>[] {
    return this.leases.filter((lease) => lease.state === 'held')
  }

  /** Fails each job at its own timeout, so that a short one does not cut off the rest of its batch. */
  #scheduleTimeout(startedAt: number): void {
    const rest = this.leases.filter((lease) => !this.#early.has(lease))
    const timeoutMs = rest.reduce((least, { job }) => Math.min(least, this.#rules.timeoutMs(job)), Infinity)
    this.#deadline = startedAt + timeoutMs
    this.#timeOut = () => {
      const error = this.#rules.timeoutError(timeoutMs)
      const failure = this.#rules.failure(error)
      const due = rest.filter(({ job }) => this.#rules.timeoutMs(job) <= timeoutMs)
      const hasTimeLeft = (lease: Lease<J>) => this.#rules.timeoutMs(lease.job) > timeoutMs
      if (!this.#held().some(hasTimeLeft)) return this.#end(() => failure, error)
      for (const lease of due) this.#early.set(lease, this.#failEarly(lease, failure, error))
      this.#scheduleTimeout(startedAt)
      for (const lease of due) {
        this.#rules.onOutlived?.(lease, this)
        this.#controller(lease).abort(error)
      }
    }
    this.#timeout = setTimer(this.#deadline, this.#timeOut)
  }

  #timeOutIfOverdue(): void {
    if (this.#state !== 'running' || now() < this.#deadline) return
    clearTimeout(this.#timeout)
    this.#timeOut?.()
  }

  /** The job can be retried while the handler still runs and its result is discarded, so this is a lost lease. */
  async #failEarly(lease: Lease<J>, failure: Settlement, cause: Error): Promise<void> {
    const durationMs = now() - this.#startedAt
    await (this.trace?.settle([lease], [failure]) ?? lease.settle(failure))
    // The lease reports a settlement that was not stored.
    if (!lease.stored) return
    const { id } = lease.job
    const message = `lost the lease of job ${id}: it timed out while the handler of its batch kept running`
    this.#rules.report(new MillpondError('lease_lost', message, { value: id, cause }))
    await this.#announce([lease], [failure], durationMs)
  }

  /** Heartbeats continue until the jobs are settled, because a settlement can be held up for longer than a lease. */
  #scheduleHeartbeat(last: number): void {
    const intervalMs = this.#rules.heartbeatIntervalMs ?? this.#heartbeatMs / HEARTBEATS
    this.#heartbeat = setTimer(last + intervalMs, () => {
      this.#scheduleHeartbeat(now())
      for (const lease of this.leases) {
        if (lease.state === 'ended' || lease.isRenewing) continue
        lease.renew().then(
          (held) => held || this.#onLost(lease),
          (error: unknown) => lease.state === 'held' && this.#rules.report(error)
        )
      }
    })
  }

  #onLost(lease: Lease<J>): void {
    if (lease.loss) this.#rules.onOutlived?.(lease, this)
    if (this.#state !== 'running' || lease.state !== 'ended' || this.#early.has(lease)) return
    const reason = lease.loss ?? leaseLost(lease.job.id)
    this.#controller(lease).abort(reason)
    if (this.#rules.signals === 'call' && this.#held().length === 0) this.#end(() => RELEASE, reason)
  }

  #end(settlementOf: (lease: Lease<J>) => Settlement, abortReason?: Error): void {
    if (this.#state === 'ended') return
    this.#state = 'ended'
    this.#abortReason = abortReason
    clearTimeout(this.#timeout)
    const decided = this.#decision?.settlement
    this.#resolve(decided ? () => decided : settlementOf)
    if (this.running) for (const lease of this.leases) this.#rules.onOutlived?.(lease, this)
    if (this.#rules.signals === 'job') for (const controller of this.#controllers.values()) controller.abort()
    else if (abortReason) for (const controller of this.#controllers.values()) controller.abort(abortReason)
  }

  async #settle(settlementOf: (lease: Lease<J>) => Settlement): Promise<void> {
    const leases = this.#early.size > 0 ? this.leases.filter((lease) => !this.#early.has(lease)) : this.leases
    const durationMs = now() - this.#startedAt
    let settlements = leases.map(settlementOf)
    if (this.#task.conclude) settlements = await this.#task.conclude(leases, settlements)
    this.trace?.end(settlements, this.#abortReason)
    const holdMs = settlements.reduce((most, own) => Math.max(most, own.holdMs ?? 0), 0)
    if (holdMs > 0) await this.#rules.hold?.(holdMs)
    const settling = this.trace
      ? [this.trace.settle(leases, settlements)]
      : leases.map((lease, index) => lease.settle(settlements[index] as Settlement))
    await Promise.all([...settling, ...this.#early.values()])
    clearTimeout(this.#heartbeat)
    const announcing = this.#announce(leases, settlements, durationMs)
    if (announcing) await announcing
  }

  #announce(leases: Lease<J>[], settlements: Settlement[], durationMs: number): Promise<unknown> | undefined {
    const { announcer } = this.#rules
    let announcing: Promise<void>[] | undefined
    for (let index = 0; announcer && index < leases.length; index++) {
      const lease = leases[index] as Lease<J>
      const settlement = lease.substitute ?? settlements[index]
      if (!lease.stored || !settlement || !announcer.wants(settlement)) continue
      announcing ??= []
      announcing.push(announcer.announce(lease, settlement, durationMs))
    }
    return announcing && Promise.all(announcing)
  }
}
