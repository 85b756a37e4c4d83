/** Runs one leased batch in a thread, and settles it. */

import { clearTimeout as clearTimer, now, setTimer, until, untilAborted } from '../../base/clock.js'
import { hasCode, messageOf } from '../../base/errors.js'
import { redactText } from '../../base/stored-error.js'
import { reachesServer } from '../../http/connection.js'
import { persist, STOP_MARGIN_MS } from '../../http/retry.js'
import type { AppApi, Batch, LeasedBatch, LeaseResponse, Settlement } from '../api.js'
import { Decisions } from './decisions.js'
import { oneLine, type Log } from './log.js'
import type { BatchInput, Ending, RuntimeMethods } from './protocol.js'
import type { Pool } from './thread/pool.js'
import type { Thread } from './thread/thread.js'

/** How much longer than the handler's timeout a lease lasts. */
const LEASE_MARGIN_MS = 5000
/** How long before the end of its lease a handler is ended, so that its acks can still be stored. */
const SETTLE_MARGIN_MS = 1000
const TOO_LATE: Ending = {
  outcome: 'skipped',
  reason: 'the lease may have ended before the handler could start'
}
/** The longest load after which the handler's whole timeout still fits into the lease, with time to spare. */
const LOAD_MARGIN_MS = 2000
const SLOW_LOAD: Ending = { outcome: 'skipped', reason: 'loading the code took too much of the lease' }
/** In characters, of up to 3 bytes each. The server accepts 4,096 bytes. */
const REASON_MAX = 1024

export interface BatchContext {
  api: AppApi
  pool: Pool<RuntimeMethods>
  log: Log
  /** Removes the values of the app's secrets. */
  redact: (text: string) => string
  /** Aborts when a stopping host no longer waits for handlers. */
  abandoned: AbortSignal
}

export interface RunOptions {
  /** A thread of the pool, to which the run returns it. Default: the run takes one. */
  thread?: Thread<RuntimeMethods>
  /** Starts the handler's timeout once the code has loaded, and skips the batch if its lease is too short for that. */
  excludesLoad?: boolean
}

export class BatchRun {
  readonly #context: BatchContext
  readonly #lease: LeasedBatch & { text: string }
  readonly #decisions: Decisions
  readonly #timeoutMs: number
  /** Until this time, the lease is certainly held. */
  readonly #startBy: number
  /** It comes before the handler's timeout only if the response with the lease was late. */
  readonly #endBy: number

  constructor(context: BatchContext, lease: LeasedBatch & LeaseResponse) {
    this.#context = context
    this.#lease = lease
    this.#decisions = Decisions.forMessages(lease.messages.length)
    this.#timeoutMs = parseFloat(lease.timeout) * 1000
    const usableMs = this.#timeoutMs + LEASE_MARGIN_MS - SETTLE_MARGIN_MS
    this.#startBy = lease.sentAt + usableMs
    this.#endBy = lease.waitedUntil + usableMs
  }

  /** Runs the handler in a thread of its own, so that ending the thread affects no other batch. */
  async run({ thread = this.#context.pool.take(), excludesLoad }: RunOptions): Promise<Ending> {
    const { pool, abandoned } = this.#context
    const startedAt = now()
    const interrupted = new AbortController()
    const interrupt = (ending: Ending & { reason: string }) => {
      interrupted.abort(ending)
      thread.end(ending.reason)
    }
    const timeout = { outcome: 'timeout', reason: `still running after ${this.#timeoutMs / 1000} s` } as const
    const timer = setTimeout(() => interrupt(timeout), this.#timeoutMs)
    // A batch's lease cannot be extended, and the server delivers its messages again once it has ended.
    const expiry = { outcome: 'lost', reason: 'the lease was ending before the handler finished' } as const
    const leaseTimer = setTimer(this.#endBy, () => interrupt(expiry))
    const abandon = () => interrupt({ outcome: 'lost', reason: 'the host stopped' })
    abandoned.addEventListener('abort', abandon)

    let dispatched = false
    try {
      await thread.loaded
      if (excludesLoad && now() - startedAt > LOAD_MARGIN_MS) return SLOW_LOAD
      if (excludesLoad) timer.refresh()
      const downloads = await this.#download(interrupted.signal)
      if (now() >= this.#startBy) return TOO_LATE
      dispatched = true
      const input = { lease: this.#lease.text, downloads, decisions: this.#decisions.memory }
      return await thread.call('queue', input, [...downloads.values()])
    } catch (error) {
      const ending = interrupted.signal.reason as Ending | undefined
      if (this.#decisions.started) return ending ?? { outcome: 'lost', reason: messageOf(error) }
      if (ending === expiry) return TOO_LATE
      // The messages are not to blame if the handler never saw them.
      const outcome = dispatched || abandoned.aborted ? 'skipped' : 'error'
      return { outcome, reason: messageOf(error) }
    } finally {
      clearTimeout(timer)
      clearTimer(leaseTimer)
      abandoned.removeEventListener('abort', abandon)
      pool.put(thread)
    }
  }

  /** Logs the ending unless it is a plain success, and reports it to the server with the handler's decisions. */
  async settle({ outcome, reason }: Ending): Promise<void> {
    const { log, redact } = this.#context
    const { batch, messages } = this.#lease
    const name = `batch ${batch.batch} of ${batch.queue}`
    reason &&= oneLine(redactText(redact(reason)).slice(0, REASON_MAX))
    if (reason !== undefined) log(`${name}: ${outcome}: ${reason}`)
    const lists = this.#decisions.lists(messages)
    const logLoss = () => log(`lost the lease of ${name}, so its messages will be delivered again`)
    try {
      const { acked } = await this.#post({ outcome, reason, ...lists })
      // The server takes `lost` for a repeat if the lease has expired, and then ignores the acks.
      if (outcome === 'lost' && acked < lists.acks.length) logLoss()
    } catch (error) {
      if (hasCode(error, 'lease_stale')) return logLoss()
      log(`${name} was not settled, so its messages will be delivered again: ${messageOf(error)}`)
    }
  }

  async #download(signal: AbortSignal): Promise<BatchInput['downloads']> {
    const downloads = new Map<string, ArrayBuffer>()
    for (const { id, data_url: url } of this.#lease.messages) {
      if (url === undefined) continue
      const payload = await this.#context.api.download(url, signal).catch((cause: unknown) => {
        const reason = signal.aborted ? (signal.reason as Ending).reason : messageOf(cause)
        throw new Error(`cannot download the payload of message ${id}: ${reason}`, { cause })
      })
      downloads.set(id, new Uint8Array(payload).buffer)
    }
    return downloads
  }

  /** Retries until the server responds, or until shortly after a stopping host has abandoned its handlers. */
  async #post(settlement: Settlement): Promise<Batch> {
    const { api, abandoned } = this.#context
    let givenUp = false
    const posting = persist(() => api.settle(this.#lease.batch, settlement), {
      othersPass: () => reachesServer(api.connection),
      onFailure: (error) => {
        if (givenUp) throw error
      }
    })
    await untilAborted(abandoned, posting)
    givenUp = !(await until(now() + STOP_MARGIN_MS, posting))
    if (givenUp) throw new Error('the host stopped before the server responded')
    return posting
  }
}
