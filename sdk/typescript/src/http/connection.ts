/** Chooses a server and sends requests to it. A call is repeated only if that cannot apply it twice. */

import type { Attachment } from '../attached/index.js'
import { now, sleep, TIMER_MAX_MS } from '../base/clock.js'
import { warn, type ConnectOptions } from '../base/connect-options.js'
import { checkInteger, hasCode, invalidField, messageOf, MillpondError } from '../base/errors.js'
import { VERSION } from '../base/version.js'
import { withoutTracing } from '../tracing/api.js'
import { combinableTarget, Combiner, type Target } from './combiner.js'
import { isRecording, refuseWhileRecording } from './recording.js'
import { decode } from './response.js'
import { isOutage, RETRY_MS, TRY_TIMEOUT_MS } from './retry.js'
import { RoundingCheck } from './rounding.js'
import { Server } from './server.js'
import { Transport, type Endpoint, type Method, type Request } from './transport.js'

const DEFAULT_URL = 'http://127.0.0.1:8400'
/** How long a success shows that the server can be reached. It spans a default heartbeat's interval. */
const REACHED_MS = 15_000
/**
 * Firewalls commonly refuse a request that has no `User-Agent`. Without `millpond-steps`, a worker gets no job that
 * has a stored failure.
 */
const HEADERS = { 'user-agent': `millpond-typescript/${VERSION}`, 'millpond-steps': '2' }
/** The default time for a call, including its retries. */
export const REQUEST_TIMEOUT_MS = 30_000
/** The same for calls whose work grows with the size of a queue or a payload. */
const SLOW_TIMEOUT_MS = 60_000
const SLOW = /:(purge|redrive|supervise|find|deploy)$/
/** How long `connect` waits by default for a server that is starting. It is short, because the address may be wrong. */
const CONNECT_RETRY_MS = 3000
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
const SOCKET_URL = /^unix:(.+)$/s
const ENVIRONMENT = /^(orgs\/[\w-]+\/projects\/[\w-]+\/envs)\/([\w-]+)$/

export interface RequestOptions {
  body?: unknown
  /** The body as JSON text, instead of `body`. */
  json?: string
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
  /** Resolves with the response body as a `Buffer`, unparsed. */
  raw?: boolean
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
  /** The server's host and port, or the path of its socket. */
  readonly peer: { address: string; port?: number }
  readonly server: Server
  /** The timeout that the application chose, if any. */
  readonly requestTimeoutMs: number | undefined
  /** The server's PostgreSQL schema, if the application named it. */
  readonly databaseSchema?: string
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

/**
 * Connects to the server that the options select. A failure never selects another server. `ca` holds further
 * certificate authorities to trust, as PEM.
 */
export async function connect(options: ConnectOptions = {}, ca?: string): Promise<Connection> {
  const { environment, requestTimeoutMs, databaseSchema, onWarning, ignoresRounding } = options
  checkConnectOptions(options)
  const apiKey = options.apiKey ?? (process.env.MILLPOND_API_KEY || undefined)
  if (apiKey !== undefined && !/^[!-~]+$/.test(apiKey)) {
    throw new MillpondError('invalid_field', 'apiKey must be printable ASCII without spaces', {
      field: 'apiKey'
    })
  }
  const url = options.url ?? (process.env.MILLPOND_URL || undefined)
  if (databaseSchema !== undefined && options.dataDir !== undefined && (url ?? options.database) === undefined) {
    throw invalidField('databaseSchema', databaseSchema, 'database or url in place of dataDir')
  }
  warnIfOverridden(options, 'dataDir')
  const schema = databaseSchema ?? (options.database === undefined ? undefined : 'millpond')
  const settings = { environment, apiKey, requestTimeoutMs, databaseSchema: schema, onWarning, ignoresRounding }
  if (url === undefined && (options.database !== undefined || options.dataDir !== undefined)) {
    // Imported here so that clients of a separate server do not load node-postgres.
    const attachment = await (await import('../attached/index.js')).attach(options)
    return new HttpConnection(new Transport('http://localhost', attachment.server), '', settings, attachment)
  }
  const socketPath = SOCKET_URL.exec(url ?? '')?.[1]
  const { origin, pathname } = parseUrl(socketPath ? 'http://localhost' : (url ?? DEFAULT_URL))
  const base = pathname.replace(/\/+$/, '')
  const transport = new Transport(origin, socketPath ? fixedSocket(socketPath) : undefined, ca)
  try {
    await waitForServer(transport, base, options)
  } catch (cause) {
    transport.close()
    const remedy = `start it with \`millpond serve\`${url === undefined ? ', or pass url, database or dataDir' : ''}`
    throw new MillpondError('unreachable', `${messageOf(cause)}; ${remedy}`, { retryable: true, cause })
  }
  return new HttpConnection(transport, base, settings)
}

/** Throws for the options that no environment variable can make valid. */
export function checkConnectOptions(options: ConnectOptions): void {
  const { url, environment, databaseSchema } = options
  checkRequestTimeout(options.requestTimeoutMs)
  if (typeof url === 'string' && !SOCKET_URL.test(url)) parseUrl(url)
  if (environment !== undefined && !ENVIRONMENT.test(environment)) {
    throw invalidField('environment', environment, 'orgs/ORG/projects/PROJECT/envs/ENV')
  }
  if (databaseSchema !== undefined && typeof databaseSchema !== 'string') {
    throw invalidField('databaseSchema', databaseSchema, 'a schema name')
  }
  if (options.directDatabaseUrl !== undefined && options.database === undefined) {
    const message = "directDatabaseUrl needs the application's own database settings too, and no dataDir"
    throw new MillpondError('invalid_field', message, { field: 'directDatabaseUrl' })
  }
}

/** An application and its server are often started together. */
async function waitForServer(transport: Transport, base: string, options: ConnectOptions): Promise<void> {
  const request: Request = { method: 'GET', path: `${base}/healthz`, headers: HEADERS, body: undefined }
  const deadline = now() + (options.requestTimeoutMs ?? REQUEST_TIMEOUT_MS)
  const retriesEnd = now() + (options.failsFast ? 0 : (options.requestTimeoutMs ?? CONNECT_RETRY_MS))
  for (;;) {
    try {
      await transport.send(request, deadline)
      return
    } catch (error) {
      const isUntrusted = /CERT|SSL|TLS/.test(((error as Error).cause as NodeJS.ErrnoException | undefined)?.code ?? '')
      if (isUntrusted || now() + RETRY_MS >= retriesEnd) throw error
      await sleep(RETRY_MS)
    }
  }
}

/** Connects to a socket that is known to listen, and reads no environment variable. */
export function connectToSocket(socketPath: string): Connection {
  return new HttpConnection(new Transport('http://localhost', fixedSocket(socketPath)), '', {})
}

function fixedSocket(socketPath: string): Attachment['server'] {
  return { socketPath, failure: undefined, recheck() {} }
}

/** Warns if `MILLPOND_URL` takes the place of a store that the options name: a test could write to production. */
export function warnIfOverridden(options: ConnectOptions, option: 'dataDir' | 'database'): void {
  if (options[option] === undefined || options.url !== undefined || !process.env.MILLPOND_URL) return
  const message =
    `${option} is not used, because MILLPOND_URL selects a running server. Unset the variable to use ${option}, ` +
    'or pass it as url to silence this warning.'
  warn(options, message, { type: 'url_override', option })
}

export function checkRequestTimeout(timeoutMs: number | undefined): void {
  if (timeoutMs !== undefined) checkInteger('requestTimeoutMs', timeoutMs, 1, TIMER_MAX_MS)
}

/** Returns whether a failure usually passes within seconds. */
export function isTransient(error: unknown): error is MillpondError {
  return error instanceof MillpondError && error.retryable && TRANSIENT.has(error.code)
}

/** Returns whether the server responds. Its refusal counts too, because a worker's key need not allow reads. */
export function reachesServer(connection: Connection): Promise<boolean> {
  const options = { query: { page_size: 1 }, deadline: now() + TRY_TIMEOUT_MS, retry: false, untraced: true }
  const { server } = connection
  // A proxy can have a rule against the probe too.
  if (now() - server.reachedAt < REACHED_MS) return Promise.resolve(true)
  server.probe ??= connection
    .request('GET', '/jobQueues', options)
    .finally(() => (server.probe = undefined))
    .then(
      () => true,
      (error: unknown) => !isOutage(error) && !hasCode(error, 'unexpected_response')
    )
  return server.probe
}

/** Returns whether a proxy refused a request for its size, so that a smaller one may pass. */
export function isRefusedByProxy(error: unknown): boolean {
  return hasCode(error, 'unexpected_response') && error.status === 413
}

function parseUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined
  if (url && /^https?:$/.test(url.protocol) && !url.username && !url.password && !url.search) return url
  // The value is left out because a connection string passed by mistake contains a password.
  const message = 'url must be an http:// or https:// address without credentials or a query, or unix:PATH'
  throw new MillpondError('invalid_field', message, { field: 'url' })
}

class HttpConnection implements Connection {
  readonly server = new Server()
  readonly environment: string | undefined
  readonly attached: boolean
  readonly requestTimeoutMs: number | undefined
  readonly databaseSchema: string | undefined
  readonly #onWarning: ConnectOptions['onWarning']
  readonly #attachment: Attachment | undefined
  readonly #transport: Transport
  readonly #combiner: Combiner
  readonly #rounding: RoundingCheck | undefined
  readonly #base: string
  readonly #root: string
  readonly #prefix: string
  readonly #headers: Record<string, string>
  readonly #jsonHeaders: Record<string, string>
  #closing: Promise<void> | undefined

  constructor(transport: Transport, base: string, options: ConnectOptions, attachment?: Attachment) {
    const { environment, apiKey, requestTimeoutMs, databaseSchema, onWarning } = options
    this.environment = environment
    this.requestTimeoutMs = requestTimeoutMs
    this.databaseSchema = databaseSchema
    this.#onWarning = onWarning
    this.attached = attachment !== undefined
    this.#attachment = attachment
    this.#transport = transport
    this.#base = base
    this.#root = `${base}/v1`
    this.#prefix = environment === undefined ? this.#root : `${this.#root}/${environment}`
    this.#rounding = options.ignoresRounding ? undefined : new RoundingCheck({ onWarning })
    this.#combiner = new Combiner(transport, this.server, this.#prefix, this.#rounding)
    this.#headers = apiKey === undefined ? HEADERS : { ...HEADERS, authorization: `Bearer ${apiKey}` }
    this.#jsonHeaders = { ...this.#headers, 'content-type': 'application/json' }
  }

  get peer(): Connection['peer'] {
    return this.#transport.server
  }

  route(): Promise<Route> {
    const own = { prefix: this.#prefix, headers: this.#jsonHeaders, onWarning: this.#onWarning }
    return Promise.resolve({ ...this.#transport.endpoint, ...own })
  }

  deadline(timeoutMs = this.requestTimeoutMs ?? REQUEST_TIMEOUT_MS): number {
    return now() + timeoutMs
  }

  request<T>(method: Method, path: string, options: RequestOptions = {}): Promise<T> {
    if (isRecording()) return refuseWhileRecording(method, path)
    const { signal, query, idempotencyKey, raw, json, body } = options
    const isPlain = method === 'POST' && (json ?? body) && !signal && !query && !raw && idempotencyKey === undefined
    return this.#call(method, this.#prefix + path, options, isPlain ? combinableTarget(path) : undefined)
  }

  download(dataUrl: string, signal?: AbortSignal): Promise<Buffer> {
    return this.#call('GET', this.#base + dataUrl, { raw: true, signal, deadline: this.#slowDeadline() })
  }

  async ensureEnvironment(): Promise<void> {
    const [, parent, id] = ENVIRONMENT.exec(this.environment ?? '') ?? []
    if (parent === undefined) return
    // Reading first lets a key without the admin scope use an environment that exists.
    try {
      await this.request('GET', '/queues', { query: { page_size: 1 } })
    } catch (error) {
      if (!hasCode(error, 'environment_not_found')) throw error
      await this.#call('POST', `${this.#root}/${parent}`, { query: { env_id: id }, idempotent: true })
    }
  }

  close(): Promise<void> {
    this.#combiner.flush()
    this.#transport.close()
    return (this.#closing ??= this.#attachment?.release() ?? Promise.resolve())
  }

  #slowDeadline(): number {
    return this.deadline(this.requestTimeoutMs ?? SLOW_TIMEOUT_MS)
  }

  async #sendOnce(request: Request, deadline: number, { signal, raw }: RequestOptions): Promise<unknown> {
    const response = await this.#transport.send(request, deadline, signal)
    return raw && response.status < 300 ? response.body : decode(response, request, this.#rounding)
  }

  /** With a `target`, each try can share a request with other calls. */
  async #call<T>(method: Method, path: string, options: RequestOptions, target?: Target): Promise<T> {
    const { signal, idempotencyKey } = options
    const idempotent = options.idempotent ?? (method === 'GET' || idempotencyKey !== undefined)
    const body = options.json ?? (options.body === undefined ? undefined : JSON.stringify(options.body))
    let headers = body === undefined ? this.#headers : this.#jsonHeaders
    if (idempotencyKey !== undefined) headers = { ...headers, 'idempotency-key': keyHeader(idempotencyKey) }
    const request: Request = { method, path: path + queryString(options.query), headers, body }

    const deadline = options.deadline ?? (SLOW.test(path) ? this.#slowDeadline() : this.deadline())
    const send = () =>
      target
        ? this.#combiner.send(target, request, deadline, !options.untraced)
        : this.#sendOnce(request, deadline, options)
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
  const pauseMs = (error.status === 429 ? error.retryAfterMs : undefined) ?? backoffMs
  if (error.code === 'unexpected_response' && error.retryAfterMs && pauseMs >= leftMs) return undefined
  // The jitter is capped, because a rate limit can ask for most of the timeout.
  return Math.min(pauseMs + (Math.min(pauseMs, RETRY_DELAY_MAX_MS) * Math.random()) / 2, leftMs)
}

/** Returns the key's UTF-8 bytes as Latin-1 text, which is how headers are written. */
function keyHeader(key: string): string {
  if (typeof key !== 'string' || /\p{Cc}/u.test(key))
    throw invalidField('idempotencyKey', key, 'text without control characters')
  return Buffer.from(key).toString('latin1')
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
