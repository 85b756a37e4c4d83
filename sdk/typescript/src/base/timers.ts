/** The SDK's clock and timers on any runtime. They are the global ones, until clock.ts binds Node's. */

/** The longest delay of a Node timer. */
export const TIMER_MAX_MS = 2 ** 31 - 1
/** A timer that fires this late shows that the process was blocked. */
const BLOCKED_MS = 1000

export let setTimeout = globalThis.setTimeout.bind(globalThis)
export let clearTimeout = globalThis.clearTimeout.bind(globalThis)

/** Returns the monotonic time in milliseconds. */
export let now = (): number => performance.now()

/** Replaces the clock of the whole SDK. */
export function useClock(clock: Pick<typeof globalThis, 'setTimeout' | 'clearTimeout'> & { now: () => number }): void {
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
