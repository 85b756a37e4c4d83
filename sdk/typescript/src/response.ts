/** Reads a response, which can also come from a proxy in front of the server. */

import { MillpondError } from './errors.js'
import type { Response } from './transport.js'
import type { Problem } from './wire.js'

const SHOWN_LENGTH_MAX = 200
/** A proxy returns these while the server behind it restarts. Those from 520 are Cloudflare's. */
const GATEWAY_FAILURES = [502, 503, 504, 520, 521, 522, 523, 524]

/** Returns the body of a successful response, and throws the error of any other. */
export function decode(response: Response): unknown {
  const { status } = response
  const text = response.body.toString()
  let body: unknown
  try {
    body = status === 204 ? {} : JSON.parse(text)
  } catch {
    body = undefined
  }
  if (status < 300 && body !== undefined) return body
  const problem = body as Partial<Problem> | null | undefined
  // The errors of API gateways have a `code` too.
  if (typeof problem?.code !== 'string' || problem.effect === undefined) throw proxyError(response, text)
  throw new MillpondError(problem.code, problem.detail ?? problem.code, {
    status,
    field: problem.field,
    value: problem.value,
    limit: problem.limit,
    retryable: problem.retryable,
    effect: problem.effect === 'none' ? 'none' : 'unknown',
    retryAfterMs: problem.retry_after_ms
  })
}

function proxyError({ status, headers }: Response, text: string): MillpondError {
  const code = 'unexpected_response'
  if (status === 413) {
    const message = 'a proxy refused the request as too large (status 413); let it accept bodies of 16 MiB'
    return new MillpondError(code, message, { status })
  }
  const location = headers?.get('location')
  if (status < 400 && location) {
    const message = `the request was redirected to ${shown(location)} (status ${status}); set url to the server's own address`
    return new MillpondError(code, message, { status })
  }
  const message = `the response is not from a Millpond server: status ${status}, ${shown(text)}`
  // A rate limiter refuses a request before it forwards it.
  if (status === 429)
    return new MillpondError(code, message, { status, retryable: true, retryAfterMs: delayOf(headers?.get('retry-after')) })
  return new MillpondError(code, message, { status, retryable: GATEWAY_FAILURES.includes(status), effect: 'unknown' })
}

/** Reads `Retry-After`, which is seconds or a date. Returns undefined unless it is in the future. */
function delayOf(retryAfter = ''): number | undefined {
  const delayMs = /^\d{1,9}$/.test(retryAfter) ? Number(retryAfter) * 1000 : Date.parse(retryAfter) - Date.now()
  return delayMs > 0 ? delayMs : undefined
}

function shown(text: string): string {
  return JSON.stringify(text.slice(0, SHOWN_LENGTH_MAX))
}
