/** Chooses a server and connects to it. */

import type { Attachment } from '../attached/index.js'
import { now, sleep } from '../base/clock.js'
import { warn, type ConnectOptions } from '../base/connect-options.js'
import { hasCode, invalidField, messageOf, MillpondError } from '../base/errors.js'
import { IS_WORKERD } from '../base/runtime.js'
import { BYTES_PER_REQUEST } from '../wire/request-limits.js'
import { combinableTarget, Combiner } from './combiner.js'
import type { Exchanger } from './exchange.js'
import { FetchTransport } from './fetch-transport.js'
import { HEADERS, HttpConnection, REQUEST_TIMEOUT_MS, type Connection, type RequestOptions } from './http-connection.js'
import { checkApiKey, checkConnectOptions, checkFetchable, parseUrl, SOCKET_URL } from './options.js'
import { intercept, isReadOnly } from './recording.js'
import { isOutage, RETRY_MS, TRY_TIMEOUT_MS } from './retry.js'
import { Transport, type Method, type Request } from './transport.js'

export { isTransient, queryString, REQUEST_TIMEOUT_MS } from './http-connection.js'
export type { Connection, RequestOptions, Route } from './http-connection.js'
export { checkConnectOptions, checkRequestTimeout } from './options.js'

const DEFAULT_URL = 'http://127.0.0.1:8400'
/** How long a success shows that the server can be reached. It spans a default heartbeat's interval. */
const REACHED_MS = 15_000
/** How long `connect` waits by default for a server that is starting. It is short, because the address may be wrong. */
const CONNECT_RETRY_MS = 3000
/**
 * Connects to the server that the options select. A failure never selects another server. `ca` holds further
 * certificate authorities to trust, as PEM.
 */
export async function connect(options: ConnectOptions = {}, ca?: string): Promise<Connection> {
  const { environment, requestTimeoutMs, databaseSchema, onWarning, ignoresRounding } = options
  checkConnectOptions(options)
  const apiKey = options.apiKey ?? (process.env.MILLPOND_API_KEY || undefined)
  checkApiKey(apiKey)
  const url = options.url ?? (process.env.MILLPOND_URL || undefined)
  if (databaseSchema !== undefined && options.dataDir !== undefined && (url ?? options.database) === undefined) {
    throw invalidField('databaseSchema', databaseSchema, 'database or url in place of dataDir')
  }
  warnIfOverridden(options, 'dataDir')
  const schema = databaseSchema ?? (options.database === undefined ? undefined : 'millpond')
  const settings = { environment, apiKey, requestTimeoutMs, databaseSchema: schema, onWarning, ignoresRounding }
  if (IS_WORKERD && (url ?? options.database ?? options.dataDir) !== undefined) checkFetchable(url)
  if (url === undefined && (options.database !== undefined || options.dataDir !== undefined)) {
    // The server of a new release would migrate the store.
    if (isReadOnly()) {
      const remedy = 'pass the url of a running one, or set MILLPOND_URL'
      throw new MillpondError('invalid_state', `checkWaitingJobs does not start or attach a server: ${remedy}`)
    }
    // Imported here so that clients of a separate server do not load node-postgres.
    const attachment = await (await import('../attached/index.js')).attach(options)
    return new CombiningConnection(new Transport('http://localhost', attachment.server), '', settings, attachment)
  }
  const socketPath = SOCKET_URL.exec(url ?? '')?.[1]
  const { origin, pathname } = parseUrl(socketPath ? 'http://localhost' : (url ?? DEFAULT_URL))
  const base = pathname.replace(/\/+$/, '')
  const transport: Exchanger = IS_WORKERD
    ? new FetchTransport(origin, async (response) => Buffer.from(await response.arrayBuffer()))
    : new Transport(origin, socketPath ? fixedSocket(socketPath) : undefined, ca)
  try {
    await waitForServer(transport, base, options)
  } catch (cause) {
    transport.close?.()
    const remedy = `start it with \`millpond serve\`${url === undefined ? ', or pass url, database or dataDir' : ''}`
    throw new MillpondError('unreachable', `${messageOf(cause)}; ${remedy}`, { retryable: true, cause })
  }
  return new CombiningConnection(transport, base, settings)
}

/** A server at a given URL, an attached one, or the one at the default address. */
export type ServerChoice = 'url' | 'attached' | 'default'

/** Returns which server `connect` would use, without starting one. */
export function serverChoiceOf({ url, database, dataDir }: ConnectOptions): ServerChoice {
  if (url !== undefined || process.env.MILLPOND_URL) return 'url'
  return database === undefined && dataDir === undefined ? 'default' : 'attached'
}

/** An application and its server are often started together. */
async function waitForServer(transport: Exchanger, base: string, options: ConnectOptions): Promise<void> {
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
  return new CombiningConnection(new Transport('http://localhost', fixedSocket(socketPath)), '', {})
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

/** Returns whether a request was refused for its size, by a proxy or once encoded, so that a smaller one may pass. */
export function isTooLarge(error: unknown): boolean {
  if (hasCode(error, 'payload_too_large')) return error.limit === String(BYTES_PER_REQUEST)
  return hasCode(error, 'unexpected_response') && error.status === 413
}

/** The connection of the main client, whose concurrent calls share requests if the transport allows it. */
class CombiningConnection extends HttpConnection {
  readonly #combiner: Combiner | undefined

  constructor(transport: Exchanger, base: string, options: ConnectOptions, attachment?: Attachment) {
    super(transport, base, options, attachment)
    const route = { prefix: this.prefix, headers: this.jsonHeaders }
    if (transport instanceof Transport) this.#combiner = new Combiner(transport, this.server, route, this.rounding)
  }

  override request<T>(method: Method, path: string, options: RequestOptions = {}): Promise<T> {
    const intercepted = intercept<T>(method, path)
    if (intercepted) return intercepted
    const { signal, query, idempotencyKey, raw, json, body } = options
    const isPlain = method === 'POST' && (json ?? body) && !signal && !query && !raw && idempotencyKey === undefined
    const target = isPlain || options.combinable ? combinableTarget(path, query) : undefined
    const combiner = this.#combiner
    if (!target || !combiner) return super.request(method, path, options)
    return this.call(method, this.prefix + path, options, (request, deadline) =>
      combiner.send(target, request, deadline, !options.untraced)
    )
  }

  override ensureEnvironment(): Promise<void> {
    return isReadOnly() ? Promise.resolve() : super.ensureEnvironment()
  }

  override close(): Promise<void> {
    this.#combiner?.flush()
    return super.close()
  }
}
