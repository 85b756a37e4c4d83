/** The SDK's clock and timers. They are bound at load, so an application's fake timers do not stop or advance them. */

import { performance } from 'node:perf_hooks'
import * as timers from 'node:timers'

/** The longest delay of a Node timer. */
export const TIMER_MAX_MS = 2 ** 31 - 1
/** A timer that fires this late shows that the process was blocked. */
const BLOCKED_MS = 1000

export const { setImmediate } = timers
export let { setTimeout, clearTimeout } = timers

/** Returns the monotonic time in milliseconds. */
export let now = (): number => performance.now()

/** Replaces the clock of the whole SDK, for its own tests. */
export function useClock(clock: Pick<typeof timers, 'setTimeout' | 'clearTimeout'> & { now: () => number }): void {
  now = clock.now
  setTimeout = clock.setTimeout
  clearTimeout = clock.clearTimeout
}

/** Calls `callback` once `now()` has reached `time`. */
export function setTimer(time: number, callback: () => void): NodeJS.Timeout {
  // Node truncates its clock to milliseconds, so a timer can fire up to 1 ms early.
  return setTimeout(callback, Math.min(Math.max(Math.ceil(time - now()) + 1, 0), TIMER_MAX_MS))
}

/**
 * Calls `expire` at `deadline`, unless the returned function is called first. A process that was blocked past the
 * deadline first gets time to read the responses that arrived meanwhile.
 */
export function setDeadline(deadline: number, expire: () => void): () => void {
  let timer = setTimer(deadline, () => {
    if (now() - deadline < BLOCKED_MS) expire()
    else timer = setTimeout(expire, BLOCKED_MS)
  })
  return () => clearTimeout(timer)
}

/** Resolves after `delayMs`, or as soon as `signal` aborts. */
export function sleep(delayMs: number, signal?: AbortSignal): Promise<void> {
  if (signal?.aborted) return Promise.resolve()
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', end)
      resolve()
    }
    const timer = setTimer(now() + delayMs, end)
    signal?.addEventListener('abort', end)
  })
}

/** Waits for `work` until `deadline`, and returns whether it ended. With `unref`, the process can exit meanwhile. */
export async function until(deadline: number, work: Promise<unknown>, { unref = false } = {}): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined
  const late = new Promise<boolean>((resolve) => (timer = setTimer(deadline, () => resolve(false))))
  if (unref) timer?.unref()
  try {
    return await Promise.race([work.then(() => true), late])
  } finally {
    clearTimeout(timer)
  }
}

/** Waits for `work`, but resolves with nothing as soon as `signal` aborts. */
export function untilAborted<T>(signal: AbortSignal, work: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const giveUp = () => resolve(undefined)
    if (signal.aborted) giveUp()
    signal.addEventListener('abort', giveUp)
    void work.then(resolve, reject).finally(() => signal.removeEventListener('abort', giveUp))
  })
}

const nextTick = process.nextTick.bind(process)

/** Resolves after all pending promise callbacks, which may add calls, and before any I/O or timer. */
export function endOfTick(): Promise<void> {
  return new Promise((resolve) => void Promise.resolve().then(() => nextTick(resolve)))
}

/** Calls an application's listener outside the caller's stack, so that one that throws cannot end a worker. */
export function defer(listener: () => void): void {
  nextTick(listener)
}

let probed: { setImmediate: unknown; fake: boolean } | undefined

/** Returns whether the global timers are a test's fakes. A tracing library's wrapper still returns Node's handle. */
export function globalTimersAreFake(): boolean {
  if (probed?.setImmediate !== globalThis.setImmediate) {
    const handle: unknown = globalThis.setImmediate(() => {})
    globalThis.clearImmediate(handle as NodeJS.Immediate)
    const fake = (Object(handle) as object).constructor?.name !== 'Immediate'
    probed = { setImmediate: globalThis.setImmediate, fake }
  }
  return probed.fake
}
