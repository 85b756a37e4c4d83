/** The fetches of one `work()` call. Its idle loops wait together, and one fetch serves all of them. */

import { endOfTick, setImmediate } from '../../base/clock.js'
import type { JobFetchInput } from '../../wire/generated.js'
import type { JobFilter } from '../../wire/parts.js'
import { JOBS_PER_REQUEST, LONG_POLL } from '../../wire/request-limits.js'
import type { FetchControls, Fetched } from '../../worker/fetcher.js'
import { GRACE_MS } from '../../worker/settlement.js'
import type { Watch } from '../../worker/watcher.js'
import { lease, toFetchRequest } from '../fetch.js'
import { queueId } from '../names.js'
import { runSql } from '../sql.js'
import type { GroupConcurrencyConfig } from '../types/index.js'
import { groupLimit } from '../validation/work.js'
import type { Work } from './batch.js'
import type { LocalGroups } from './local-groups.js'

/** On a server without watches, a poll that skips groups is short, because one of them may free a slot meanwhile. */
const SHORT_POLL = '1s'
const NOTHING: Fetched = { jobs: [], sentAt: 0 }

interface Waiter {
  stopping: AbortSignal
  resolve(fetched: Fetched): void
  reject(error: unknown): void
}

export class Supply {
  readonly groups: LocalGroups
  readonly groupLimit: GroupConcurrencyConfig | undefined
  readonly #work: Work
  readonly #request: JobFetchInput
  readonly #filter: JobFilter
  readonly #batchSize: number
  readonly #loopsPerFetch: number
  readonly #watch: Watch
  readonly #unsubscribe: () => void
  #waiters: Waiter[] = []
  readonly #prefetching: Waiter[] = []
  /** The loops that the fetch in flight is for. */
  #serving: { waiters: Waiter[]; cancel: AbortController } | undefined
  #running = false
  #verified = false
  #loops: number

  constructor(work: Work, groups: LocalGroups) {
    const { session, name, options } = work
    this.#work = work
    this.groups = groups
    this.groupLimit = groupLimit(options.localGroupConcurrency)
    // pg-boss declares `ignoreStartAfter` for workers but does not apply it, which would defeat retry delays.
    const { max_jobs, include_metadata, ...filter } = toFetchRequest({ ...options, ignoreStartAfter: undefined })
    this.#filter = filter
    this.#batchSize = max_jobs
    this.#loopsPerFetch = Math.max(Math.floor(JOBS_PER_REQUEST / max_jobs), 1)
    this.#request = {
      include_metadata,
      grace: `${GRACE_MS / 1000}s`,
      settled_by_sql: options.transactional || undefined
    }
    this.#loops = options.localConcurrency ?? 1
    this.#watch = session.watchers.add(queueId(name), this.#loops, () => this.#currentFilter())
    this.#unsubscribe = groups.subscribe(() => this.#watch.refresh())
  }

  /** Fetches one batch without waiting. */
  fetch(stopping: AbortSignal): Promise<Fetched> {
    return this.#lease(this.#batchSize, undefined, { stopping })
  }

  /**
   * Fetches one batch just after the completions of this tick are sent, so that the fetch sees the keys and groups
   * that they free. Loops that finish together share the request.
   */
  prefetch(stopping: AbortSignal): Promise<Fetched> {
    return new Promise((resolve, reject) => {
      if (this.#prefetching.push({ stopping, resolve, reject }) > 1) return
      setImmediate(() => {
        while (this.#prefetching.length > 0) void this.#prefetchFor(this.#prefetching.splice(0, this.#loopsPerFetch))
      })
    })
  }

  /** Waits for a batch. If `stopping` aborts meanwhile, the batch may be empty. */
  next(stopping: AbortSignal): Promise<Fetched> {
    let waiter: Waiter
    const leave = () => this.#leave(waiter)
    stopping.addEventListener('abort', leave)
    return new Promise<Fetched>((resolve, reject) => {
      this.#waiters.push((waiter = { stopping, resolve, reject }))
      if (!this.#running) void this.#run()
    }).finally(() => stopping.removeEventListener('abort', leave))
  }

  /** Called when a loop has stopped. The last one unregisters the worker. */
  async detach(): Promise<void> {
    if (--this.#loops > 0) return
    this.#unsubscribe()
    await this.#watch.fetcher.drain()
    await this.#watch.close()
  }

  #leave(waiter: Waiter): void {
    if (this.#serving?.waiters.includes(waiter)) return this.#serving.cancel.abort()
    this.#waiters = this.#waiters.filter((other) => other !== waiter)
    waiter.resolve(NOTHING)
    if (this.#waiters.length === 0) this.#watch.withdraw()
  }

  async #run(): Promise<void> {
    this.#running = true
    for (await endOfTick(); this.#waiters.length > 0;) {
      try {
        if (await this.#watch.wait(this.#waiters.length * this.#batchSize)) await this.#serve()
      } catch (error) {
        for (const waiter of this.#waiters.splice(0)) waiter.reject(error)
      }
    }
    this.#running = false
  }

  /** Fetches for the loops that have waited longest. Those that get nothing keep their place. */
  async #serve(): Promise<void> {
    const waiters = this.#waiters.splice(0, this.#loopsPerFetch)
    if (waiters.length === 0) return
    const { signal } = (this.#serving = { waiters, cancel: new AbortController() }).cancel
    const poll = this.#currentFilter().ignore_groups?.length ? SHORT_POLL : LONG_POLL
    const wait = this.#work.session.connection.server.supports('watch') ? undefined : poll
    try {
      const controls = wait === undefined ? { stopping: signal } : { signal }
      const { jobs, sentAt } = await this.#lease(waiters.length * this.#batchSize, wait, controls)
      while (jobs.length > 0) waiters.shift()?.resolve({ jobs: jobs.splice(0, this.#batchSize), sentAt })
    } catch (error) {
      if (error !== signal.reason) throw error
    } finally {
      this.#serving = undefined
      for (const waiter of waiters) if (waiter.stopping.aborted) waiter.resolve(NOTHING)
      this.#waiters.unshift(...waiters.filter(({ stopping }) => !stopping.aborted))
    }
  }

  async #prefetchFor(waiters: Waiter[]): Promise<void> {
    const { stopping } = waiters[0]!
    try {
      const { jobs, sentAt } = await this.#lease(waiters.length * this.#batchSize, undefined, { stopping })
      for (const waiter of waiters) waiter.resolve({ jobs: jobs.splice(0, this.#batchSize), sentAt })
    } catch (error) {
      for (const waiter of waiters) {
        if (error === stopping.reason) waiter.resolve(NOTHING)
        else waiter.reject(error)
      }
    }
  }

  #currentFilter(): JobFilter {
    // The jobs of groups beyond the server's limit are fetched and released.
    const saturated = this.groupLimit && this.groups.saturated(this.groupLimit).slice(0, JOBS_PER_REQUEST)
    return { ...this.#filter, ignore_groups: saturated }
  }

  async #lease(maxJobs: number, wait: string | undefined, controls: FetchControls): Promise<Fetched> {
    const { session, name, options } = this.#work
    if (options.transactional && !this.#verified) {
      // With the wrong database, every job would use up its attempts.
      await runSql(session, session.host.db!, 'verify', await session.cachedQueue(name), [null])
      this.#verified = true
    }
    const request = { ...this.#request, ...this.#currentFilter(), max_jobs: maxJobs, wait }
    const fetched = await lease(this.#watch.fetcher, name, request, { ...controls, untraced: true })
    this.#watch.announce()
    return fetched
  }
}
