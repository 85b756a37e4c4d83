/**
 * Streams HTTP bodies between threads. Each request has a message port that carries one body in each direction.
 * A chunk is sent only when the reader asks for it, and closing the port aborts both bodies.
 */

import type { MessagePort } from 'node:worker_threads'

export interface RequestHead {
  port: MessagePort
  method: string
  url: string
  headers: [string, string][]
  hasBody: boolean
}

export interface ResponseHead {
  type: 'head'
  status: number
  statusText: string
  headers: [string, string][]
  hasBody: boolean
}

export type Frame =
  ResponseHead | { type: 'failed' } | { type: 'pull' } | { type: 'chunk'; data: Uint8Array } | { type: 'end' }

/** The client has disconnected, or the other side has failed and logged why. */
export class BodyAborted extends Error {}

type Read = () => Promise<{ done?: boolean; value?: unknown }>

/** Sends the chunks that `read` returns. If it fails, calls `onError` and closes the port. */
export function sendBody(port: MessagePort, read: Read, onError?: (error: unknown) => void): void {
  async function sendChunk(): Promise<void> {
    const { done, value } = await read()
    if (done) return port.postMessage({ type: 'end' } satisfies Frame)
    if (!(value instanceof Uint8Array)) throw new TypeError('a chunk of the body is not a Uint8Array')
    // A copy, because the chunk can be part of a larger buffer that its owner still uses.
    const data = new Uint8Array(value)
    port.postMessage({ type: 'chunk', data } satisfies Frame, [data.buffer])
  }
  port.on('message', (frame: Frame) => {
    if (frame.type !== 'pull') return
    sendChunk().catch((error: unknown) => {
      onError?.(error)
      port.close()
    })
  })
}

export function receiveBody(port: MessagePort): ReadableStream<Uint8Array> {
  let open = true
  const start = (controller: ReadableStreamDefaultController<Uint8Array>) => {
    port.on('message', (frame: Frame) => {
      if (open && frame.type === 'chunk') controller.enqueue(frame.data)
      if (open && frame.type === 'end') {
        open = false
        controller.close()
      }
    })
    port.once('close', () => {
      if (open) controller.error(new BodyAborted('the request ended before its body was read'))
    })
  }
  const pull = () => port.postMessage({ type: 'pull' } satisfies Frame)
  return new ReadableStream({ start, pull, cancel: () => void (open = false) }, { highWaterMark: 0 })
}
