/**
 * Leases the batches of one queue. It waits without leasing, so that a frozen or departed host takes no batch. The
 * server decides when a batch is due and enforces concurrency over all hosts.
 */

import { sleep } from '../../base/clock.js'
import { messageOf, MillpondError } from '../../base/errors.js'
import { LONG_POLL } from '../../wire/request-limits.js'
import type { Watch } from '../../worker/watcher.js'
import type { Consumer } from '../api.js'
import { BatchRun, type BatchContext, type RunOptions } from './batch.js'
import type { Parking } from './parking.js'

/** The pause after a failed lease, and after a batch that could not run, which would otherwise repeat at once. */
const PAUSE_MS = 1000
/** The pause after a crash doubles between these, so that a crash loop does not dead-letter a backlog in seconds. */
const CRASH_PAUSE_MS = { first: 250, last: 60_000 }
const LOST_RESPONSE = 'has an unknown outcome; if it took a batch, that is delivered again when its lease expires'

export interface ConsumerContext extends BatchContext {
  version: number
  /** Aborts when the version is replaced or the host stops. */
  retired: AbortSignal
  /** Undefined if the app always stays loaded. */
  parking: Parking | undefined
  /** Asks the server whether this is the current version. */
  isCurrent(): Promise<boolean>
  /** Called when the server reports that another version is current. */
  onOutdated(): void
  /** Keeps the version running until `work` has settled. */
  track(work: Promise<unknown>): void
}

/** Resolves once the version is retired and no lease call is in flight. */
export function consume(context: ConsumerContext, consumer: Consumer): Promise<void> {
  return new QueueConsumer(context, consumer).consume()
}

class QueueConsumer {
  readonly #context: ConsumerContext
  readonly #consumer: Consumer
  readonly #watch: Watch
  /** Whether the last lease returned a batch, so that another is likely. */
  #backlog = false
  #running = 0
  #crashes = 0
  #onFreeSlot: (() => void) | undefined
  #lastFailure: string | undefined

  constructor(context: ConsumerContext, consumer: Consumer) {
    const { api, version } = context
    this.#context = context
    this.#consumer = consumer
    this.#watch = api.watchers.add(consumer.queue, consumer.max_concurrency, () => ({ version }))
  }

  async consume(): Promise<void> {
    const { retired, log } = this.#context
    this.#watch.announce()
    const withdraw = () => this.#watch.withdraw()
    retired.addEventListener('abort', withdraw)
    while (!retired.aborted) {
      try {
        await this.#step()
      } catch (error) {
        // The host's poll reports outages, once for all queues.
        const quiet = retired.aborted || (error instanceof MillpondError && error.retryable)
        if (!quiet && messageOf(error) !== this.#lastFailure) {
          this.#lastFailure = messageOf(error)
          log(`cannot lease from ${this.#consumer.queue}: ${this.#lastFailure}; retrying`)
        }
        await this.#pause()
      }
    }
    retired.removeEventListener('abort', withdraw)
    await this.#watch.close()
  }

  async #step(): Promise<void> {
    const { parking } = this.#context
    if (this.#running >= this.#consumer.max_concurrency) return new Promise((resolve) => (this.#onFreeSlot = resolve))
    if (!this.#backlog && !(await this.#watch.wait(1))) return
    this.#backlog = false
    // On a server without watches, only a lease shows that a batch is due.
    if (!parking || !this.#context.api.connection.server.supports('watch')) return void (await this.#lease({}))
    // A deploy also ends the wait, and must not wake the old version.
    if (parking.isParked && !(await this.#context.isCurrent())) return this.#reportOutdated()
    // Further batches load their threads side by side, so that a burst does not wait for one load after another.
    const leasing = this.#running === 0 ? this.#loadAndLease() : this.#lease({ excludesLoad: true })
    parking.hold(leasing)
    await leasing
  }

  /** Loads first, so that waking takes no time from the lease. A failed load still ends a batch, which alerts count. */
  async #loadAndLease(): Promise<void> {
    const { pool, retired } = this.#context
    retired.throwIfAborted()
    const thread = pool.take()
    const end = () => thread.end('the version was retired')
    retired.addEventListener('abort', end)
    await thread.loaded.catch(() => {})
    retired.removeEventListener('abort', end)
    let started = false
    try {
      started = !retired.aborted && (await this.#lease({ thread }))
    } finally {
      if (!started) pool.put(thread)
    }
  }

  /** Returns whether it has started a batch. */
  async #lease(options: RunOptions): Promise<boolean> {
    const { api, version, retired } = this.#context
    const wait = api.connection.server.supports('watch') ? '0s' : LONG_POLL
    const lease = await api
      .lease(this.#consumer.queue, version, wait, retired)
      .catch((error: unknown) => this.#noteLostResponse(error))
    this.#backlog = lease.batch !== undefined
    this.#lastFailure = undefined
    if (!lease.batch) {
      if (lease.current_version !== version) await this.#reportOutdated()
      return false
    }
    const batch = new BatchRun(this.#context, lease)
    const skipped = { outcome: 'skipped', reason: `version ${version} was stopping` } as const
    this.#context.track(retired.aborted ? batch.settle(skipped) : this.#run(batch, options))
    return !retired.aborted
  }

  async #run(batch: BatchRun, options: RunOptions): Promise<void> {
    this.#running += 1
    const run = batch.run(options)
    this.#context.parking?.hold(run)
    const ending = await run
    // The next lease does not wait for the settlement, so that the two can share a commit.
    this.#context.track(batch.settle(ending))
    if (ending.outcome === 'error' || ending.outcome === 'skipped') await this.#pause()
    const crashes = ending.outcome === 'lost' ? this.#crashes + 1 : 0
    this.#crashes = crashes
    if (crashes > 0) await this.#pause(Math.min(CRASH_PAUSE_MS.first * 2 ** (crashes - 1), CRASH_PAUSE_MS.last))
    // The thread may have ended, and a lease on a guess would load another for nothing.
    if (this.#context.parking && ending.outcome !== 'ok') this.#backlog = false
    this.#running -= 1
    this.#onFreeSlot?.()
  }

  /** A batch's lease call cannot be abandoned, so the log has to explain why the queue may stall. */
  #noteLostResponse(error: unknown): never {
    const isUnknown = error instanceof MillpondError && error.retryable && error.effect === 'unknown'
    if (isUnknown && this.#lastFailure !== LOST_RESPONSE) {
      this.#lastFailure = LOST_RESPONSE
      this.#context.log(`a lease from ${this.#consumer.queue} ${LOST_RESPONSE}`)
    }
    throw error
  }

  #reportOutdated(): Promise<void> {
    this.#context.onOutdated()
    return this.#pause()
  }

  #pause(delayMs = PAUSE_MS): Promise<void> {
    return sleep(delayMs, this.#context.retired)
  }
}
