/** One HTTP exchange with the runtime's `fetch`, without retries. Nothing outlives the exchange. */

import { isObject, messageOf, MillpondError } from '../base/errors.js'
import { setDeadline } from '../base/timers.js'
import { exchangeFailure, peerOf, type Endpoint, type Exchanger, type Request, type Response } from './exchange.js'

/** How Node, Bun and Deno report a failure to connect. workerd does not tell it from a lost connection. */
const NOT_CONNECTED = /\b(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|ConnectionRefused|tcp connect error|dns error)\b/
/** Cloudflare's refusals, which no retry in the same request can pass. */
const FORBIDDEN = /^(Too many subrequests|The 'cache' field)/

type ReadBody = (response: globalThis.Response) => Promise<Response['body']>

export class FetchTransport implements Exchanger {
  readonly isolatesCalls = true
  readonly endpoint: Endpoint
  readonly server: Exchanger['server']
  readonly #read: ReadBody

  constructor(origin: string, read: ReadBody = (response) => response.text()) {
    this.endpoint = { origin, ca: undefined, socketPath: () => undefined }
    this.server = peerOf(origin)
    this.#read = read
  }

  async send({ method, path, headers, body }: Request, deadline: number, signal?: AbortSignal): Promise<Response> {
    const { origin } = this.endpoint
    const ending = new AbortController()
    const cancel = () => ending.abort(signal?.reason)
    const clearDeadline = setDeadline(deadline, () => ending.abort(new Error('the call timed out')))
    signal?.addEventListener('abort', cancel)
    try {
      // A redirect would take the access key elsewhere, and a framework's cache would return a job's old state.
      const init = { method, headers, body, signal: ending.signal, redirect: 'manual', cache: 'no-store' } as const
      const response = await fetch(origin + path, init)
      return { status: response.status, headers: new Map(response.headers), body: await this.#read(response) }
    } catch (error) {
      const cause = isObject(error) ? (error.cause ?? error) : error
      const reason = messageOf(cause)
      if (FORBIDDEN.test(reason)) throw new MillpondError('unreachable', `the runtime refused: ${reason}`, { cause })
      const code = isObject(cause) ? String(cause.code) : ''
      throw exchangeFailure(origin, reason, cause, !NOT_CONNECTED.test(`${code} ${reason}`))
    } finally {
      clearDeadline()
      signal?.removeEventListener('abort', cancel)
    }
  }
}
