/**
 * Fetches jobs under one worker identity. Every fetch has a new number, and one whose outcome is unknown is reported
 * as abandoned, so that the server releases its jobs without using an attempt.
 */

import { randomUUID } from 'node:crypto'
import { hostname } from 'node:os'

import { clearTimeout, now, setDeadline, setTimer, sleep } from '../base/clock.js'
import { hasCode, MillpondError } from '../base/errors.js'
import { isTransient, type Connection } from '../http/connection.js'
import {
  isOutage,
  pauseBeforeRetry,
  persist,
  proxyDelayMs,
  RETRY_MS,
  TRY_TIMEOUT_MS,
  tryTimeoutMs
} from '../http/retry.js'
import { isUnknownField } from '../http/server.js'
import type { FetchedJob, JobFetchInput, JobQueue, JobsFetched } from '../wire/generated.js'
import type { WorkerIdentity } from '../wire/parts.js'
import { jobQueuePath } from '../wire/paths.js'
import { FetchTimeouts } from './fetch-timeouts.js'
import type { HeartbeatThread } from './heartbeat/thread.js'

const NUMBERS_PER_REQUEST = 1000
const HOST_LENGTH_MAX = 63
/** How long a fetch waits before it reads the heartbeat of an unknown queue. It is half of the shortest heartbeat. */
const LOOKUP_DELAY_MS = 500

export interface Fetched<Job = FetchedJob> {
  jobs: Job[]
  /** When the request was sent, which is the earliest time that the leases can have started. */
  sentAt: number
  completedIds?: string[]
  /** With `include_limit_delay`: the time until a rate limit may admit a ready job, if no job was returned. */
  limitDelay?: string
  /** Whether the heartbeat thread abandoned the fetch. It then has no jobs, but its completions count. */
  isAbandoned?: boolean
}

export interface FetchControls {
  /** Ends the retries, but not a request in flight. */
  stopping?: AbortSignal
  /** Also cancels a request in flight. */
  signal?: AbortSignal
  /** Default: that of a call that starts now. */
  deadline?: number
  /** Hides a worker's fetch from the application's HTTP instrumentation. */
  untraced?: boolean
  /** Abandons the fetch if a blocked event loop cannot read its response in time. */
  heartbeats?: HeartbeatThread
  /** Receives the deadline of each try. */
  onTry?: (deadline: number) => void
}

export class Fetcher {
  readonly worker: WorkerIdentity
  readonly #connection: Connection
  readonly #identity: string
  readonly #watchesCancellations: () => boolean
  readonly #timeouts = new FetchTimeouts()
  readonly #abandoned: number[] = []
  #abandoning: Promise<void> | undefined
  /** When a stop no longer waits through a proxy's pages. */
  #drainEndsAt = Infinity
  #lastFetchPassed = false
  #number = 0
  #abandonedCount = 0

  constructor(connection: Connection, watchesCancellations: () => boolean = () => true) {
    const host = hostname().slice(0, HOST_LENGTH_MAX) || 'unknown'
    this.worker = { id: randomUUID(), host, process_id: process.pid }
    this.#connection = connection
    this.#watchesCancellations = watchesCancellations
    this.#identity = `"worker":${JSON.stringify(this.worker)}`
  }

  get abandonedCount(): number {
    return this.#abandonedCount
  }

  /** Fetches, and retries transient failures until the call's deadline. A fetch with `wait` cannot be numbered. */
  async fetch(
    queue: string,
    request: JobFetchInput,
    { stopping, signal, untraced, heartbeats, onTry, deadline: end = this.#connection.deadline() }: FetchControls = {}
  ): Promise<Fetched> {
    const fields = JSON.stringify(request).slice(1, -1)
    const waitMs = parseFloat(request.wait ?? '0') * 1000
    const last = end + waitMs
    let leastMs = 0
    for (;;) {
      const sentAt = now()
      const timeoutMs = () => Math.max(this.#timeoutMs(queue), leastMs)
      const deadline = () => (waitMs > 0 ? last : Math.min(sentAt + timeoutMs(), last))
      const allowedMs = timeoutMs()
      onTry?.(deadline())
      try {
        return await this.#send(queue, request, fields, waitMs === 0, deadline, { signal, untraced, heartbeats })
      } catch (error) {
        if (!isTransient(error)) throw error
        // The timeout doubles, so that a large response gets through a slow link.
        if (now() >= sentAt + allowedMs) leastMs = allowedMs * 2
        const delayMs = Math.min(proxyDelayMs(error), last - now())
        await (delayMs > 0 ? sleep(delayMs, stopping ?? signal) : pauseBeforeRetry(stopping ?? signal))
        ;(stopping ?? signal)?.throwIfAborted()
        if (now() >= last) throw error
      }
    }
  }

  /** Completes jobs, each given as JSON text, and fetches in the same request. It is not retried. */
  completeAndFetch(
    queue: string,
    completions: string[],
    request: JobFetchInput,
    heartbeats?: HeartbeatThread
  ): Promise<Fetched> {
    const fields = `"complete":[${completions.join()}],${JSON.stringify(request).slice(1, -1)}`
    const deadline = () => now() + tryTimeoutMs(fields.length, this.#timeoutMs(queue))
    return this.#send(queue, request, fields, true, deadline, { untraced: true, heartbeats, completes: true })
  }

  /** Resolves when the server knows of every abandoned fetch. */
  async drain(): Promise<void> {
    this.#drainEndsAt = Math.min(this.#drainEndsAt, now() + TRY_TIMEOUT_MS)
    await this.#abandoning
    this.#drainEndsAt = Infinity
  }

  /** A fetch that cannot be abandoned gains nothing from a short timeout, and would lose its jobs. */
  #timeoutMs(queue: string): number {
    return this.#connection.server.supports('fetch_number') ? this.#timeouts.of(queue) : TRY_TIMEOUT_MS
  }

  /** `deadline` is a function because the timeout is longer for the repeat that an older server needs. */
  async #send(
    queue: string,
    request: JobFetchInput,
    fields: string,
    mayNumber: boolean,
    deadline: () => number,
    options: Pick<FetchControls, 'signal' | 'untraced' | 'heartbeats'> & { completes?: boolean }
  ): Promise<Fetched> {
    const { signal, untraced, heartbeats, completes } = options
    const number = mayNumber && this.#connection.server.supports('fetch_number') ? ++this.#number : undefined
    const numbering = number === undefined ? '' : this.#workerFields(number, request)
    const json = `{${fields}${fields && numbering && ','}${numbering}}`
    const sentAt = now()
    const endGuard = number === undefined ? undefined : this.#guard(queue, number, heartbeats)
    try {
      const sending = this.#connection.request<JobsFetched>('POST', `${jobQueuePath(queue)}:fetch`, {
        signal,
        untraced,
        deadline: deadline(),
        json,
        retry: false
      })
      const isUnknown = number !== undefined && !this.#timeouts.knows(queue)
      const response = await (isUnknown ? this.#withLookup(sending, queue, request, sentAt) : sending)
      this.#lastFetchPassed = true
      this.#timeouts.noteLeases(queue, response.jobs, request)
      if (number !== undefined && endGuard?.()) {
        // The thread's request may have failed.
        this.#abandon(queue, number, heartbeats)
        return { jobs: [], sentAt, completedIds: response.completed_ids, isAbandoned: true }
      }
      if (number !== undefined) this.#timeouts.noteLatency(queue, now() - sentAt)
      return { jobs: response.jobs, sentAt, completedIds: response.completed_ids, limitDelay: response.limit_delay }
    } catch (error) {
      this.#lastFetchPassed = false
      if (number === undefined) throw error
      const isAbandoned = endGuard?.()
      if (isUnknownField(error, 'worker', 'fetch_number')) {
        this.#connection.server.noteLacking('watch')
        this.#connection.server.noteLacking('fetch_number')
        return this.#send(queue, request, fields, false, deadline, options)
      }
      if (this.#connection.server.noteRefusal('ignores_cancellations', error))
        return this.#send(queue, request, fields, mayNumber, deadline, options)
      if (!isRefusal(error)) this.#abandon(queue, number, heartbeats)
      // The stall explains a timeout, and the server refuses a fetch that arrives after it was abandoned.
      const isLate = hasCode(error, 'invalid_state') && error.field === 'fetch_number'
      if (isAbandoned && !completes && (isLate || isTransient(error))) return { jobs: [], sentAt, isAbandoned }
      this.#timeouts.noteFailure(queue, now() - sentAt)
      throw error
    }
  }

  /** Until the first watch, the server assumes that a worker with a grace aborts handlers, and holds jobs back for them. */
  #workerFields(number: number, { grace }: JobFetchInput): string {
    const fields = `${this.#identity},"fetch_number":${number}`
    const ignores =
      grace !== undefined && !this.#watchesCancellations() && this.#connection.server.supports('ignores_cancellations')
    return ignores ? `${fields},"ignores_cancellations":true` : fields
  }

  /**
   * Times out a fetch from a queue that has returned no job yet by the queue's own options. They are read only once
   * the fetch is slow, so that the usual fetch costs no second request.
   */
  #withLookup<T>(sending: Promise<T>, queue: string, request: JobFetchInput, sentAt: number): Promise<T> {
    let isPending = true
    let clearDeadline: (() => void) | undefined
    let expire!: (error: Error) => void
    const overdue = new Promise<never>((_, reject) => (expire = reject))
    const lookUp = async () => {
      const options = { deadline: sentAt + TRY_TIMEOUT_MS, retry: false, untraced: true }
      const { spec } = await this.#connection.request<JobQueue>('GET', jobQueuePath(queue), options)
      this.#timeouts.noteLeases(queue, [spec], request)
      const timeoutMs = this.#timeouts.of(queue)
      if (!isPending || timeoutMs >= TRY_TIMEOUT_MS) return
      const message = `no response to a fetch from ${queue} within ${Math.round(timeoutMs)} ms`
      clearDeadline = setDeadline(sentAt + timeoutMs, () =>
        expire(new MillpondError('connection_lost', message, { retryable: true, effect: 'unknown' }))
      )
    }
    // The worker's key need not allow reads. The fetch then keeps its deadline.
    const timer = setTimer(sentAt + LOOKUP_DELAY_MS, () => void lookUp().catch(() => {}))
    return Promise.race([sending, overdue]).finally(() => {
      isPending = false
      clearTimeout(timer)
      clearDeadline?.()
    })
  }

  #guard(queue: string, number: number, heartbeats: HeartbeatThread | undefined): (() => boolean) | undefined {
    return heartbeats?.guard(this.worker.id, number, this.#timeouts.leaseMs(queue))
  }

  #abandon(queue: string, number: number, heartbeats: HeartbeatThread | undefined): void {
    this.#abandoned.push(number)
    this.#abandonedCount += 1
    this.#abandoning ??= this.#reportAbandoned()
    // A handler can block before the report is sent.
    void this.#abandoning.then(this.#guard(queue, number, heartbeats))
  }

  async #reportAbandoned(): Promise<void> {
    let numbers: number[] = []
    const send = () => {
      numbers = this.#abandoned.slice(0, NUMBERS_PER_REQUEST)
      const body = { worker_id: this.worker.id, fetch_numbers: numbers }
      const deadline = now() + TRY_TIMEOUT_MS
      return this.#connection.request('POST', '/workers:abandon', { body, deadline, retry: false, untraced: true })
    }
    const onFailure = (error: unknown) => {
      if (now() >= this.#drainEndsAt && !isOutage(error)) throw error
    }
    // Only a worker or a stop keeps the process alive for this.
    const pause = () => new Promise<void>((resolve) => setTimer(now() + RETRY_MS, resolve).unref())
    while (this.#abandoned.length > 0) {
      // An older server or a closed client cannot take the report at all. The leases then expire.
      await persist(send, { othersPass: () => this.#lastFetchPassed, onFailure, pause }).catch(() => {})
      this.#abandoned.splice(0, numbers.length)
    }
    this.#abandoning = undefined
  }
}

/** Returns whether a fetch has certainly leased nothing. Abandoning is a write, which a full disk must be spared. */
function isRefusal(error: unknown): boolean {
  if (!(error instanceof MillpondError) || error.effect !== 'none') return false
  return (error.status ?? 0) < 500 || error.code === 'storage_full'
}
