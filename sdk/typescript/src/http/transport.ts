/**
 * One HTTP exchange, without retries. Uses undici's `dispatch`, which costs less CPU time per request than
 * `node:http` or undici's stream interface.
 */

import type { Socket } from 'node:net'
import { rootCertificates } from 'node:tls'
// Bun replaces the bare name `undici` with an incomplete implementation.
import { buildConnector, Client, errors, Pool, type Dispatcher } from 'undici/index.js'

import type { Attachment } from '../attached/index.js'
import { clearTimeout, globalTimersAreFake, setDeadline, setTimeout } from '../base/clock.js'
import { messageOf, MillpondError } from '../base/errors.js'
import {
  exchangeFailure,
  peerOf,
  type Endpoint,
  type Exchanger,
  type Method,
  type Request,
  type Response
} from './exchange.js'

/** Maximum connections for calls without a signal; further calls wait for a free one. */
const SHARED_CONNECTIONS = 64
const CONNECT_TIMEOUT_MS = 10_000
/** Cancelling a request half-closes its connection, which needs HTTP/1.1. */
const HTTP_1 = { allowH2: false }
/** Each request has a deadline. undici's own timeouts run on the global timers, which a test can fake. */
const CLIENT_OPTIONS: Client.Options = { ...HTTP_1, headersTimeout: 0, bodyTimeout: 0 }
/** How long a cancelled request waits for the server to respond or to close the connection. */
const CANCEL_TIMEOUT_MS = 2000

export type { Method, Request, Response }

/** Receives the timeout of a request that was sent, and returns a later deadline to keep waiting. */
type Extend = (error: MillpondError) => number | undefined

/** A connection that serves one cancellable request at a time. */
interface Dedicated {
  client: Client
  socket?: Socket
}

export class Transport implements Exchanger {
  readonly isolatesCalls = false
  readonly endpoint: Endpoint
  readonly #origin: string
  readonly #attached: Attachment['server'] | undefined
  readonly #connector: buildConnector.connector
  readonly #shared: Pool
  readonly #dedicated: Dedicated[] = []
  readonly #idle: Dedicated[] = []

  /**
   * Connects to `origin`, or to the socket of `attached`, which can change with the server. `ca` holds further
   * certificate authorities to trust, as PEM.
   */
  constructor(origin: string, attached?: Attachment['server'], ca?: string) {
    this.#origin = origin
    this.#attached = attached
    const trust = ca === undefined ? {} : { ca: [...rootCertificates, ca] }
    // The socket of the latest connection, which is cheaper to read than the attachment's.
    let socketPath = attached?.socketPath
    this.endpoint = { origin, ca: trust.ca, socketPath: () => socketPath }
    this.#connector = withTimeout(
      attached
        ? (options, done) => {
            socketPath = attached.socketPath
            return buildConnector({ socketPath, timeout: 0 })(options, done)
          }
        : buildConnector({ ...HTTP_1, ...trust, timeout: 0 })
    )
    this.#shared = new Pool(origin, {
      ...CLIENT_OPTIONS,
      connect: this.#connector,
      connections: SHARED_CONNECTIONS
    })
  }

  get server(): { address: string; port?: number } {
    if (this.#attached) return { address: this.#attached.socketPath }
    return peerOf(this.#origin)
  }

  send(request: Request, deadline: number, signal?: AbortSignal): Promise<Response> {
    // undici waits for the global `setImmediate` before it reuses a connection, and a fake one never fires.
    if (globalTimersAreFake()) return this.#sendDedicated(this.#open(), { ...request, reset: true }, deadline, signal)
    if (signal) return this.#sendDedicated(this.#idle.pop() ?? this.#open(), request, deadline, signal)
    return this.#dispatch(this.#shared, request, deadline)
  }

  /** Like `send`, for a request whose calls have different deadlines. It is never sent after the first of them. */
  sendShared(request: Request, firstDeadline: number, extend: Extend): Promise<Response> {
    if (globalTimersAreFake()) return this.send(request, firstDeadline)
    return this.#dispatch(this.#shared, request, firstDeadline, { extend })
  }

  /** Closes all connections, which fails the requests in flight. */
  close(): void {
    for (const dispatcher of [this.#shared, ...this.#dedicated.map(({ client }) => client)]) void dispatcher.destroy()
  }

  /**
   * Cancels by half-closing the connection. The server then either drops the request and revokes its leases, or
   * has already responded, and the response is returned. Closing outright could discard a response with leased
   * jobs, which would stay active until they expire.
   */
  async #sendDedicated(
    connection: Dedicated,
    request: Request,
    deadline: number,
    signal?: AbortSignal
  ): Promise<Response> {
    let reusable = false
    let sent = false
    let timer: NodeJS.Timeout | undefined
    const cancel = () => {
      if (sent) connection.socket?.end()
      timer = setTimeout(() => void connection.client.destroy(), sent ? CANCEL_TIMEOUT_MS : 0)
    }
    signal?.addEventListener('abort', cancel)
    try {
      const onSend = (abort: () => void) => {
        if (signal?.aborted) abort()
        else sent = true
      }
      const response = await this.#dispatch(connection.client, request, deadline, { onSend })
      reusable = !request.reset && !signal?.aborted
      return response
    } finally {
      signal?.removeEventListener('abort', cancel)
      clearTimeout(timer)
      if (reusable) {
        this.#idle.push(connection)
      } else {
        // A network that has silently dropped this connection has probably dropped the idle ones too.
        for (const each of [connection, ...(signal?.aborted ? [] : this.#idle.splice(0))]) {
          this.#dedicated.splice(this.#dedicated.indexOf(each), 1)
          void each.client.destroy()
        }
      }
    }
  }

  #open(): Dedicated {
    const connect: buildConnector.connector = (options, done) => {
      this.#connector(options, (...result) => {
        connection.socket = result[1] ?? undefined
        done(...result)
      })
    }
    const connection: Dedicated = { client: new Client(this.#origin, { ...CLIENT_OPTIONS, connect }) }
    this.#dedicated.push(connection)
    return connection
  }

  #dispatch(
    dispatcher: Dispatcher,
    request: Request,
    deadline: number,
    { onSend, extend }: { onSend?: (abort: () => void) => void; extend?: Extend } = {}
  ): Promise<Response> {
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = []
      let status = 0
      let headers: Response['headers']
      let expired: Error | undefined
      /** Set once the request is being written. */
      let cancel: ((cause: Error) => void) | undefined
      const expire = () => {
        expired = new Error('the call timed out')
        const error = this.#failure(expired, cancel !== undefined)
        const later = cancel && extend?.(error)
        if (later !== undefined) {
          clearDeadline = setDeadline(later, expire)
          return
        }
        reject(error)
        cancel?.(expired)
      }
      let clearDeadline = setDeadline(deadline, expire)
      dispatcher.dispatch(request, {
        onRequestStart(controller) {
          if (expired) return controller.abort(expired)
          cancel = (cause) => controller.abort(cause)
          onSend?.(() => controller.abort(new errors.RequestAbortedError()))
        },
        onResponseStart(_, code, received) {
          status = code
          if (status >= 300) headers = lastValues(received)
        },
        onResponseData(_, chunk) {
          chunks.push(chunk)
        },
        onResponseEnd() {
          clearDeadline()
          resolve({ status, headers, body: Buffer.concat(chunks) })
        },
        onResponseError: (_, cause: NodeJS.ErrnoException) => {
          clearDeadline()
          if (cause.code === 'ENOENT') this.#attached?.recheck()
          // A write that fails with EPIPE means that the server never received the whole request.
          reject(this.#failure(cause, cancel !== undefined && cause.code !== 'EPIPE'))
        }
      })
    })
  }

  #failure(cause: Error, sent: boolean): MillpondError {
    const address = this.#attached?.socketPath ?? this.#origin
    const reason = this.#attached?.failure ?? messageOf(cause)
    return exchangeFailure(address, reason, cause, sent)
  }
}

/** Keeps the last value of a repeated header. */
function lastValues(headers: Dispatcher.ResponseData['headers']): Map<string, string> {
  return new Map(Object.entries(headers).map(([name, value]) => [name, [value].flat().at(-1) ?? '']))
}

/** Ends a connection attempt that gets no answer, which would otherwise occupy a place in the pool for minutes. */
function withTimeout(connector: buildConnector.connector): buildConnector.connector {
  return (options, done) => {
    const timer = setTimeout(() => socket.destroy(new Error('connecting timed out')), CONNECT_TIMEOUT_MS).unref()
    // undici returns the socket, although its types do not say so.
    const socket = connector(options, (...result) => {
      clearTimeout(timer)
      done(...result)
    }) as unknown as Socket
  }
}
