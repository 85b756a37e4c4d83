/** Coalesces single sends and acks of plain messages into shared requests. */

import { retryKey } from '../base/ids.js'
import { bodyOf, Coalescer, type Item, type Limits } from '../http/coalescer.js'
import { queryString, type Connection, type RequestOptions } from '../http/connection.js'

/** The server's limit on events or leases, and a size below the 1 MiB that proxies commonly accept. */
const LIMITS: Limits = { items: 100, bytes: 512 * 1024 }

export class MessageBatcher {
  readonly #connection: Connection
  readonly #sends: Coalescer<Item, string>
  readonly #acks: Coalescer<Item, boolean>
  readonly #keyedSends = new Set<Promise<unknown>>()
  #sendCount = 0

  constructor(connection: Connection) {
    this.#connection = connection
    this.#sends = new Coalescer({
      limits: LIMITS,
      // The idempotency key belongs to the request.
      regroups: false,
      async post(target, events, deadline) {
        const request = { json: bodyOf('events', events), idempotencyKey: retryKey(), deadline }
        return (await connection.request<{ message_ids: string[] }>('POST', target, request)).message_ids
      }
    })
    this.#acks = new Coalescer({
      limits: LIMITS,
      regroups: true,
      async post(target, leases, deadline) {
        const request = { json: bodyOf('leases', leases), idempotent: true, deadline }
        const response = await connection.request<{ stale_leases: WireLease[] }>('POST', target, request)
        const stale = new Set(response.stale_leases.map((lease) => lease.message_id))
        return leases.map((lease) => !stale.has(lease.id))
      }
    })
  }

  /** Sends one event and returns its message ID. Sends share a request only if their queries are equal. */
  send(path: string, query: RequestOptions['query'], event: object, timeoutMs?: number): Promise<string> {
    const item = { id: String(this.#sendCount++), json: JSON.stringify(event) }
    return this.#sends.add(`${path}:send${queryString(query)}`, item, timeoutMs ?? this.#connection.requestTimeoutMs)
  }

  /** Makes `drain` wait for a send that has its own request. */
  track<T>(send: Promise<T>): Promise<T> {
    this.#keyedSends.add(send)
    return send.finally(() => this.#keyedSends.delete(send))
  }

  /** Acks one message. Returns false if the lease was stale. */
  ack(path: string, lease: WireLease): Promise<boolean> {
    const item = { id: lease.message_id, json: JSON.stringify(lease) }
    return this.#acks.add(`${path}:ack`, item, this.#connection.requestTimeoutMs)
  }

  /** Waits for the calls made so far. Call it before closing the connection. */
  async drain(): Promise<void> {
    await Promise.allSettled([this.#sends.drain(), this.#acks.drain(), ...this.#keyedSends])
  }
}

export interface WireLease {
  message_id: string
  lease_generation: string
}
