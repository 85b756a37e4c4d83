/** What the transports have in common. */

import { MillpondError } from '../base/errors.js'

export type Method = 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE'

export interface Request {
  method: Method
  path: string
  headers: Record<string, string>
  body: string | undefined
  /** Closes the connection after the response. */
  reset?: boolean
}

export interface Response {
  status: number
  /** By name in lower case. They are read only from status 300. */
  headers?: Map<string, string>
  body: Buffer | string
}

/** How to connect to the server without the transport. */
export interface Endpoint {
  origin: string
  /** The certificate authorities to trust in place of Node's, as PEM. */
  ca: string[] | undefined
  /** Returns the Unix socket to use, if any. That of an attached server can change after a takeover. */
  socketPath(): string | undefined
}

/** A transport. */
export interface Exchanger {
  readonly endpoint: Endpoint
  readonly server: { address: string; port?: number }
  readonly isolatesCalls: boolean
  /**
   * Rejects with `unreachable` if the request was not sent, and with `connection_lost` if it may have been. It does
   * so at `deadline` at the latest.
   */
  send(request: Request, deadline: number, signal?: AbortSignal): Promise<Response>
  close?(): void
}

export function peerOf(origin: string): Exchanger['server'] {
  const { hostname, port, protocol } = new URL(origin)
  return { address: hostname.replace(/^\[|\]$/g, ''), port: Number(port) || (protocol === 'https:' ? 443 : 80) }
}

/** Returns the error of an exchange without a response. `sent` is whether the server may have the request. */
export function exchangeFailure(address: string, reason: string, cause: unknown, sent: boolean): MillpondError {
  const [code, what] = sent ? ['connection_lost', 'no response from'] : ['unreachable', 'cannot reach']
  return new MillpondError(code, `${what} the Millpond server at ${address}: ${reason}`, {
    retryable: true,
    effect: sent ? 'unknown' : 'none',
    cause
  })
}
