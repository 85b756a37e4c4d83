/** Chooses a server and sends requests to it. A call is repeated only if that cannot apply it twice. */

import { setTimeout as sleep } from 'node:timers/promises'

import type { Attachment } from './attached/index.js'
import { hasCode, invalidField, messageOf, MillpondError } from './errors.js'
import { Transport, type Method, type Request, type Response } from './transport.js'
import type { Problem } from './wire.js'

const DEFAULT_URL = 'http://127.0.0.1:8400'
const RETRY_FOR_MS = 30_000
const RETRY_DELAY_MIN_MS = 20
const RETRY_DELAY_MAX_MS = 500
/** Failures that usually pass within seconds. Quota errors are retryable too, but the caller should see them. */
const TRANSIENT = new Set([
  'unreachable',
  'connection_lost',
  'unexpected_response',
  'durability_lost',
  'outcome_unknown',
  'rate_limited',
  'request_timeout',
  'server_overloaded',
  'shutting_down',
  'storage_unavailable'
])
const ENVIRONMENT = /^(orgs\/[\w-]+\/projects\/[\w-]+\/envs)\/([\w-]+)$/

/** The connection settings of a node-postgres `Client` or `Pool`. */
export interface DatabaseConfig {
  connectionString?: string
  host?: string
  port?: number
  user?: string
  password?: string | (() => string | Promise<string>)
  database?: string
  ssl?: boolean | object
  options?: string
  connectionTimeoutMillis?: number
}

export interface ConnectOptions {
  /** A running server's URL or `unix:PATH`. Default: `MILLPOND_URL`. Takes precedence over `database` and `dataDir`. */
  url?: string
  /** Access key. Default: `MILLPOND_API_KEY`. */
  apiKey?: string
  /** `orgs/ORG/projects/PROJECT/envs/ENV`. Default: the key's environment, or else the server's default. */
  environment?: string
  /** Runs an attached server on this SQLite data directory, which is created if missing. */
  dataDir?: string
  /** Runs an attached server on this PostgreSQL database. */
  database?: string | DatabaseConfig
  /** PostgreSQL schema of the attached server. Default: `millpond`. */
  databaseSchema?: string
  /** Called when the attached server crashes or cannot be restarted. Default: a process warning. */
  onWarning?: (message: string, data: Record<string, unknown>) => void
}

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
  /** Whether to repeat the call when its outcome is unknown. Default: only for GET or with `idempotencyKey`. */
  idempotent?: boolean
  idempotencyKey?: string
  /** Whether to retry transient failures. Default: true. */
  retry?: boolean
  /** Resolves with the response body as a `Buffer`, unparsed. */
  raw?: boolean
}

/** An idle connection does not keep the process alive. */
export interface Connection {
  readonly environment: string | undefined
  /** Whether the server is an attached server, started by this process or another. */
  readonly attached: boolean
  /** Sends a request to a path below the environment. Retries transient failures for 30 s. */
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
  const { environment } = options
  if (environment !== undefined && !ENVIRONMENT.test(environment)) {
    throw invalidField('environment', environment, 'orgs/ORG/projects/PROJECT/envs/ENV')
  }
  const apiKey = options.apiKey ?? (process.env.MILLPOND_API_KEY || undefined)
  if (apiKey !== undefined && !/^[!-~]+$/.test(apiKey)) {
    throw new MillpondError('invalid_field', 'apiKey must be printable ASCII without spaces', {
      field: 'apiKey'
    })
  }
  const url = options.url ?? (process.env.MILLPOND_URL || undefined)
  if (options.databaseSchema !== undefined && options.database === undefined) {
    throw invalidField('databaseSchema', options.databaseSchema, 'database to be set too')
  }
  if (url === undefined && (options.database !== undefined || options.dataDir !== undefined)) {
    // Imported here so that clients of a separate server do not load node-postgres.
    const attachment = await (await import('./attached/index.js')).attach(options)
    return new HttpConnection(
      new Transport('http://localhost', attachment.server),
      '',
      environment,
      apiKey,
      attachment
    )
  }
  const socketPath = /^unix:(.+)$/s.exec(url ?? '')?.[1]
  const { origin, pathname } = parseUrl(socketPath ? 'http://localhost' : (url ?? DEFAULT_URL))
  const base = pathname.replace(/\/+$/, '')
  const socket = socketPath ? { socketPath, failure: undefined, recheck() {} } : undefined
  const transport = new Transport(origin, socket, ca)
  try {
    await transport.send({ method: 'GET', path: `${base}/healthz`, headers: {}, body: undefined })
  } catch (cause) {
    await transport.close()
    const remedy = `start it with \`millpond serve\`${url === undefined ? ', or pass url, database or dataDir' : ''}`
    throw new MillpondError('unreachable', `${messageOf(cause)}; ${remedy}`, { retryable: true, cause })
  }
  return new HttpConnection(transport, base, environment, apiKey)
}

function parseUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined
  if (url && /^https?:$/.test(url.protocol) && !url.username && !url.password && !url.search) return url
  // The value is left out because a connection string passed by mistake contains a password.
  const message = 'url must be an http:// or https:// address without credentials or a query, or unix:PATH'
  throw new MillpondError('invalid_field', message, { field: 'url' })
}

class HttpConnection implements Connection {
  readonly environment: string | undefined
  readonly attached: boolean
  readonly #attachment: Attachment | undefined
  readonly #transport: Transport
  readonly #base: string
  readonly #root: string
  readonly #prefix: string
  readonly #headers: Record<string, string>
  readonly #jsonHeaders: Record<string, string>
  #closing: Promise<void> | undefined

  constructor(
    transport: Transport,
    base: string,
    environment?: string,
    apiKey?: string,
    attachment?: Attachment
  ) {
    this.environment = environment
    this.attached = attachment !== undefined
    this.#attachment = attachment
    this.#transport = transport
    this.#base = base
    this.#root = `${base}/v1`
    this.#prefix = environment === undefined ? this.#root : `${this.#root}/${environment}`
    this.#headers = apiKey === undefined ? {} : { authorization: `Bearer ${apiKey}` }
    this.#jsonHeaders = { ...this.#headers, 'content-type': 'application/json' }
  }

  request<T>(method: Method, path: string, options: RequestOptions = {}): Promise<T> {
    return this.#call(method, this.#prefix + path, options)
  }

  download(dataUrl: string, signal?: AbortSignal): Promise<Buffer> {
    return this.#call('GET', this.#base + dataUrl, { raw: true, signal })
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
    return (this.#closing ??= this.#transport.close().then(() => this.#attachment?.release()))
  }

  async #call<T>(method: Method, path: string, options: RequestOptions): Promise<T> {
    const { signal, idempotencyKey } = options
    const idempotent = options.idempotent ?? (method === 'GET' || idempotencyKey !== undefined)
    const body = options.json ?? (options.body === undefined ? undefined : JSON.stringify(options.body))
    let headers = body === undefined ? this.#headers : this.#jsonHeaders
    if (idempotencyKey !== undefined) headers = { ...headers, 'idempotency-key': keyHeader(idempotencyKey) }
    const request: Request = { method, path: path + queryString(options.query), headers, body }

    let deadline: number | undefined
    let uncertain = false
    for (let delay = RETRY_DELAY_MIN_MS; ; delay = Math.min(delay * 2, RETRY_DELAY_MAX_MS)) {
      signal?.throwIfAborted()
      if (this.#closing) throw closed(uncertain)
      try {
        const response = await this.#transport.send(request, signal)
        return (options.raw && response.status < 300 ? response.body : decode(response)) as T
      } catch (error) {
        signal?.throwIfAborted()
        if (!(error instanceof MillpondError)) throw error
        uncertain ||= error.effect === 'unknown'
        if (this.#closing) throw closed(uncertain)
        deadline ??= performance.now() + RETRY_FOR_MS
        const transient = options.retry !== false && error.retryable && TRANSIENT.has(error.code)
        if (!transient || (uncertain && !idempotent) || performance.now() >= deadline) {
          // An earlier attempt may have been applied even if the last one was not.
          throw uncertain ? Object.assign(error, { effect: 'unknown' }) : error
        }
        const pause = error.status === 429 ? (error.retryAfterMs ?? delay) : delay
        await sleep(Math.min(pause, RETRY_FOR_MS) * (1 + Math.random() / 2), undefined, { signal }).catch(
          () => {}
        )
      }
    }
  }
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

/** Returns the body of a successful response, and throws the error of any other. */
function decode(response: Response): unknown {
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
  if (typeof problem?.code !== 'string') {
    const message = `the response is not from a Millpond server: status ${status}, ${JSON.stringify(text.slice(0, 200))}`
    // A proxy returns 502 to 504 while the server behind it restarts.
    const retryable = status >= 502 && status <= 504
    throw new MillpondError('unexpected_response', message, { status, retryable, effect: 'unknown' })
  }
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
