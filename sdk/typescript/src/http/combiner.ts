/**
 * Sends the calls on queues and jobs from one turn of the event loop in one `jobs:combine` request. It handles single
 * tries, so retries, order and fencing stay with the callers. Each call keeps its own result, deadline and error object.
 */

import { AsyncResource } from 'node:async_hooks'

import { globalTimersAreFake, now } from '../base/clock.js'
import { MillpondError } from '../base/errors.js'
import { CALLS_PER_REQUEST } from '../wire/request-limits.js'
import type { Route } from './http-connection.js'
import { decode, decodeCombined } from './response.js'
import { PROBE_INTERVAL_MS, TRY_TIMEOUT_MS } from './retry.js'
import type { RoundingCheck } from './rounding.js'
import type { Server } from './server.js'
import type { Request, Transport } from './transport.js'

const COMBINABLE = /^\/jobQueues\/([^/]+):(send|fetch|complete|fail|release|touch|report|step)$/
const COMBINABLE_ON_JOB = /^\/jobQueues\/([^/]+)\/jobs\/([^/:]+)(?::(call)|\/(steps))$/
/** Larger bodies gain little from sharing, and would use up the timeouts of other calls on a slow link. */
const CALL_LENGTH_MAX = 32 * 1024
const REQUEST_LENGTH_MAX = 96 * 1024
const RESULT_LENGTH_MAX = 128 * 1024
const SEPARATE_TARGETS_MAX = 10_000
/** After this many sends or fetches in a row on one queue, the next does not wait for other calls. */
const REPEATS_MIN = 8
/** The fewest calls that are divided between two requests, so that the server parses one while it commits the other. */
const HALVED_CALLS_MIN = 16

/** The queue, as a path segment, and the verb of a call. */
export interface Target {
  queue: string
  verb: string
  job?: string
  /** The parameters of a `GET`. */
  query?: object
}

interface Call {
  target: Target
  /** The call as a request of its own. */
  request: Request
  deadline: number
  isTraced: boolean
  /** The caller's async context, in which HTTP instrumentation finds the parent span. */
  scope: AsyncResource
  hasExpired: boolean
  resolve: (body: unknown) => void
  reject: (error: unknown) => void
}

/** Returns the target of a path below the environment, if `jobs:combine` accepts it. */
export function combinableTarget(path: string, query?: object): Target | undefined {
  const match = COMBINABLE.exec(path)
  if (match) return { queue: match[1] as string, verb: match[2] as string }
  const [, queue, job, posted, listed] = COMBINABLE_ON_JOB.exec(path) ?? []
  return queue === undefined ? undefined : { queue, verb: (posted ?? listed) as string, job, query }
}

export class Combiner {
  readonly #transport: Transport
  readonly #path: string
  readonly #headers: Route['headers']
  /** Until when each verb of a queue gets requests of its own, after a failure or a large response. */
  readonly #separateUntil = new Map<string, number>()
  readonly #server: Server
  readonly #rounding: RoundingCheck | undefined
  #waiting: Call[] = []
  #combinedInFlight = 0
  #lastPath = ''
  #repeats = 0

  constructor(
    transport: Transport,
    server: Server,
    route: Pick<Route, 'prefix' | 'headers'>,
    rounding?: RoundingCheck
  ) {
    this.#rounding = rounding
    this.#server = server
    this.#transport = transport
    this.#path = `${route.prefix}/jobs:combine`
    this.#headers = route.headers
  }

  /** Tries a call once, and returns the body of its response. */
  send(target: Target, request: Request, deadline: number, isTraced: boolean): Promise<unknown> {
    this.#repeats = request.path === this.#lastPath ? this.#repeats + 1 : 0
    this.#lastPath = request.path
    const isLone = this.#repeats >= REPEATS_MIN && overlaps(target) && this.#waiting.length === 0
    // A fake `setImmediate` never fires.
    if (isLone || !this.#accepts(target) || globalTimersAreFake()) return this.#exchange(target, request, deadline)
    return new Promise((resolve, reject) => {
      const scope = new AsyncResource('MillpondCall')
      const call = { target, request, deadline, isTraced, scope, hasExpired: false, resolve, reject }
      if (this.#waiting.push(call) === 1) setImmediate(() => this.flush())
    })
  }

  /** Passes the waiting calls to the transport. */
  flush(): void {
    const waiting = this.#waiting
    this.#waiting = []
    for (const calls of waiting.length === 1 ? [waiting] : this.#group(waiting)) {
      const first = (calls.find((call) => call.isTraced) ?? calls[0]) as Call
      if (calls.length === 1) this.#sendAlone(first)
      else void first.scope.runInAsyncScope(() => this.#sendTogether(calls))
    }
  }

  #accepts({ job }: Target): boolean {
    return this.#server.supports('combine') && (job === undefined || this.#server.supports('combine_job'))
  }

  /** Divides calls into requests. */
  #group(calls: Call[]): Call[][] {
    const halves = this.#combinedInFlight === 0 && calls.length >= HALVED_CALLS_MIN
    const callsMax = Math.min(halves ? Math.ceil(calls.length / 2) : calls.length, CALLS_PER_REQUEST)
    const groups: Call[][] = []
    const open = new Map<number | string, { calls: Call[]; length: number }>()
    const counts = new Map<string, number>()
    for (const call of calls) {
      const { path, body = '' } = call.request
      if (body.length > CALL_LENGTH_MAX || this.#isSeparate(call.target)) {
        groups.push([call])
        continue
      }
      const earlier = counts.get(path) ?? 0
      if (overlaps(call.target)) counts.set(path, earlier + 1)
      // Heartbeats must not wait for other calls, and other calls must not wait for listings, which can be large.
      const { verb } = call.target
      const key = verb === 'touch' || verb === 'steps' ? verb : earlier
      let group = open.get(key)
      if (!group || group.calls.length === callsMax || group.length + body.length > REQUEST_LENGTH_MAX) {
        open.set(key, (group = { calls: [], length: 0 }))
        groups.push(group.calls)
      }
      group.calls.push(call)
      group.length += body.length
    }
    return groups
  }

  #sendAlone({ scope, target, request, deadline, resolve, reject }: Call): void {
    scope.runInAsyncScope(() => this.#exchange(target, request, deadline)).then(resolve, reject)
  }

  async #exchange(target: Target, request: Request, deadline: number): Promise<unknown> {
    try {
      const response = await this.#transport.send(request, deadline)
      if (response.body.length > RESULT_LENGTH_MAX) this.#separate(target, PROBE_INTERVAL_MS)
      return decode(response, request, this.#rounding)
    } catch (error) {
      this.#noteFailure(target, error)
      throw error
    }
  }

  async #sendTogether(calls: Call[]): Promise<void> {
    const body = `{"calls":[${calls.map(entryOf).join()}]}`
    const request: Request = { method: 'POST', path: this.#path, headers: this.#headers, body }
    this.#combinedInFlight += 1
    try {
      const response = await this.#transport.sendShared(request, firstDeadline(calls), (error) =>
        this.#expire(calls, error)
      )
      const mayBeLarge = response.body.length > RESULT_LENGTH_MAX
      decodeCombined(response, calls.length, this.#rounding).forEach((result, index) => {
        const call = calls[index] as Call
        if (result.error) return this.#fail(call, result.error)
        if (mayBeLarge && JSON.stringify(result.body).length > RESULT_LENGTH_MAX)
          this.#separate(call.target, PROBE_INTERVAL_MS)
        call.resolve(result.body)
      })
    } catch (error) {
      const isRefused = isRefusal(error)
      if (isRefused && concernsRoute(error)) this.#server.noteLacking('combine')
      if (isRefused && concernsJob(error)) this.#server.noteLacking('combine_job')
      for (const call of calls.filter(({ hasExpired }) => !hasExpired)) {
        if (isRefused) this.#sendAlone(call)
        else this.#fail(call, copyOf(error))
      }
    } finally {
      this.#combinedInFlight -= 1
    }
  }

  /** Fails the calls whose deadline has come, and returns the next deadline, if any. */
  #expire(calls: Call[], error: MillpondError): number | undefined {
    const time = now()
    for (const call of calls) {
      if (call.hasExpired || call.deadline > time) continue
      call.hasExpired = true
      this.#fail(call, copyOf(error))
    }
    const rest = calls.filter(({ hasExpired }) => !hasExpired)
    return rest.length > 0 ? firstDeadline(rest) : undefined
  }

  #fail(call: Call, error: unknown): void {
    this.#noteFailure(call.target, error)
    call.reject(error)
  }

  /** After a timeout or a server error the retry goes alone, so that one queue cannot keep failing the others. */
  #noteFailure(target: Target, error: unknown): void {
    if (error instanceof MillpondError && (error.effect === 'unknown' || (error.status ?? 0) >= 500))
      this.#separate(target, TRY_TIMEOUT_MS)
  }

  #separate(target: Target, durationMs: number): void {
    const key = keyOf(target)
    if (this.#separateUntil.size >= SEPARATE_TARGETS_MAX) this.#separateUntil.clear()
    this.#separateUntil.set(key, Math.max(this.#separateUntil.get(key) ?? 0, now() + durationMs))
  }

  #isSeparate(target: Target): boolean {
    const until = this.#separateUntil.size > 0 ? this.#separateUntil.get(keyOf(target)) : undefined
    return until !== undefined && now() < until
  }
}

function keyOf({ queue, verb }: Target): string {
  return `${queue}:${verb}`
}

/** Returns whether two such calls on one queue get separate requests, so that the client and the server work at once. */
function overlaps({ verb }: Target): boolean {
  return verb === 'send' || verb === 'fetch'
}

function entryOf({ target: { queue, verb, job, query }, request }: Call): string {
  const subject = `"queue":${JSON.stringify(decodeURIComponent(queue))}${job ? `,"job":"${job}"` : ''}`
  return `{${subject},"verb":"${verb}","body":${request.body ?? JSON.stringify(query)}}`
}

function firstDeadline(calls: Call[]): number {
  return calls.reduce((first, { deadline }) => Math.min(first, deadline), Infinity)
}

/** Returns whether a combined request had no effect, and its calls may succeed separately. */
function isRefusal(error: unknown): error is MillpondError {
  if (!(error instanceof MillpondError)) return false
  const { status = 0 } = error
  return status === 501 || (status >= 300 && status < 500 && status !== 408 && status !== 429)
}

/** Recognizes an older server and a proxy's rules, as opposed to one call's JSON or a missing environment. */
function concernsRoute({ code, status }: MillpondError): boolean {
  return code === 'unexpected_response' || (status !== 400 && code !== 'environment_not_found')
}

/** Recognizes a server that combines only the calls on queues. */
function concernsJob({ field }: MillpondError): boolean {
  return /^calls\[\d+\]\.(job|verb)$/.test(field ?? '')
}

/** A caller changes the `effect` of its error if an earlier try was uncertain. */
function copyOf(error: unknown): unknown {
  if (!(error instanceof MillpondError)) return error
  return new MillpondError(error.code, error.message, { ...error, cause: error.cause })
}
