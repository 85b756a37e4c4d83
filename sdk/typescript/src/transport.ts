/**
 * One HTTP exchange, without retries. Uses undici's `dispatch`, which costs less CPU time per request than
 * `node:http` or undici's stream interface.
 */

import type { Socket } from 'node:net'
import { rootCertificates } from 'node:tls'
// Bun replaces the bare name `undici` with an incomplete implementation.
import { buildConnector, Client, Pool, type Dispatcher } from 'undici/index.js'

import type { Attachment } from './attached/index.js'
import { MillpondError, messageOf } from './errors.js'

/** Maximum connections for calls without a signal; further calls wait for a free one. */
const SHARED_CONNECTIONS = 64
/** Longer than the longest long poll, which is 20 s. */
const RESPONSE_TIMEOUT_MS = 60_000
/** How long a cancelled request waits for the server to respond or to close the connection. */
const CANCEL_TIMEOUT_MS = 2000

export type Method = 'GET' | 'POST' | 'PATCH' | 'DELETE'

export interface Request {
  method: Method
  path: string
  headers: Record<string, string>
  body: string | undefined
}

export interface Response {
  status: number
  body: Buffer
}

/** A connection that serves one cancellable request at a time. */
interface Dedicated {
  client: Client
  socket?: Socket
}

export class Transport {
  readonly #origin: string
  readonly #attached: Attachment['server'] | undefined
  readonly #options: Client.Options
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
    this.#options = { headersTimeout: RESPONSE_TIMEOUT_MS, bodyTimeout: RESPONSE_TIMEOUT_MS }
    this.#connector = attached
      ? (options, done) => buildConnector({ socketPath: attached.socketPath })(options, done)
      : buildConnector(ca === undefined ? {} : { ca: [...rootCertificates, ca] })
    this.#shared = new Pool(origin, {
      ...this.#options,
      connect: this.#connector,
      connections: SHARED_CONNECTIONS
    })
  }

  /** Rejects with `unreachable` if the request was not sent, and with `connection_lost` if it may have been. */
  send(request: Request, signal?: AbortSignal): Promise<Response> {
    return signal ? this.#sendCancellable(request, signal) : this.#dispatch(this.#shared, request)
  }

  /** Closes all connections, which fails the requests in flight. */
  async close(): Promise<void> {
    await Promise.all([this.#shared.destroy(), ...this.#dedicated.map(({ client }) => client.destroy())])
  }

  /**
   * Cancels by half-closing the connection. The server then either drops the request and revokes its leases, or
   * has already responded, and the response is returned. Closing outright could discard a response with leased
   * jobs, which would stay active until they expire.
   */
  async #sendCancellable(request: Request, signal: AbortSignal): Promise<Response> {
    const connection = this.#idle.pop() ?? this.#open()
    let sent = false
    let timer: NodeJS.Timeout | undefined
    const cancel = () => {
      if (sent) connection.socket?.end()
      timer = setTimeout(() => void connection.client.destroy(), sent ? CANCEL_TIMEOUT_MS : 0)
    }
    signal.addEventListener('abort', cancel)
    try {
      return await this.#dispatch(connection.client, request, (abort) => {
        if (signal.aborted) abort()
        else sent = true
      })
    } finally {
      signal.removeEventListener('abort', cancel)
      clearTimeout(timer)
      if (signal.aborted) {
        this.#dedicated.splice(this.#dedicated.indexOf(connection), 1)
        void connection.client.destroy()
      } else {
        this.#idle.push(connection)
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
    const connection: Dedicated = { client: new Client(this.#origin, { ...this.#options, connect }) }
    this.#dedicated.push(connection)
    return connection
  }

  #dispatch(
    dispatcher: Dispatcher,
    request: Request,
    onSend?: (abort: () => void) => void
  ): Promise<Response> {
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = []
      let status = 0
      let sent = false
      dispatcher.dispatch(request, {
        onConnect(abort) {
          sent = true
          onSend?.(abort)
        },
        onHeaders(code) {
          status = code
          return true
        },
        onData(chunk) {
          chunks.push(chunk)
          return true
        },
        onComplete() {
          resolve({ status, body: Buffer.concat(chunks) })
        },
        onError: (cause: NodeJS.ErrnoException) => {
          if (cause.code === 'ENOENT') this.#attached?.recheck()
          // A write that fails with EPIPE means that the server never received the whole request.
          reject(this.#failure(cause, sent && cause.code !== 'EPIPE'))
        }
      })
    })
  }

  #failure(cause: Error, sent: boolean): MillpondError {
    const [code, what] = sent ? ['connection_lost', 'no response from'] : ['unreachable', 'cannot reach']
    const address = this.#attached?.socketPath ?? this.#origin
    const reason = this.#attached?.failure ?? messageOf(cause)
    return new MillpondError(code, `${what} the Millpond server at ${address}: ${reason}`, {
      retryable: true,
      effect: sent ? 'unknown' : 'none',
      cause
    })
  }
}
