/**
 * A suspension, which can come too early: the worker cannot see that a parallel branch awaits other I/O, such as a
 * query. If that branch goes on, the job is woken, and its later runs linger (stay idle) for longer before they
 * suspend.
 */

import { endOfTick, now } from '../../base/clock.js'
import { messageOf } from '../../base/errors.js'
import { errorsIn } from '../../base/stored-error.js'
import { SuspendedError } from './errors.js'
import type { Journal } from './types.js'

/** A job that may have such a branch runs again after this long, in case its worker exits before it can wake it. */
export const RECHECK_MS = 60_000
const LINGER_MARGIN_MS = 1000
/** Once a job lingers this long, activity just after a suspension is taken for a reaction to the aborted signal. */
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

  /** Stops watching for activity, because the job runs again anyway. */
  close(): void {
    this.#state = 'closed'
  }

  /** Wakes the job, because a branch has gone on and reached `subject`. If lingering cannot help, it only warns. */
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

  /** Returns whether the suspension itself caused the activity, through a `catch` or the aborted signal. */
  #isReaction(delayMs: number): boolean {
    if (this.unwinds) return delayMs < this.#lingerMs / 2
    return delayMs < LINGER_MARGIN_MS && this.#lingerMs >= ABORTED_LINGER_MAX_MS
  }
}

/** Our wrapper of `process.emit`. It is installed again if a library such as signal-exit has replaced it. */
let ignoringEmit: unknown
const stopReasons = new WeakSet<Error>()

/**
 * Keeps the rejections that a stopping worker causes from ending the process. A handler can start an async function
 * that calls a step, and await it only later. When the stop rejects that step, the function's promise rejects too, and
 * the worker has no reference with which to catch it. This wraps `process.emit`, because an `unhandledRejection`
 * listener would disable Node's default for other errors, and the application's own listener could still exit.
 * `stopReason` is what steps throw instead of a `SuspendedError` after a stop's timeout.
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
