/**
 * Leases the batches of one queue. It waits without leasing, so that a frozen or departed host takes no batch. The
 * server decides when a batch is due and enforces concurrency over all hosts.
 */

import { setTimeout as sleep } from 'node:timers/promises'

import { messageOf, MillpondError } from '../../errors.js'
import { LONG_POLL } from '../../request-limits.js'
import type { Consumer } from '../api.js'
import { BatchRun, type BatchContext } from './batch.js'

/** The pause after a failed lease, and after a batch that could not run, which would otherwise repeat at once. */
const PAUSE_MS = 1000
/** The pause after a crash doubles between these, so that a crash loop does not dead-letter a backlog in seconds. */
const CRASH_PAUSE_MS = { first: 250, last: 60_000 }
const LOST_RESPONSE = 'has an unknown outcome; if it took a batch, that is delivered again when its lease expires'

export interface ConsumerContext extends BatchContext {
  version: number
  /** Aborts when the version is replaced or the host stops. */
  retired: AbortSignal
  /** Called when the server reports that another version is current. */
  onOutdated(): void
  /** Keeps the version running until `work` has settled. */
  track(work: Promise<unknown>): void
}

/** Resolves once the version is retired and no lease call is in flight. */
export async function consume(context: ConsumerContext, { queue, max_concurrency }: Consumer): Promise<void> {
  const { api, version, retired, log } = context
  const pause = (delayMs = PAUSE_MS) => sleep(delayMs, undefined, { signal: retired }).catch(() => {})
  const watch = api.watchers.add(queue, max_concurrency, () => ({ version }))
  watch.announce()
  const withdraw = () => watch.withdraw()
  retired.addEventListener('abort', withdraw)
  /** Whether the last lease returned a batch, so that another is likely. */
  let backlog = false
  let running = 0
  let crashes = 0
  let wake: (() => void) | undefined
  let lastFailure: string | undefined

  async function run(batch: BatchRun): Promise<void> {
    running += 1
    const ending = await batch.run()
    // The next lease does not wait for the settlement, so that the two can share a commit.
    context.track(batch.settle(ending))
    if (ending.outcome === 'error' || ending.outcome === 'skipped') await pause()
    crashes = ending.outcome === 'lost' ? crashes + 1 : 0
    if (crashes > 0) await pause(Math.min(CRASH_PAUSE_MS.first * 2 ** (crashes - 1), CRASH_PAUSE_MS.last))
    running -= 1
    wake?.()
  }

  /** A batch's lease call cannot be abandoned, so the log has to explain why the queue may stall. */
  function noteLostResponse(error: unknown): never {
    const isUnknown = error instanceof MillpondError && error.retryable && error.effect === 'unknown'
    if (isUnknown && lastFailure !== LOST_RESPONSE) {
      lastFailure = LOST_RESPONSE
      log(`a lease from ${queue} ${LOST_RESPONSE}`)
    }
    throw error
  }

  while (!retired.aborted) {
    if (running >= max_concurrency) {
      await new Promise<void>((resolve) => (wake = resolve))
      continue
    }
    try {
      if (!backlog && !(await watch.wait(1))) continue
      backlog = false
      const wait = watch.fetcher.supported ? '0s' : LONG_POLL
      const lease = await api.lease(queue, version, wait, retired).catch(noteLostResponse)
      backlog = lease.batch !== undefined
      lastFailure = undefined
      if (lease.batch) {
        const batch = new BatchRun(context, lease)
        const skipped = { outcome: 'skipped', reason: `version ${version} was stopping` } as const
        context.track(retired.aborted ? batch.settle(skipped) : run(batch))
      } else if (lease.current_version !== version) {
        context.onOutdated()
        await pause()
      }
    } catch (error) {
      // The host's poll reports outages, once for all queues.
      const quiet = retired.aborted || (error instanceof MillpondError && error.retryable)
      if (!quiet && messageOf(error) !== lastFailure) {
        lastFailure = messageOf(error)
        log(`cannot lease from ${queue}: ${lastFailure}; retrying`)
      }
      await pause()
    }
  }
  retired.removeEventListener('abort', withdraw)
  await watch.close()
}
