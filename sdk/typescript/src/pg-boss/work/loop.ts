/** One worker loop: it fetches a batch, runs it and repeats. Every job that it leases is settled or released. */

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type * as wire from '../../wire.js'
import { translateError } from '../errors.js'
import { lease, toFetchRequest } from '../fetch.js'
import { chunks } from '../paging.js'
import { notifies } from '../queues.js'
import { runSql } from '../sql.js'
import type { GroupConcurrencyConfig, WipData } from '../types/index.js'
import { groupLimit } from '../validation/work.js'
import { Batch, GRACE_SECONDS, type Work } from './batch.js'
import type { LocalGroups } from './local-groups.js'

const LONG_POLL = '20s'
/** A poll that skips groups is short, because one of them may free a slot meanwhile. */
const SHORT_POLL = '1s'
const PAUSE_AFTER_ERROR_SECONDS = 2

export class Loop {
  readonly wip: WipData
  /** Resolves when the loop has stopped. Rejects only if an `error` event has no listener. */
  readonly done: Promise<void>
  readonly #work: Work
  readonly #request: wire.FetchRequest
  readonly #groups: LocalGroups
  readonly #groupLimit: GroupConcurrencyConfig | undefined
  readonly #onActivity: () => void
  readonly #stop = new AbortController()
  /** Ends the pause between two fetches. */
  #wake: AbortController | undefined
  #notified = false
  #abandoned = false
  #verified = false
  #batch: Batch | undefined
  /** The next fetch, if it was sent together with the previous batch's completion. */
  #prefetch: Promise<wire.FetchedJob[]> | undefined

  constructor(work: Work, workId: string | undefined, groups: LocalGroups, onActivity: () => void) {
    const { name, options } = work
    const id = randomUUID()
    this.#work = work
    this.#groups = groups
    this.#groupLimit = groupLimit(options.localGroupConcurrency)
    this.#onActivity = onActivity
    // pg-boss declares `ignoreStartAfter` for workers but does not apply it, which would defeat retry delays.
    const request = toFetchRequest({ ...options, ignoreStartAfter: undefined })
    this.#request = { ...request, grace: `${GRACE_SECONDS}s`, settled_by_sql: options.transactional || undefined }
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

  /** Stops the loop after its current batch. */
  stop(): void {
    if (this.wip.state === 'active') this.wip.state = 'stopping'
    this.#stop.abort()
    this.#wake?.abort()
  }

  /** Fails the current batch without waiting for its handler. */
  abandon(): void {
    this.#abandoned = true
    this.#batch?.abandon()
  }

  async #run(): Promise<void> {
    // The first fetch does not wait, so that `work()` followed by `stop()` still runs a job that was ready.
    let idle = false
    while (!this.#stop.signal.aborted) {
      const started = performance.now()
      let pauseSeconds: number
      this.#notified = false
      try {
        const fetching: Promise<wire.FetchedJob[]> = this.#prefetch ?? this.#fetch(idle)
        this.#prefetch = undefined
        const jobs = await fetching
        this.wip.lastFetchedOn = Date.now()
        if (jobs.length > 0) await this.#process(jobs)
        pauseSeconds = await this.#pauseAfter(jobs.length)
        idle = jobs.length === 0 && pauseSeconds === 0
      } catch (error) {
        if (error !== this.#stop.signal.reason) this.#report(error)
        pauseSeconds = this.#work.options.pollingIntervalSeconds ?? PAUSE_AFTER_ERROR_SECONDS
        await this.#releasePrefetch()
      }
      if (pauseSeconds > 0) await this.#pause(pauseSeconds * 1000 - (performance.now() - started))
    }
    await this.#releasePrefetch()
    this.wip.state = 'stopped'
  }

  /** Only an idle loop long-polls: a busy one shares a connection with other calls, which is cheaper. */
  async #fetch(idle: boolean): Promise<wire.FetchedJob[]> {
    const { session, name, options } = this.#work
    if (options.transactional && !this.#verified) {
      // With the wrong database, every job would use up its attempts.
      await runSql(session, session.host.db!, 'verify', await session.cachedQueue(name), [null])
      this.#verified = true
    }
    const ignore_groups = this.#groupLimit && this.#groups.saturated(this.#groupLimit)
    const wait = idle ? (ignore_groups?.length ? SHORT_POLL : LONG_POLL) : undefined
    return lease(session, name, { ...this.#request, ignore_groups, wait }, this.#stop.signal)
  }

  async #process(leased: wire.FetchedJob[]): Promise<void> {
    const limit = this.#groupLimit
    const admitted = limit ? leased.filter((job) => this.#groups.admit(job, limit)) : leased
    let batch: Batch | undefined
    try {
      if (admitted.length < leased.length) await this.#release(leased.filter((job) => !admitted.includes(job)))
      if (this.#abandoned) await this.#release(admitted)
      else if (admitted.length > 0) await this.#runBatch((batch = new Batch(this.#work, admitted)))
    } finally {
      if (batch?.running) await this.#awaitOverrun(batch)
      // A handler that was left running still occupies its groups.
      const free = (): void => admitted.forEach((job) => limit && this.#groups.release(job))
      if (batch?.running) void batch.running.then(free)
      else free()
    }
  }

  async #runBatch(batch: Batch): Promise<void> {
    const { wip } = this
    const started = (wip.lastJobStartedOn = Date.now())
    wip.count = batch.jobs.length
    this.#batch = batch
    try {
      this.#onActivity()
    } finally {
      await batch
        .run(() => this.#startPrefetch())
        .finally(() => {
          this.#batch = undefined
          wip.count = 0
          wip.lastJobEndedOn = Date.now()
          wip.lastJobDuration = wip.lastJobEndedOn - started
        })
    }
    this.#onActivity()
  }

  /** Lets the server commit a completion and the next lease together. The next handler still starts after both. */
  #startPrefetch(): void {
    if (this.#work.options.pollingIntervalSeconds !== undefined || this.#groupLimit || this.#stop.signal.aborted) return
    // The delay sends the completion first, so that the fetch sees the key or group that it frees.
    this.#prefetch = new Promise((resolve) => setImmediate(resolve)).then(() => this.#fetch(false))
    this.#prefetch.catch(() => {})
  }

  async #releasePrefetch(): Promise<void> {
    const fetching = this.#prefetch
    this.#prefetch = undefined
    await fetching?.then((jobs) => this.#release(jobs)).catch((error) => this.#report(error))
  }

  /** Returns jobs to the queue without using an attempt. */
  async #release(jobs: wire.FetchedJob[]): Promise<void> {
    for (const chunk of chunks(jobs.map(({ id, lease_generation }) => ({ id, lease_generation })))) {
      await this.#work.session.post(this.#work.name, 'release', { jobs: chunk }, true)
    }
  }

  /** Waits for a handler that timed out, so that no more than `localConcurrency` handlers run. */
  async #awaitOverrun({ running, jobs, timeoutSeconds }: Batch): Promise<void> {
    if (this.#stop.signal.aborted) return
    const { session, name } = this.#work
    const message =
      `a handler on queue ${name} is still running after exceeding ${timeoutSeconds}s. This worker fetches nothing ` +
      'until it returns, so stop the handler when job.signal aborts.'
    const data = { queue: name, jobs: jobs.map((job) => job.id), expireInSeconds: timeoutSeconds }
    session.warn('handler_overrun', message, data)
    await new Promise<void>((resolve) => {
      const end = (): void => {
        this.#stop.signal.removeEventListener('abort', end)
        resolve()
      }
      this.#stop.signal.addEventListener('abort', end)
      if (this.#stop.signal.aborted) end()
      void running?.then(end)
    })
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
    await sleep(milliseconds, undefined, this.#wake).catch(() => {})
    this.#wake = undefined
  }

  #report(cause: unknown): void {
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
