/** Calls in both directions over a message port. */

import { receiveMessageOnPort, type MessagePort, type Transferable } from 'node:worker_threads'

import { messageOf } from '../../../base/errors.js'

export type Methods<T> = Record<keyof T, (argument: never) => unknown>
export type Argument<Method> = Method extends (argument: infer A) => unknown ? A : never
export type Result<Method> = Method extends (argument: never) => infer R ? Awaited<R> : never

type Envelope =
  | { method: string; argument: unknown; id?: number }
  | { method?: undefined; id: number; result?: unknown; error?: string }

export class Rpc<Remote extends Methods<Remote>> {
  readonly #port: MessagePort
  readonly #local: Record<string, (argument: unknown) => unknown>
  readonly #calls = new Map<number, { resolve(result: unknown): void; reject(error: Error): void }>()
  #lastId = 0
  #closed: Error | undefined

  /** The other side can call the functions of `local`. Only the message of an error that they throw reaches it. */
  constructor(port: MessagePort, local: object) {
    this.#port = port
    this.#local = local as Record<string, () => unknown>
    port.on('message', (envelope: Envelope) => void this.#receive(envelope))
  }

  call<Name extends keyof Remote>(
    method: Name,
    argument: Argument<Remote[Name]>,
    transfer: Transferable[] = []
  ): Promise<Result<Remote[Name]>> {
    return new Promise((resolve, reject) => {
      if (this.#closed) throw this.#closed
      const id = ++this.#lastId
      this.#port.postMessage({ method, argument, id }, transfer)
      this.#calls.set(id, { resolve, reject })
    })
  }

  /** Calls a method that returns nothing. The call is delivered even if this thread never yields again. */
  notify<Name extends keyof Remote>(method: Name, argument: Argument<Remote[Name]>): void {
    this.#port.postMessage({ method, argument })
  }

  /** Handles the messages that have arrived, and then rejects all calls with `reason`. */
  close(reason: Error): void {
    for (let next; (next = receiveMessageOnPort(this.#port));) void this.#receive(next.message as Envelope)
    this.#port.close()
    this.#closed = reason
    for (const call of this.#calls.values()) call.reject(reason)
    this.#calls.clear()
  }

  async #receive(envelope: Envelope): Promise<void> {
    if (envelope.method === undefined) {
      const call = this.#calls.get(envelope.id)
      this.#calls.delete(envelope.id)
      if (envelope.error === undefined) call?.resolve(envelope.result)
      else call?.reject(new Error(envelope.error))
      return
    }
    const { id, method, argument } = envelope
    try {
      const result = await this.#local[method]?.(argument)
      if (id !== undefined) this.#port.postMessage({ id, result })
    } catch (error) {
      this.#port.postMessage({ id, error: messageOf(error) })
    }
  }
}
