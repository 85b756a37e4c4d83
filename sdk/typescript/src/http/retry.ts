/** When a worker repeats a request. */

import { hasCode, MillpondError } from '../base/errors.js'
import { now, sleep } from '../base/timers.js'

/** Below a third of the shortest heartbeat, which is all the time that a restarted server has to allow. */
export const RETRY_MS = 250
/** How long one try waits for a response. It is half of the time that a restarted server allows without a heartbeat. */
export const TRY_TIMEOUT_MS = 5000
/** How long a proxy may refuse one request while others pass. It then has a rule against that request. */
const PROXY_RULE_MS = 30_000
/** How long a stop waits past its timeout for the server to take back the jobs of aborted handlers. */
export const STOP_MARGIN_MS = 1000
/** How long a server that lacks a route or a field is not asked again. */
export const PROBE_INTERVAL_MS = 60_000

/** Returns the timeout of one try with a body of this length, which allows for 100 kB per second. */
export function tryTimeoutMs(bodyLength: number, baseMs = TRY_TIMEOUT_MS): number {
  return baseMs + Math.floor(bodyLength / 100_000) * 1000
}

/** Waits until the next retry. All retries of a process fall on the same ticks, so that they can share requests. */
export function pauseBeforeRetry(signal?: AbortSignal): Promise<void> {
  return sleep(RETRY_MS - (now() % RETRY_MS), signal)
}

/** Returns how long a proxy's rate limit delays a worker's next fetch or watch. It is capped, so that the worker stays listed. */
export function proxyDelayMs(error: MillpondError): number {
  return error.code === 'unexpected_response' ? Math.min(error.retryAfterMs ?? 0, TRY_TIMEOUT_MS) : 0
}

/**
 * Returns whether a request that is safe to repeat may succeed later. Beyond retryable errors, that includes internal
 * errors and a proxy's error pages, because giving up would cost a job its attempt.
 */
export function isOutage(error: unknown): error is MillpondError {
  if (!(error instanceof MillpondError)) return false
  const { retryable, status = 0 } = error
  return retryable || status >= 500 || status === 408 || status === 429
}

/** Returns whether a proxy sent a page of its own, as it can with any status while it does not know a new server yet. */
export function isProxyPage(error: unknown): error is MillpondError {
  // These two concern the request's body.
  return hasCode(error, 'unexpected_response') && error.status !== 400 && error.status !== 413
}

interface Persistence {
  /** Returns whether other requests reach the server. It is asked after each of a proxy's pages. */
  othersPass: () => boolean | Promise<boolean>
  /** Sees each failure that would be retried, and throws to stop. */
  onFailure?: (error: MillpondError) => void
  pause?: () => Promise<void>
}

/** Repeats a request through any outage, and through a proxy's pages unless the proxy has a rule against it. */
export async function persist<T>(request: () => Promise<T>, persistence: Persistence): Promise<T> {
  const { othersPass, onFailure, pause = pauseBeforeRetry } = persistence
  let giveUpAt = Infinity
  for (;;) {
    try {
      return await request()
    } catch (error) {
      if (!isOutage(error) && !(isProxyPage(error) && now() < giveUpAt)) throw error
      onFailure?.(error)
      const isRefusedAlone = !isOutage(error) && (await othersPass())
      giveUpAt = isRefusedAlone ? Math.min(giveUpAt, now() + PROXY_RULE_MS) : Infinity
      await pause()
    }
  }
}
