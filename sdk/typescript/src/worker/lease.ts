/** A worker's lease on one job. README.md draws its states. */

import { isDeepStrictEqual } from 'node:util'

import { now } from '../base/clock.js'
import { hasCode, MillpondError } from '../base/errors.js'
import { storedError } from '../base/stored-error.js'
import { CodecError } from '../codec/envelope.js'
import { isTransient } from '../http/connection.js'
import { pauseBeforeRetry, TRY_TIMEOUT_MS } from '../http/retry.js'
import type { AbortReason } from '../wire/generated.js'
import { chunkJson, type Origin } from './chunks.js'
import type { HeartbeatThread } from './heartbeat/thread.js'
import { LeaseRequests } from './lease-requests.js'
import { noteOutageRefusal } from './outage.js'
import type { Owner } from './owner.js'
import { Reporter, type Report } from './reporter.js'
import type { RunningLease } from './session.js'
import { leaseLost, type LeasedJob, type Settlement } from './settlement.js'
import type { StepName } from './surrogates.js'

const TOUCH_TIMEOUT_MIN_MS = 1000

/**
 * `completion` is the one in the handler's own transaction, which may yet commit or roll back. `loss` says that the server
 * has ended the lease, and `error` why the settlement was not stored, if that was reported.
 */
export type LeaseState = Readonly<
  | { name: 'held' }
  | { name: 'committing'; completion?: Settlement; loss?: MillpondError }
  | { name: 'revoked'; loss: MillpondError }
  | { name: 'settling'; completion?: Settlement; loss?: MillpondError }
  | { name: 'stored'; settlement: Settlement }
  | { name: 'closed'; loss?: MillpondError; error?: unknown }
>

const HELD: LeaseState = { name: 'held' }

/** Returns the settlement to send in place of one whose output is too large or is not JSON. */
export type ReplaceRefused = (settlement: Settlement, refusal: unknown, owner: Owner) => Settlement

export class Lease<J extends LeasedJob = LeasedJob> implements RunningLease {
  readonly job: J
  readonly queue: string
  readonly requests: LeaseRequests
  readonly #owner: Owner
  readonly #fetchedAt: number
  readonly #replaceRefused: ReplaceRefused
  readonly #stopKeeping: (() => void) | undefined
  #state = HELD
  #settledBy: 'worker' | 'application' | 'handler' = 'worker'
  #renewedAt = -Infinity
  #renewal: Promise<boolean> | undefined
  #reporter: Reporter | undefined
  #acceptsReports = true
  /** `late`: the application has begun to end the job, so a chunk races that. */
  #emits: 'timely' | 'late' | 'warned' = 'timely'
  #flushed: Promise<unknown> | undefined

  constructor(owner: Owner, job: J, fetchedAt: number, replaceRefused: ReplaceRefused, thread?: HeartbeatThread) {
    this.job = job
    this.queue = owner.queue
    this.requests = new LeaseRequests(owner, job)
    this.#owner = owner
    this.#fetchedAt = fetchedAt
    this.#replaceRefused = replaceRefused
    this.#stopKeeping = thread?.keep(owner.queue, job)
    owner.session.leases.set(job.id, this)
  }

  get state(): LeaseState {
    return this.#state
  }

  /** Whether its settlement has yet to begin. */
  get isHeld(): boolean {
    return this.#state.name !== 'settling' && !this.hasEnded
  }

  get hasEnded(): boolean {
    return this.#state.name === 'stored' || this.#state.name === 'closed'
  }

  get loss(): MillpondError | undefined {
    return 'loss' in this.#state ? this.#state.loss : undefined
  }

  get isSettledByHandler(): boolean {
    return this.#settledBy === 'handler'
  }

  /** When the last heartbeat that the server accepted was sent. */
  get renewedAt(): number {
    return this.#renewedAt
  }

  get isRenewing(): boolean {
    return this.#renewal !== undefined
  }

  /** The buffer of progress, logs and chunks, created on first use. It is undefined once it has been flushed. */
  get reporter(): Reporter | undefined {
    if (!this.#acceptsReports) return undefined
    return (this.#reporter ??= new Reporter(this.#owner, this.job, this.#fetchedAt, () => this.#waitForServer()))
  }

  /** Checks a chunk, and buffers it if it has an origin. A late one is sent too, because a transaction may roll back. */
  emit(value: unknown, origin: Origin | undefined): void {
    if (value === undefined) return
    const json = chunkJson(value)
    if (!origin) return
    this.reporter?.emit(value, json, origin)
    if (this.#emits !== 'late') return
    this.#emits = 'warned'
    const { id } = this.job
    const message = `job ${id} called emit() after a call that ends it, and a finished job takes no chunks; emit before complete()`
    this.#owner.report(new MillpondError('report_dropped', message, { value: id }))
  }

  /** Sends the last report, if there is one. A settlement does that itself, unless the lease is lost. */
  flushReports(): Promise<unknown> | undefined {
    this.#acceptsReports = false
    return (this.#flushed ??= this.#reporter?.flush())
  }

  /** Sends the reports so far, before the application ends the job, and accepts further ones. */
  sendReports(): Promise<void> | undefined {
    if (this.#emits === 'timely') this.#emits = 'late'
    return this.#reporter?.sendNow()
  }

  /** Sends the chunks so far. It returns no promise if there are none. */
  sendChunks(endedStep: StepName): Promise<void> | undefined {
    return this.#reporter?.sendChunks(endedStep)
  }

  /** Shortens the wait for the last report, because a stop's timeout has passed. */
  hurry(): void {
    this.#reporter?.hurry()
  }

  /** Sends a heartbeat, and returns whether the lease is still held. Concurrent calls share one. */
  renew(): Promise<boolean> {
    return (this.#renewal ??= this.#touch().finally(() => (this.#renewal = undefined)))
  }

  /** Like `renew`, but never shares a heartbeat that was sent before this call. */
  async confirm(): Promise<boolean> {
    await this.#renewal?.catch(() => {})
    return this.renew()
  }

  /** Repeats a handler's call through an outage, for as long as the lease is held. */
  async persist<T>(call: () => Promise<T>): Promise<T> {
    let isUncertain = false
    try {
      return await this.requests.persist(call, (error) => {
        isUncertain ||= error.effect === 'unknown'
        // A limit that may last for long, such as a quota, is for the handler to see.
        if (!this.isHeld || this.loss || (error.retryable && !isTransient(error))) throw error
      })
    } catch (error) {
      throw isUncertain ? Object.assign(error as Error, { effect: 'unknown' }) : error
    }
  }

  /** Notes that the application ends the job itself. `handler`: it passed the job object that the handler received. */
  noteSettled(by: 'application' | 'handler'): void {
    if (this.#settledBy !== 'handler') this.#settledBy = by
  }

  /** Notes that a transaction completes the job, so a refused heartbeat proves nothing. The result takes that back. */
  beginCommit(completion = this.#completion): () => void {
    const earlier = this.#completion
    if (this.isHeld) this.#state = { name: 'committing', completion, loss: this.loss }
    return () => {
      const { state, loss } = this
      if (state.name === 'committing' && !earlier) this.#state = loss ? { name: 'revoked', loss } : HELD
      else if (state.name === 'committing' || state.name === 'settling') this.#state = { ...state, completion: earlier }
    }
  }

  /** Notes that the server has ended the lease, and returns the first reason. */
  revoke(reason?: AbortReason): MillpondError {
    const loss = this.loss ?? leaseLost(this.job.id, reason)
    if (this.#state.name === 'committing' || this.#state.name === 'settling') this.#state = { ...this.#state, loss }
    else if (this.isHeld) this.#state = { name: 'revoked', loss }
    return loss
  }

  /** Ends the lease. Failures are reported, not thrown. */
  async settle(settlement: Settlement): Promise<void> {
    const { verb, after } = settlement
    if (after && this.isHeld) await after
    if (!this.isHeld) return
    if (this.loss) return this.#closeAsLost()
    this.#state = { name: 'settling', completion: this.#completion }
    this.#acceptsReports = false
    try {
      const flushing = verb === 'none' || verb === 'refused' ? this.flushReports() : this.#flushed
      if (flushing) await flushing
      if (verb === 'none') return settlement.committed ? this.#end({ name: 'stored', settlement }) : this.#close()
      const stored = (await this.#store(settlement)) ?? (await this.#explainRefusal(settlement))
      if (stored?.verb === 'complete') this.#warnUnlessCommitted(stored)
      if (stored) this.#end({ name: 'stored', settlement: stored })
      else this.#closeAsLost()
    } catch (error) {
      this.#close(error)
    }
  }

  /** Stops sending requests, because the worker's stop has timed out. */
  giveUp(): void {
    this.#acceptsReports = false
    this.#reporter?.close()
    this.requests.close()
    const message = `the worker stopped before the server confirmed the settlement of job ${this.job.id}`
    this.#close(new MillpondError('worker_stopped', message, { value: this.job.id, effect: 'unknown' }))
  }

  get #completion(): Settlement | undefined {
    return 'completion' in this.#state ? this.#state.completion : undefined
  }

  #end(state: LeaseState): void {
    if (!this.hasEnded) this.#stopKeeping?.()
    this.#state = state
    const { leases } = this.#owner.session
    if (leases.get(this.job.id) === this) leases.delete(this.job.id)
  }

  #close(error?: unknown): void {
    if (this.hasEnded) return
    this.#end({ name: 'closed', loss: this.loss, error })
    if (error !== undefined) this.#owner.report(error)
  }

  #closeAsLost(): void {
    this.#close(this.#settledBy === 'worker' ? (this.loss ?? leaseLost(this.job.id)) : undefined)
  }

  #warnUnlessCommitted(stored: Settlement): void {
    if (!this.#completion || this.#completion === stored) return
    const { id } = this.job
    const message = `job ${id} did not commit the transaction of its complete(), so those writes are not stored`
    this.#owner.report(new MillpondError('invalid_state', message, { value: id }))
  }

  #warnIfIgnored({ output }: Settlement, completion: Settlement): void {
    if (output === undefined || output === null || isDeepStrictEqual(output, completion.output)) return
    if (!this.#owner.session.noteIgnoredResult(this.queue)) return
    const message =
      `the handler of ${this.queue} returned a value that is ignored, because its complete() had committed; ` +
      'pass the result as complete({ db, output })'
    this.#owner.report(new MillpondError('invalid_state', message, { value: this.job.id }))
  }

  /** Returns once the server has responded to a heartbeat, which a lost lease sends only for this. */
  async #waitForServer(): Promise<void> {
    await this.renew()
    if (this.loss) await this.requests.persist(() => this.requests.touch())
  }

  async #touch(): Promise<boolean> {
    const timeoutMs = Math.min(Math.max((this.job.heartbeatMs ?? Infinity) / 3, TOUCH_TIMEOUT_MIN_MS), TRY_TIMEOUT_MS)
    const held = await this.requests.persist(async () => {
      const sentAt = now()
      const touched = !this.hasEnded && (await this.requests.touch(timeoutMs))
      if (touched) this.#renewedAt = sentAt
      return touched
    })
    // A heartbeat that crosses the settlement or a commit says nothing about the lease.
    if (!held && (this.#state.name === 'held' || this.#state.name === 'revoked')) {
      this.revoke()
      this.#closeAsLost()
    }
    return held
  }

  /** Sends a settlement, with the last report if possible. Returns what listeners are to see, if it was stored. */
  async #store(settlement: Settlement): Promise<Settlement | undefined> {
    const { verb, output } = settlement
    if (verb === 'none' || verb === 'refused') return undefined
    try {
      // JSON would turn it into null, which counts as no output.
      if (typeof output === 'number' && !Number.isFinite(output))
        throw new TypeError(`the output ${output} is not JSON`)
      const send = (report?: Report) => this.requests.settle(verb, settlement, report)
      const carrying = this.#flushed ? undefined : this.#reporter?.flushWith(send)
      this.#flushed ??= carrying
      const carried = carrying && (await carrying)
      return (carried ?? (await send())) ? settlement : undefined
    } catch (error) {
      // Unlike a refusal of the output, this can pass, as when a key service is down.
      if (verb === 'complete' && error instanceof CodecError)
        return this.#store({ verb: 'fail', output: storedError(error), reason: error })
      const older = hasCode(error, 'unknown_field') && this.#forOlderServer(settlement, error)
      if (older) return this.#store(older)
      if (!isUnstorable(error) || output === undefined || settlement.isLastResort) throw error
      const stored = await this.#store(this.#replaceRefused(settlement, error, this.#owner))
      return stored?.verb === verb ? settlement : stored
    }
  }

  /** Returns a settlement without the field that the server may have refused. The settlement matters more. */
  #forOlderServer(settlement: Settlement, refusal: unknown): Settlement | undefined {
    const { server } = this.#owner.session.connection
    const { verb, keepsNull, hasTimedOut, outage, outputError, resumeAfterMs, stepFailure } = settlement
    if (keepsNull && server.noteRefusal('null_output', refusal)) return { ...settlement, keepsNull: false }
    if (hasTimedOut && server.noteRefusal('timed_out', refusal)) return { ...settlement, hasTimedOut: false }
    if (outage !== undefined && noteOutageRefusal(this.#owner, refusal)) return { ...settlement, outage: undefined }
    if (outputError) return { verb }
    if (resumeAfterMs) return { ...settlement, resumeAfterMs: undefined }
    return stepFailure?.numbers.length ? { ...settlement, stepFailure: { ...stepFailure, numbers: [] } } : undefined
  }

  /** The server also refuses a settlement that it has, and one whose job a transaction has completed or still locks. */
  async #explainRefusal(settlement: Settlement): Promise<Settlement | undefined> {
    for (let completion = this.#completion; completion; completion = this.#completion) {
      const outcome = await this.requests.readTransaction()
      if (outcome === 'lost') break
      if (outcome === 'committed') {
        if ('reason' in settlement) this.#owner.report(settlement.reason)
        else this.#warnIfIgnored(settlement, completion)
        return completion
      }
      await pauseBeforeRetry()
      const stored = !this.hasEnded && (await this.#store(settlement))
      if (stored) return stored
    }
    return (await this.requests.wasStored(settlement)) ? settlement : undefined
  }
}

/** Returns whether a settlement could not be serialized, or was refused for its content. */
function isUnstorable(error: unknown): boolean {
  if (!(error instanceof MillpondError)) return true
  // Serializing the result of `parentOutputs` throws `output_unavailable`.
  return error.status === 400 || error.status === 413 || error.code === 'output_unavailable'
}
