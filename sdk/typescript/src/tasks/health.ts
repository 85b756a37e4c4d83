/** Serves a worker's liveness probe. It needs no key, so a response has a reason but no job data. */

import { once } from 'node:events'
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'

import { checkInteger, invalidField, messageOf, MillpondError } from '../base/errors.js'

const PORT_MAX = 65_535

export interface HealthOptions {
  /**
   * Serves `GET /healthz` on this port, or with 0 on a free one. It returns 503 if a worker is stuck. Default: none.
   *
   * A worker is stuck if its fetch loop has ended, if it has tried no fetch or heartbeat that was due for 60 s, or if
   * the handlers in all of a task's slots have ignored their timeout or cancellation that long. A timeout frees its
   * slot, so that handler stops counting once another finishes, and each handler that runs normally offsets one.
   *
   * A port in use makes `work` reject. Its result has the chosen `healthPort`, which closes once the workers stop.
   */
  healthPort?: number
  /** The address of `healthPort`. Default: all interfaces. */
  healthHost?: string
}

export class HealthProbe {
  readonly #address: { port: number; host: string | undefined }
  readonly #problem: () => string | undefined
  #server: Server | undefined
  #port: number | undefined

  /** Checks the options. Returns undefined if they ask for no probe. */
  static of({ healthPort, healthHost }: HealthOptions, problem: () => string | undefined): HealthProbe | undefined {
    if (healthHost !== undefined) {
      if (typeof healthHost !== 'string' || healthHost === '')
        throw invalidField('healthHost', healthHost, 'a host name or an IP address')
      if (healthPort === undefined) throw invalidField('healthHost', healthHost, 'healthPort beside it')
    }
    if (healthPort === undefined) return undefined
    return new HealthProbe({ port: checkInteger('healthPort', healthPort, 0, PORT_MAX), host: healthHost }, problem)
  }

  private constructor(address: { port: number; host: string | undefined }, problem: () => string | undefined) {
    this.#address = address
    this.#problem = problem
  }

  get port(): number | undefined {
    return this.#port
  }

  /** Starts to listen. Only the workers keep the process alive. */
  async listen(): Promise<void> {
    const { port, host } = this.#address
    // Imported here because the client also loads on runtimes that lack it.
    const { createServer } = await import('node:http')
    const server = createServer((request, response) => this.#respond(request, response))
    server.on('connection', (socket) => socket.unref())
    try {
      // The processes of a cluster would otherwise share the port, and a healthy one would hide a stuck one.
      await once(server.listen({ port, host, exclusive: true }), 'listening')
    } catch (cause) {
      const isPort = ['EADDRINUSE', 'EACCES'].includes((cause as NodeJS.ErrnoException).code ?? '')
      const [field, value] = isPort || host === undefined ? ['healthPort', String(port)] : ['healthHost', host]
      throw new MillpondError('invalid_field', `${field} is ${value}: ${messageOf(cause)}`, { field, value, cause })
    }
    // A connection that cannot be accepted fails that one probe, and must not end the process.
    server.on('error', () => {}).unref()
    this.#server = server
    this.#port = (server.address() as AddressInfo).port
  }

  async close(): Promise<void> {
    const server = this.#server
    if (!server) return
    const closed = new Promise((resolve) => server.close(resolve))
    server.closeAllConnections()
    await closed
  }

  #respond({ method, url = '' }: IncomingMessage, response: ServerResponse): void {
    const send = (status: number, text: string, headers = {}) =>
      void response.writeHead(status, { 'content-type': 'text/plain; charset=utf-8', ...headers }).end(`${text}\n`)
    if (url.split('?')[0] !== '/healthz') return send(404, 'not found')
    if (method !== 'GET' && method !== 'HEAD') return send(405, 'method not allowed', { allow: 'GET, HEAD' })
    const problem = this.#problem()
    send(problem === undefined ? 200 : 503, problem ?? 'ok')
  }
}
