/** The stored steps of a leased job. Requests are repeated through an outage for as long as the attempt lasts. */

import { clearTimeout, now, setTimeout, until } from '../../base/clock.js'
import { hasCode, isQueueGone, MillpondError, TerminalError } from '../../base/errors.js'
import { wellFormedJson } from '../../base/well-formed.js'
import { checkDecoded } from '../../codec/bodies.js'
import { TRY_TIMEOUT_MS } from '../../http/retry.js'
import { isUnknownField } from '../../http/server.js'
import { duration, fromWire } from '../../wire/convert.js'
import type { JobStepResult } from '../../wire/generated.js'
import type { ActiveJob, WorkflowVersion } from '../../wire/types.js'
import { announceRetry } from '../announcer.js'
import { type Attempt } from '../attempt.js'
import type { StepSource } from '../chunks.js'
import type { Stopwatch } from '../cut-offs.js'
import { holdOf, SnoozeError } from '../delays.js'
import type { Lease } from '../lease.js'
import { rejection } from '../native-kind.js'
import { noteOutageRefusal } from '../outage.js'
import { SLOW_STEP_MS } from '../running-steps.js'
import type { Session } from '../session.js'
import type { FailedTry, Settlement, StepFailure } from '../settlement.js'
import { refusal, WORKFLOW_HINT } from './checks.js'
import { Departure } from './errors.js'
import type { ChildStore, Journal, StepKey, StoredJournal, StoredStep, Write } from './types.js'

/** The HTTP statuses that refuse a step for good: a retry of the job could not store it either. */
export const REFUSALS = [400, 404, 405, 413]
/** How long `abortAtEnd` waits for middleware, which may be blocked on a resource that a race's loser holds. */
const MIDDLEWARE_MS = 1000

/** Throws if a stored value is still encoded. A signal that cannot be decoded fails the job only once a wait has taken it. */
export function checkJournalDecoded({ input, sourceInput, steps }: StoredJournal): void {
  checkDecoded([input, sourceInput, steps.filter(({ kind }) => kind !== 'signal')])
}

/** Returns whether the worker has settled a job in a way that leads to another run. */
function runsAgain({ state, job }: Lease<ActiveJob>): boolean {
  if (state.name !== 'stored') return false
  const { verb, hasDeparted = false } = state.settlement
  return verb === 'release' || (verb === 'fail' && (hasDeparted || job.retryCount < job.retryLimit))
}

export class LeaseJournal implements Journal {
  readonly scope: string
  readonly job: ActiveJob
  readonly children: ChildStore
  /** Goes with each new step, so that the job is marked with its first. */
  readonly workflow: WorkflowVersion | undefined
  readonly #session: Session
  readonly #attempt: Attempt<ActiveJob>
  readonly #lease: Lease<ActiveJob>
  readonly #warnings = new Set<string>()
  #settled: AbortSignal | undefined

  constructor(
    session: Session,
    attempt: Attempt<ActiveJob>,
    childrenOf: (journal: LeaseJournal) => ChildStore,
    workflow?: WorkflowVersion
  ) {
    this.workflow = workflow && { name: workflow.name, version: workflow.version }
    this.#session = session
    this.#attempt = attempt
    this.#lease = attempt.leases[0] as Lease<ActiveJob>
    this.job = this.#lease.job
    this.scope = this.job.stepScope ?? this.job.id
    this.children = childrenOf(this)
  }

  get hidesValues(): boolean {
    return this.#session.connection.codec !== undefined
  }

  get timeoutMs(): number {
    return this.#attempt.owner.timeoutMs(this.job)
  }

  get remainingMs(): number {
    return this.#attempt.remainingMs
  }

  get stopwatch(): Stopwatch {
    return this.#attempt.stopwatch
  }

  get stopProgress(): number | undefined {
    return this.#attempt.owner.loop?.stopProgress()
  }

  get isWritable(): boolean {
    return this.#lease.state.name === 'held' && !this.#lease.isSettledByHandler
  }

  get canWaitForSteps(): boolean {
    const { server } = this.#session.connection
    const isSupported = server.supports('step_order') && server.supports('step_wait')
    return this.isWritable && isSupported && this.#session.steps.hasRoomFor(this)
  }

  get completion(): object | undefined {
    const { state } = this.#lease
    return state.name === 'committing' ? state.completion : undefined
  }

  throwIfEnded(): void {
    if (this.#lease.loss) throw this.#lease.loss
    this.#attempt.throwIfEnded()
  }

  async load(): Promise<StoredJournal> {
    const { steps } = this.#session
    const stored = await this.persist(() => steps.load(this.#lease.queue, this.job.id))
    void this.#attempt.settled.then(() => {
      if (!runsAgain(this.#lease)) steps.forget(this.#lease.queue, this.job.id)
    })
    this.throwIfEnded()
    checkJournalDecoded(stored)
    return stored
  }

  async store(write: Write): Promise<StoredStep | undefined> {
    // Chunks are sent first, because no later run emits what preceded a stored outcome.
    const sending = this.#lease.sendChunks(write)
    if (sending) {
      this.stopwatch.beginWrite()
      try {
        await sending.then(() => this.throwIfEnded())
      } finally {
        this.stopwatch.endWrite()
      }
    }
    const { server } = this.#session.connection
    const isCurrent = server.supports('step_order')
    if (!isCurrent && (write.error || write.number !== undefined || write.kind === 'input')) return undefined
    const outage = server.supports('outage') ? write.outage : undefined
    const started_after = server.supports('started_after') ? write.started_after : undefined
    const fields = isCurrent ? { outage, started_after } : { order: undefined, replay: undefined, started_after }
    this.stopwatch.beginWrite()
    try {
      return await this.#send({ ...write, ...fields })
    } catch (error) {
      if (started_after !== undefined && server.noteRefusal('started_after', error)) return this.store(write)
      if (outage !== undefined && noteOutageRefusal(this.#attempt.owner, error)) return this.store(write)
      if (!(error instanceof MillpondError && REFUSALS.includes(error.status ?? 0))) throw error
      if (!isCurrent || (error.code !== 'unknown_field' && error.field?.endsWith('.kind') !== true))
        throw refusal(write.name, error)
      server.noteLacking('step_order')
      return this.store(write)
    } finally {
      this.stopwatch.endWrite()
    }
  }

  async storeUnlessCommitted(write: Write): Promise<StoredStep | undefined> {
    try {
      return await this.store(write)
    } catch (error) {
      if ((await this.#lease.requests.readTransaction()) !== 'committed') throw error
      const { resultJson, ...fields } = write
      const result: unknown = resultJson === undefined ? undefined : JSON.parse(resultJson)
      return { ...fields, state: 'completed', result } as StoredStep
    }
  }

  async waitForSteps(reads: Write[]): Promise<boolean> {
    const { id, leaseGeneration: lease_generation } = this.job
    const steps = reads.map((read) => ({ id, lease_generation, ...read }))
    this.#settled ??= abortedAfter(this.#attempt.settled)
    try {
      const results = await this.#session.steps.wait(this, this.#lease.queue, steps, this.#settled)
      return results.some(({ step }) => step?.state !== 'pending')
    } catch (error) {
      // The polls go on, and they meet any failure that matters.
      if (isUnknownField(error, 'wait')) this.#session.connection.server.noteLacking('step_wait')
      return false
    }
  }

  async readRefundTime(): Promise<number | undefined> {
    // A job that has failed before has that error as its output.
    if (!this.job.output) return undefined
    const job = await this.#lease.requests.read(now() + TRY_TIMEOUT_MS).catch(() => undefined)
    const refunded = job?.attempts?.findLast(
      ({ number, outcome }) => outcome === 'failed' && number === this.job.retryCount + 1
    )
    return refunded && Date.parse(refunded.end_time)
  }

  discardChunks(step: StepSource): void {
    this.#lease.reporter?.discard(step)
  }

  noteRunning({ name, occurrence }: StepKey): () => void {
    const step = { name, occurrence, startedAt: now() }
    let isReported = false
    const report = (isRunning: boolean) => {
      isReported = isRunning
      if (this.#lease.isHeld) this.#lease.reporter?.noteStep(step, isRunning)
    }
    const timer = setTimeout(() => report(true), SLOW_STEP_MS).unref()
    return () => (isReported ? report(false) : clearTimeout(timer))
  }

  trace<T>({ name, occurrence }: StepKey, run: () => Promise<T>): Promise<T> {
    return this.#attempt.trace?.step(name, occurrence, run) ?? run()
  }

  decide(reason: unknown, release?: Partial<Settlement>): void {
    if (release) return this.#attempt.decide({ verb: 'release', ...release }, reason)
    const settlement = rejection(reason)
    const hasDeparted = reason instanceof Departure
    this.#attempt.decide(hasDeparted ? { ...settlement, verb: 'fail', hasDeparted } : settlement, reason)
  }

  blame(reason: unknown, stepFailure: StepFailure): void {
    this.#attempt.decide(
      { ...rejection(reason), stepFailure, outage: stepFailure.skipsBreaker ? false : undefined },
      reason
    )
  }

  keepHold(error: unknown): void {
    if (!(error instanceof SnoozeError)) return
    const hold = holdOf(error)
    if (hold) this.#attempt.addHold({ job: this.job, hold, delayMs: error.delayMs })
  }

  noteDeclined(reason: unknown): void {
    this.#attempt.noteDeclinedStep(reason)
  }

  noteReplay(): void {
    this.#session.replays.add(this.job.id)
  }

  undecide(): void {
    this.#attempt.undecide()
  }

  abort(reason: Error): void {
    this.#attempt.abortSignal(reason)
  }

  abortAtEnd(): void {
    void until(now() + MIDDLEWARE_MS, this.#attempt.handled).then(() =>
      this.abort(new MillpondError('invalid_state', 'the handler has ended'))
    )
  }

  async wake(lingerMs: number): Promise<void> {
    await this.#attempt.settled
    const waking = () => this.#session.steps.wake(this.#lease.queue, this.job.id, { lingerMs })
    await this.#lease.requests.persist(waking)
  }

  warn(message: string): void {
    if (this.#warnings.has(message)) return
    this.#warnings.add(message)
    const { id } = this.job
    this.#lease.reporter?.log(`warning: ${message}`)
    this.#attempt.report(new MillpondError('invalid_state', `job ${id}: ${message}`, { value: id }))
  }

  flag(message: string): void {
    const text = `${message}${WORKFLOW_HINT}`
    if (!this.#warnings.has(text)) this.#lease.reporter?.flag(text)
    this.warn(text)
  }

  announceRetry(failed: FailedTry): void {
    announceRetry(this.#attempt.owner, this.job, failed)
  }

  async #send({ resultJson, durationMs, retryDelayMs, ...fields }: Write): Promise<StoredStep | undefined> {
    const head = JSON.stringify({
      id: this.job.id,
      lease_generation: this.job.leaseGeneration,
      duration: durationMs === undefined ? undefined : duration('duration', durationMs),
      retry_delay: retryDelayMs === undefined ? undefined : duration('retryDelayMs', retryDelayMs),
      workflow: fields.number === undefined && fields.kind !== 'input' ? this.workflow : undefined,
      ...fields
    })
    const body = `${wellFormedJson(head).slice(0, -1)}${resultJson === undefined ? '' : `,"result":${resultJson}`}}`
    const response = await this.persist(() => this.#session.steps.store(this.#lease.queue, body))
    const { outcome, retry_limit } = response
    if (retry_limit !== undefined) this.job.retryLimit = retry_limit
    // A write that reads or updates a stored step has its number.
    const step = this.stepOf(response, { isNew: fields.number === undefined })
    if (step && outcome === 'stored' && resultJson !== undefined) step.result = JSON.parse(resultJson)
    return step
  }

  /**
   * Returns the step of a response, or throws if the server has not stored it. The server finds a write that `isNew` in
   * this run if the response to its first try was lost, so that is progress too.
   */
  stepOf({ outcome, step, error }: JobStepResult, { isNew }: { isNew: boolean }): StoredStep {
    if (outcome === 'refused') throw new TerminalError(error)
    if (outcome === 'stale') this.#lose()
    // A stored input has no `step`, and is no progress.
    if (step && (isNew || outcome === 'stored')) this.stopwatch.restart()
    checkDecoded(step)
    return fromWire(step)
  }

  async persist<T>(request: () => Promise<T>): Promise<T> {
    try {
      return await this.#lease.requests.persist(request, () => this.throwIfEnded())
    } catch (error) {
      if (isQueueGone(error) || hasCode(error, 'job_not_found')) this.#lose()
      throw error
    }
  }

  #lose(): never {
    this.throwIfEnded()
    if (this.#lease.state.name === 'committing')
      throw new MillpondError('invalid_state', 'a step cannot be stored after complete')
    throw this.#attempt.abortLost(this.#lease)
  }
}

function abortedAfter(settled: Promise<void>): AbortSignal {
  const controller = new AbortController()
  void settled.then(() => controller.abort())
  return controller.signal
}
