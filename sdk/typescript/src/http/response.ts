/** Reads a response, which can also come from a proxy in front of the server. */

import { MillpondError } from '../base/errors.js'
import type { Problem } from '../wire/generated.js'
import type { Request, Response } from './transport.js'

const SHOWN_LENGTH_MAX = 200
/** A proxy returns these while the server behind it restarts. Those from 520 are Cloudflare's. */
const GATEWAY_FAILURES = [502, 503, 504, 520, 521, 522, 523, 524]
/** The routes of senders and workers, whose responses have one of `LISTS`. A proxy's page can be JSON with status 200. */
const RETURNS_LIST =
  /\/(jobQueues\/[^/]+(:(send|fetch|complete|fail|release|touch|report|step)|\/jobs\/[^/]+\/(steps|parents))|jobBatches\/[^/]+:add|workers:watch|jobs:commit)(\?|$)/
const LISTS = ['results', 'jobs', 'ids', 'ready', 'steps', 'affected_counts']
const RETURNS_QUEUE = /\/v1(\/orgs(\/[^/]+){5})?\/(jobQueues|queues)\/[^/:]+$/

/** Returns the body of a successful response, and throws the error of any other. */
export function decode(response: Response, request?: Request): unknown {
  const { status } = response
  const text = response.body.toString()
  let body: unknown
  try {
    body = status === 204 ? {} : JSON.parse(text)
  } catch {
    body = undefined
  }
  if (status < 300 && body !== undefined && (!request || suits(Object(body) as Record<string, unknown>, request)))
    return body
  throw serverError(status, body) ?? proxyError(response, text)
}

/** Returns the outcome of each of the `count` calls of a `jobs:combine`, and throws if the whole request failed. */
export function decodeCombined(response: Response, count: number): { body?: unknown; error?: MillpondError }[] {
  const results = (decode(response) as { results?: { status: number; body: unknown }[] } | null)?.results
  const unexpected = () => proxyError(response, response.body.toString())
  if (!Array.isArray(results) || results.length !== count) throw unexpected()
  return results.map(({ status, body }) =>
    status < 300 ? { body } : { error: serverError(status, body) ?? unexpected() }
  )
}

function suits(body: Record<string, unknown>, { method, path }: Request): boolean {
  if (method === 'GET' && RETURNS_QUEUE.test(path)) return 'spec' in body
  return LISTS.some((name) => Array.isArray(body[name])) || !RETURNS_LIST.test(path)
}

function serverError(status: number, body: unknown): MillpondError | undefined {
  const problem = body as Partial<Problem> | null | undefined
  // The errors of API gateways have a `code` too.
  if (typeof problem?.code !== 'string' || problem.effect === undefined) return undefined
  return new MillpondError(problem.code, problem.detail ?? problem.code, {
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
    return new MillpondError(code, message, {
      status,
      retryable: true,
      retryAfterMs: delayOf(headers?.get('retry-after'))
    })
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
