/** Sends requests over a transport, on any runtime. A call is repeated only if that cannot apply it twice. */

import type { Attachment } from '../attached/index.js'
import type { ConnectOptions } from '../base/connect-options.js'
import { hasCode, invalidField, MillpondError } from '../base/errors.js'
import { now, sleep } from '../base/timers.js'
import { VERSION } from '../base/version.js'
import type { Codec } from '../codec/envelope.js'
import { withoutTracing } from '../tracing/api.js'
import type { Endpoint, Exchanger, Method, Request } from './exchange.js'
import { ENVIRONMENT } from './options.js'
import { decode } from './response.js'
import { RoundingCheck } from './rounding.js'
import { Server } from './server.js'

/**
 * Firewalls commonly refuse a request that has no `User-Agent`. Without `millpond-steps`, a worker gets no job that
 * has a stored failure or discarded steps.
 */
export const HEADERS = { 'user-agent': `millpond-typescript/${VERSION}`, 'millpond-steps': '3' }
/** The default time for a call, including its retries. */
export const REQUEST_TIMEOUT_MS = 30_000
/** The same for calls whose work grows with the size of a queue or a payload. */
const SLOW_TIMEOUT_MS = 60_000
const SLOW = /:(purge|redrive|supervise|find|deploy)$/
const RETRY_DELAY_MIN_MS = 20
const RETRY_DELAY_MAX_MS = 500
/** Quota errors are retryable too, but the caller should see them. */
const TRANSIENT = new Set([
  'unreachable',
  'connection_lost',
  'unexpected_response',
  'durability_lost',
  'outcome_unknown',
  'rate_limited',
  'region_unavailable',
  'request_timeout',
  'server_overloaded',
  'shutting_down',
  'storage_unavailable'
])

export interface RequestOptions {
  body?: unknown
  /** The body as JSON text, instead of `body`. */
  json?: string
  /** Whether the caller has already applied the connection's codec to the body. */
  encoded?: boolean
  query?: Record<string, string | number | boolean | undefined>
  /**
   * Cancels the call, which then rejects with the signal's reason. If the server had already responded, the call
   * resolves instead, so that the caller can release the jobs that it fetched. Pass one to every long poll: calls
   * with a signal get their own connection.
   */
  signal?: AbortSignal
  /** The monotonic time at which the call fails. Default: `deadline()` of the connection. */
  deadline?: number
  /** Whether to repeat the call when its outcome is unknown. Default: only for GET or with `idempotencyKey`. */
  idempotent?: boolean
  idempotencyKey?: string
  /** Whether to retry transient failures. Default: true. */
  retry?: boolean
  /** Hides the request from the application's HTTP instrumentation. A worker's requests would fill a trace for ever. */
  untraced?: boolean
  /** Lets a `GET` share a request, which needs a key that can work jobs. */
  combinable?: boolean
  /** Resolves with the response body as a `Buffer`, unparsed. */
  raw?: boolean
  /** Whether the path is directly below `/v1`, whatever the environment. */
  serverWide?: boolean
}

/** What another thread needs to send requests as the connection does, and where its failures are reported. */
export interface Route extends Endpoint, Pick<ConnectOptions, 'onWarning'> {
  /** The path of the environment, which precedes that of a request. */
  prefix: string
  /** The headers of a request with a JSON body. They include the access key. */
  headers: Record<string, string>
}

/** An idle connection does not keep the process alive. */
export interface Connection {
  readonly environment: string | undefined
  /** Whether the server is an attached server, started by this process or another. */
  readonly attached: boolean
  /** Whether a call must not share a request, a timer or a pending promise with another. */
  readonly isolatesCalls: boolean
  /** The server's host and port, or the path of its socket. */
  readonly peer: { address: string; port?: number }
  readonly server: Server
  /** The timeout that the application chose, if any. */
  readonly requestTimeoutMs: number | undefined
  /** The server's PostgreSQL schema, if the application named it. */
  readonly databaseSchema?: string
  /** The codec that `request` applies to bodies. A call in SQL must apply it itself. */
  readonly codec?: Codec
  /** Returns how another thread can reach the server. */
  route(): Promise<Route>
  /** Returns the deadline of a call that starts now. */
  deadline(timeoutMs?: number): number
  /** Sends a request to a path below the environment. Retries transient failures until its deadline. */
  request<T>(method: Method, path: string, options?: RequestOptions): Promise<T>
  /** Returns the payload at a message's `data_url`. */
  download(dataUrl: string, signal?: AbortSignal): Promise<Buffer>
  /** Creates the environment unless it exists. */
  ensureEnvironment(): Promise<void>
  /** Fails the calls in flight, and stops the attached server if this process runs it and no longer uses it. */
  close(): Promise<void>
}

/** Returns whether a failure usually passes within seconds. */
export function isTransient(error: unknown): error is MillpondError {
  return error instanceof MillpondError && error.retryable && TRANSIENT.has(error.code)
}

export class HttpConnection implements Connection {
  readonly server = new Server()
  readonly environment: string | undefined
  readonly attached: boolean
  readonly isolatesCalls: boolean
  readonly requestTimeoutMs: number | undefined
  readonly databaseSchema: string | undefined
  readonly #onWarning: ConnectOptions['onWarning']
  readonly #attachment: Attachment | undefined
  readonly #transport: Exchanger
  protected readonly rounding: RoundingCheck | undefined
  readonly #base: string
  readonly #root: string
  protected readonly prefix: string
  readonly #headers: Record<string, string>
  protected readonly jsonHeaders: Record<string, string>
  #closing: Promise<void> | undefined

  constructor(transport: Exchanger, base: string, options: ConnectOptions, attachment?: Attachment) {
    const { environment, apiKey, requestTimeoutMs, databaseSchema, onWarning } = options
    this.environment = environment
    this.requestTimeoutMs = requestTimeoutMs
    this.databaseSchema = databaseSchema
    this.#onWarning = onWarning
    this.attached = attachment !== undefined
    this.isolatesCalls = transport.isolatesCalls
    this.#attachment = attachment
    this.#transport = transport
    this.#base = base
    this.#root = `${base}/v1`
    this.prefix = environment === undefined ? this.#root : `${this.#root}/${environment}`
    this.rounding = options.ignoresRounding ? undefined : new RoundingCheck({ onWarning })
    this.#headers = apiKey === undefined ? HEADERS : { ...HEADERS, authorization: `Bearer ${apiKey}` }
    this.jsonHeaders = { ...this.#headers, 'content-type': 'application/json' }
  }

  get peer(): Connection['peer'] {
    return this.#transport.server
  }

  route(): Promise<Route> {
    const own = { prefix: this.prefix, headers: this.jsonHeaders, onWarning: this.#onWarning }
    return Promise.resolve({ ...this.#transport.endpoint, ...own })
  }

  deadline(timeoutMs = this.requestTimeoutMs ?? REQUEST_TIMEOUT_MS): number {
    return now() + timeoutMs
  }

  request<T>(method: Method, path: string, options: RequestOptions = {}): Promise<T> {
    return this.call(method, (options.serverWide ? this.#root : this.prefix) + path, options)
  }

  download(dataUrl: string, signal?: AbortSignal): Promise<Buffer> {
    return this.call('GET', this.#base + dataUrl, { raw: true, signal, deadline: this.#slowDeadline() })
  }

  async ensureEnvironment(): Promise<void> {
    const [, parent, id] = ENVIRONMENT.exec(this.environment ?? '') ?? []
    if (parent === undefined) return
    // Reading first lets a key without the admin scope use an environment that exists.
    try {
      await this.request('GET', '/queues', { query: { page_size: 1 } })
    } catch (error) {
      // A key that may not list queues may not create an environment either.
      if (hasCode(error, 'credential_scope')) return
      if (!hasCode(error, 'environment_not_found')) throw error
      await this.call('POST', `${this.#root}/${parent}`, { query: { env_id: id }, idempotent: true })
    }
  }

  close(): Promise<void> {
    this.#transport.close?.()
    return (this.#closing ??= this.#attachment?.release() ?? Promise.resolve())
  }

  #slowDeadline(): number {
    return this.deadline(this.requestTimeoutMs ?? SLOW_TIMEOUT_MS)
  }

  async #sendOnce(request: Request, deadline: number, { signal, raw }: RequestOptions): Promise<unknown> {
    const response = await this.#transport.send(request, deadline, signal)
    return raw && response.status < 300 ? response.body : decode(response, request, this.rounding)
  }

  /** `sendShared` makes each try instead of the transport, in a request that other calls can share. */
  protected async call<T>(
    method: Method,
    path: string,
    options: RequestOptions,
    sendShared?: (request: Request, deadline: number) => Promise<unknown>
  ): Promise<T> {
    const { signal, idempotencyKey } = options
    const idempotent = options.idempotent ?? (method === 'GET' || idempotencyKey !== undefined)
    const body = options.json ?? (options.body === undefined ? undefined : JSON.stringify(options.body))
    let headers = body === undefined ? this.#headers : this.jsonHeaders
    if (idempotencyKey !== undefined) headers = { ...headers, 'idempotency-key': keyHeader(idempotencyKey) }
    const request: Request = { method, path: path + queryString(options.query), headers, body }

    const deadline = options.deadline ?? (SLOW.test(path) ? this.#slowDeadline() : this.deadline())
    const send = () => (sendShared ? sendShared(request, deadline) : this.#sendOnce(request, deadline, options))
    let uncertain = false
    for (let delay = RETRY_DELAY_MIN_MS; ; delay = Math.min(delay * 2, RETRY_DELAY_MAX_MS)) {
      signal?.throwIfAborted()
      if (this.#closing) throw closed(uncertain)
      try {
        const sentAt = now()
        const result = await (options.untraced ? withoutTracing(send) : send())
        this.server.reachedAt = Math.max(this.server.reachedAt, sentAt)
        return result as T
      } catch (error) {
        signal?.throwIfAborted()
        if (!(error instanceof MillpondError)) throw error
        uncertain ||= error.effect === 'unknown'
        if (this.#closing) throw closed(uncertain)
        if (options.retry !== false && isTransient(error) && (idempotent || !uncertain)) {
          const pauseMs = retryPauseMs(error, delay, deadline - now())
          if (pauseMs !== undefined) await sleep(pauseMs, signal)
          if (pauseMs !== undefined && now() < deadline) continue
        }
        // An earlier attempt may have been applied even if the last one was not.
        throw uncertain ? Object.assign(error, { effect: 'unknown' }) : error
      }
    }
  }
}

/** Returns the wait before a retry, or undefined if a proxy's rate limit outlasts the call. */
function retryPauseMs(error: MillpondError, backoffMs: number, leftMs: number): number | undefined {
  const isFromProxy = error.code === 'unexpected_response'
  let pauseMs = (isFromProxy || error.status === 429 ? error.retryAfterMs : undefined) ?? backoffMs
  if (isFromProxy && error.retryAfterMs && pauseMs >= leftMs) {
    if (error.status === 429) return undefined
    // A gateway only estimates an outage, so the server may be back in time.
    pauseMs = Math.max(leftMs / 2, backoffMs)
  }
  // The jitter is capped, because a rate limit can ask for most of the timeout.
  return Math.min(pauseMs + (Math.min(pauseMs, RETRY_DELAY_MAX_MS) * Math.random()) / 2, leftMs)
}

/** Returns the key's UTF-8 bytes as Latin-1 text, which is how headers are written. */
function keyHeader(key: string): string {
  if (typeof key !== 'string' || /\p{Cc}/u.test(key))
    throw invalidField('idempotencyKey', key, 'text without control characters')
  return Array.from(new TextEncoder().encode(key), (byte) => String.fromCharCode(byte)).join('')
}

function closed(uncertain: boolean): MillpondError {
  return new MillpondError('closed', 'the connection is closed', { effect: uncertain ? 'unknown' : 'none' })
}

export function queryString(query: RequestOptions['query']): string {
  if (!query) return ''
  const pairs = Object.entries(query).flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encodeURIComponent(value)}`
  )
  return pairs.length > 0 ? `?${pairs.join('&')}` : ''
}
