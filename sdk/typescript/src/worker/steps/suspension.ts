/**
 * A suspension that may prove early. The worker cannot see that a branch awaits something else, such as a query. If one
 * goes on after all, the job is woken, and from then on it lingers for long enough before it is suspended.
 */

import { endOfTick, now } from '../../base/clock.js'
import { messageOf } from '../../base/errors.js'
import { errorsIn } from '../../base/stored-error.js'
import { SuspendedError } from './errors.js'
import type { Journal } from './types.js'

/** A job that may have such a branch runs once more after this long, in case its worker ends before the wake. */
export const RECHECK_MS = 60_000
const LINGER_MARGIN_MS = 1000
/** A branch that still ends with each abort of the signal, after this long, waits for nothing else. */
const ABORTED_LINGER_MAX_MS = 30_000

export class Suspension {
  readonly reason = new SuspendedError('the job is suspended, and its handler will run again')
  /** Whether `reason` is thrown into the handler. */
  readonly unwinds: boolean
  readonly #journal: Journal
  readonly #lingerMs: number
  readonly #startedAt = now()
  /** `unwinding` lasts for the tick in which the handler gets `reason`. */
  #state: 'unwinding' | 'watching' | 'closed' = 'watching'

  constructor(journal: Journal, lingerMs: number, unwinds: boolean) {
    this.#journal = journal
    this.#lingerMs = lingerMs
    this.unwinds = unwinds
    if (!unwinds) return
    this.#state = 'unwinding'
    void endOfTick().then(() => {
      if (this.#state === 'unwinding') this.#state = 'watching'
    })
  }

  /** Notes that the job runs again anyway. */
  close(): void {
    this.#state = 'closed'
  }

  /** Notes that the handler has gone on. `subject` is what it has reached. */
  noteActivity(subject: string): void {
    if (this.#state !== 'watching') return
    const delayMs = now() - this.#startedAt
    const warn = (detail = '') =>
      this.#journal.warn(`${subject} was reached after the job was suspended${detail}; put what precedes it in a step`)
    if (this.#isReaction(delayMs) || this.#lingerMs >= this.#journal.timeoutMs) return warn()
    this.close()
    const lingerMs = Math.min(2 * (this.#lingerMs + delayMs) + LINGER_MARGIN_MS, this.#journal.timeoutMs)
    this.#journal.wake(lingerMs).catch((error: unknown) => warn(`, and it could not be woken (${messageOf(error)})`))
  }

  /** What the suspension itself causes, in a `catch` or by the signal, follows it however long the job has lingered. */
  #isReaction(delayMs: number): boolean {
    if (this.unwinds) return delayMs < this.#lingerMs / 2
    return delayMs < LINGER_MARGIN_MS && this.#lingerMs >= ABORTED_LINGER_MAX_MS
  }
}

/** A library such as signal-exit can put an earlier `process.emit` back. */
let ignoringEmit: unknown
const stopReasons = new WeakSet<Error>()

/**
 * A stop also unwinds a branch that the handler has yet to await, whose promise the worker cannot reach. Its rejection
 * would end the process. A listener would not do: it disables Node's default for other errors, and the application's own
 * listener could still exit. `stopReason` is what steps throw instead of a `SuspendedError` after a stop's timeout.
 */
export function ignoreUnhandledSuspensions(stopReason?: Error): void {
  if (stopReason) stopReasons.add(stopReason)
  if (process.emit === ignoringEmit) return
  const emit = process.emit.bind(process) as (...args: unknown[]) => boolean
  const isIgnored = ([event, reason]: unknown[]) =>
    event === 'unhandledRejection' &&
    errorsIn(reason).some((error) => error instanceof SuspendedError || stopReasons.has(error as Error))
  ignoringEmit = (...args: unknown[]) => isIgnored(args) || emit(...args)
  Reflect.set(process, 'emit', ignoringEmit)
}
