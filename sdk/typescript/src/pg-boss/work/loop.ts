/** One worker loop: it fetches a batch, runs it and repeats. Every job that it leases is settled or released. */

import { randomUUID } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { now, sleep, untilAborted } from '../../base/clock.js'
import { hasCode } from '../../base/errors.js'
import type { Attempt } from '../../worker/attempt.js'
import type { Fetched } from '../../worker/fetcher.js'
import { translateError } from '../errors.js'
import { notifies } from '../queues.js'
import type { WipData } from '../types/index.js'
import { warnAndStore } from '../warnings.js'
import { Batch, release, type Work } from './batch.js'
import type { Drains } from './drain.js'
import type { Supply } from './supply.js'

const PAUSE_AFTER_ERROR_SECONDS = 2

export class Loop {
  readonly wip: WipData
  /** Resolves when the loop has stopped. Rejects only if an `error` event has no listener. */
  readonly done: Promise<void>
  readonly #work: Work
  readonly #supply: Supply
  readonly #drains: Drains
  readonly #onActivity: () => void
  readonly #stop = new AbortController()
  /** The attempts that are not settled, and when each will be. */
  readonly #attempts = new Map<Pick<Attempt, 'interrupt' | 'giveUp'>, Promise<unknown>>()
  /** Ends the pause between two fetches, or the wait for a job. */
  #wake: AbortController | undefined
  /** Ends the delay of the failures that are held back. */
  #holding: AbortController | undefined
  /** The round of the drains in which the last fetch began, if it found nothing. */
  #emptyIn: number | undefined
  #notified = false
  #abandoned = false
  /** The next fetch, if it was sent together with the previous batch's completion. */
  #prefetch: Promise<Fetched> | undefined

  constructor(work: Work, workId: string | undefined, supply: Supply, drains: Drains, onActivity: () => void) {
    const { name, options } = work
    const id = randomUUID()
    this.#work = work
    this.#supply = supply
    this.#drains = drains
    this.#onActivity = onActivity
    this.wip = {
      ...{ id, workId: workId ?? id, name, options, state: 'active', count: 0, createdOn: Date.now() },
      ...{ lastFetchedOn: null, lastJobStartedOn: null, lastJobEndedOn: null, lastJobDuration: null },
      ...{ lastError: null, lastErrorOn: null }
    }
    this.done = this.#run()
  }

  /** Makes the loop fetch again without waiting for its polling interval. */
  notify(): void {
    this.#notified = true
    this.#wake?.abort()
  }

  /** Like `notify`, and also reports the failures that are held back. */
  hurry(): void {
    this.#holding?.abort()
    this.#holding = undefined
    this.notify()
  }

  /** Returns whether a drain need not wait for this loop in this round. */
  isDrained(round: number): boolean {
    return this.#stop.signal.aborted || (this.#emptyIn === round && this.#attempts.size === 0)
  }

  /** Stops the loop after its current batch. */
  stop(): void {
    if (this.wip.state === 'active') this.wip.state = 'stopping'
    this.#stop.abort()
    this.hurry()
  }

  /** Fails the current batch without waiting for its handler. */
  abandon(): void {
    this.#abandoned = true
    for (const attempt of this.#attempts.keys()) attempt.interrupt()
  }

  /** Stops trying to settle jobs, because the server does not respond. */
  giveUp(): void {
    for (const attempt of this.#attempts.keys()) attempt.giveUp()
  }

  async #run(): Promise<void> {
    // The first fetch does not wait, so that `work()` followed by `stop()` still runs a job that was ready.
    let idle = false
    const { signal } = this.#stop
    try {
      while (!signal.aborted) {
        const started = now()
        let pauseSeconds: number
        if (this.#notified) idle = false
        // A prefetch may have been sent before the notification.
        if (!this.#prefetch) this.#notified = false
        try {
          const fetching: Promise<Fetched> = this.#prefetch ?? (idle ? this.#awaitJobs() : this.#fetch())
          this.#prefetch = undefined
          const fetched = await fetching
          this.wip.lastFetchedOn = Date.now()
          if (fetched.jobs.length > 0) await this.#process(fetched)
          pauseSeconds = await this.#pauseAfter(fetched.jobs.length)
          idle = fetched.jobs.length === 0 && pauseSeconds === 0
        } catch (error) {
          if (error !== signal.reason) this.#report(error)
          pauseSeconds = this.#work.options.pollingIntervalSeconds ?? PAUSE_AFTER_ERROR_SECONDS
          await this.#releasePrefetch()
        }
        if (pauseSeconds > 0) await this.#pause(pauseSeconds * 1000 - (now() - started))
      }
      await this.#releasePrefetch()
    } finally {
      await Promise.allSettled(this.#attempts.values())
      await this.#supply.detach()
      this.wip.state = 'stopped'
      this.#drains.check()
    }
  }

  async #fetch(): Promise<Fetched> {
    const { round } = this.#drains
    const fetched = await this.#supply.fetch(this.#stop.signal)
    this.#emptyIn = fetched.jobs.length === 0 ? round : undefined
    this.#drains.check()
    return fetched
  }

  #awaitJobs(): Promise<Fetched> {
    this.#wake = new AbortController()
    return this.#supply.next(this.#wake.signal).finally(() => (this.#wake = undefined))
  }

  async #process({ jobs, sentAt }: Fetched): Promise<void> {
    this.#emptyIn = undefined
    const { groups, groupLimit: limit } = this.#supply
    const admitted = limit ? jobs.filter((job) => groups.admit(job, limit)) : jobs
    let batch: Batch | undefined
    try {
      if (admitted.length < jobs.length)
        await this.#release({ jobs: jobs.filter((job) => !admitted.includes(job)), sentAt })
      if (this.#abandoned) await this.#release({ jobs: admitted, sentAt })
      else if (admitted.length > 0) await this.#runBatch({ jobs: admitted, sentAt }, (started) => (batch = started))
    } finally {
      const running = batch?.attempt.running
      if (batch && running) await this.#awaitOverrun(batch, running)
      // A handler that was left running still occupies its groups.
      const free = (): void => admitted.forEach((job) => limit && groups.release(job))
      if (running) void running.then(free)
      else free()
    }
  }

  async #runBatch(fetched: Fetched, onStart: (batch: Batch) => void): Promise<void> {
    const { wip } = this
    const started = Date.now()
    wip.lastJobStartedOn = started
    wip.count = fetched.jobs.length
    try {
      this.#onActivity()
    } finally {
      const batch = new Batch(this.#work, fetched, {
        holdSignal: () => this.#holdSignal(),
        onSuccess: () => this.#startPrefetch()
      })
      onStart(batch)
      const { length } = fetched.jobs
      const failures = batch.done.then(
        () => batch.failures,
        () => length
      )
      this.#track(batch.attempt, failures)
      void failures.then((failed) => this.#drains.count(wip.name, length, failed))
      await batch.released.finally(() => {
        wip.count = 0
        wip.lastJobEndedOn = Date.now()
        wip.lastJobDuration = wip.lastJobEndedOn - started
      })
    }
    this.#onActivity()
  }

  #track(attempt: Pick<Attempt, 'interrupt' | 'giveUp'>, done: Promise<unknown>): void {
    const forget = () => this.#attempts.delete(attempt)
    this.#attempts.set(attempt, done.then(forget, forget))
  }

  #holdSignal(): AbortSignal {
    if (this.#stop.signal.aborted || this.#drains.includes(this.wip.name)) return AbortSignal.abort()
    // Each failure that is held back listens to the signal.
    if (!this.#holding) setMaxListeners(0, (this.#holding = new AbortController()).signal)
    return this.#holding.signal
  }

  /** Lets the server commit a completion and the next lease together. The next handler still starts after both. */
  #startPrefetch(): void {
    const { signal } = this.#stop
    if (this.#work.options.pollingIntervalSeconds !== undefined || this.#supply.groupLimit || signal.aborted) return
    this.#prefetch = this.#supply.prefetch(signal)
    this.#prefetch.catch(() => {})
  }

  async #releasePrefetch(): Promise<void> {
    const fetching = this.#prefetch
    this.#prefetch = undefined
    await fetching?.then(
      (fetched) => this.#release(fetched),
      (error) => this.#report(error)
    )
  }

  async #release(fetched: Fetched): Promise<void> {
    if (fetched.jobs.length === 0) return
    const attempt = release(this.#work, fetched)
    this.#track(attempt, attempt.settled)
    await attempt.settled
  }

  /** Waits for a handler that timed out, so that no more than `localConcurrency` handlers run. */
  async #awaitOverrun({ attempt, timeoutSeconds }: Batch, running: Promise<void>): Promise<void> {
    if (this.#stop.signal.aborted) return
    const { session, name } = this.#work
    const message =
      `a handler on queue ${name} is still running after exceeding ${timeoutSeconds}s. This worker fetches nothing ` +
      'until it returns, so stop the handler when job.signal aborts.'
    const data = { queue: name, jobs: attempt.leases.map(({ job }) => job.id), expireInSeconds: timeoutSeconds }
    await warnAndStore(session, 'handler_overrun', message, data)
    await untilAborted(this.#stop.signal, running)
  }

  /** Returns the least time from the start of one fetch to the next: 0 unless a polling interval paces the loop. */
  async #pauseAfter(fetched: number): Promise<number> {
    const { session, name, options } = this.#work
    const { pollingIntervalSeconds, batchSize = 1, burstWhenBatchFull, burstWhenReadyExceeds } = options
    if (pollingIntervalSeconds === undefined) return 0
    if (session.host.config.useListenNotify && notifies(await session.cachedQueue(name))) return 0
    if (fetched < batchSize) return pollingIntervalSeconds
    if (burstWhenBatchFull && batchSize > 1) return 0
    if (burstWhenReadyExceeds === undefined) return pollingIntervalSeconds
    return (await session.cachedQueue(name)).status.ready_count > burstWhenReadyExceeds ? 0 : pollingIntervalSeconds
  }

  async #pause(milliseconds: number): Promise<void> {
    if (this.#notified || this.#stop.signal.aborted || milliseconds <= 0) return
    this.#wake = new AbortController()
    await sleep(milliseconds, this.#wake.signal)
    this.#wake = undefined
  }

  #report(cause: unknown): void {
    // A stop that timed out has closed the connection under a request.
    if (this.#abandoned && hasCode(cause, 'closed')) return
    const { session, name } = this.#work
    const { id } = this.wip
    const translated = translateError(cause, name)
    const { message, code } = translated as Error & { code?: string }
    const error = new Error(`${message} (Queue: ${name}, Worker: ${id})`, { cause: translated })
    this.wip.lastError = Object.assign(error, { code, queue: name, worker: id })
    this.wip.lastErrorOn = Date.now()
    session.host.events.emit('error', error)
  }
}
