/** Adds the globals of the Workers runtime that Node lacks. One that Node has is left as it is. */

import { createHash, timingSafeEqual } from 'node:crypto'
import { scheduler } from 'node:timers/promises'
import { types } from 'node:util'

export function installGlobals(): void {
  provide(globalThis, {
    self: globalThis,
    scheduler,
    reportError: (error: unknown) => console.error(error),
    IdentityTransformStream,
    FixedLengthStream
  })
  provide(crypto, { DigestStream })
  provide(crypto.subtle, { timingSafeEqual: equalBytes })
}

function provide(target: object, values: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(values)) {
    if (!(name in target)) Object.defineProperty(target, name, { value, writable: true, configurable: true })
  }
}

function bytesOf(data: unknown): Uint8Array {
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength)
  if (types.isAnyArrayBuffer(data)) return new Uint8Array(data)
  throw new TypeError('expected an ArrayBuffer or a view')
}

function equalBytes(a: unknown, b: unknown): boolean {
  const [left, right] = [bytesOf(a), bytesOf(b)]
  if (left.length !== right.length) throw new TypeError('Input buffers must have the same byte length.')
  return timingSafeEqual(left, right)
}

function chunkOf(chunk: unknown): Uint8Array {
  return typeof chunk === 'string' ? new TextEncoder().encode(chunk) : bytesOf(chunk)
}

class IdentityTransformStream extends TransformStream<unknown, Uint8Array> {
  constructor() {
    super({ transform: (chunk, controller) => controller.enqueue(chunkOf(chunk).slice()) })
  }
}

class FixedLengthStream extends TransformStream<unknown, Uint8Array> {
  constructor(length: number | bigint) {
    let remaining = Number(length)
    super({
      transform(chunk, controller) {
        const bytes = chunkOf(chunk).slice()
        if ((remaining -= bytes.length) < 0) throw new TypeError(`more than ${length} bytes were written`)
        controller.enqueue(bytes)
      },
      flush() {
        if (remaining > 0) throw new TypeError(`fewer than ${length} bytes were written`)
      }
    })
  }
}

class DigestStream extends WritableStream<unknown> {
  readonly digest: Promise<ArrayBuffer>

  constructor(algorithm: string | { name: string }) {
    const hash = createHash((typeof algorithm === 'string' ? algorithm : algorithm.name).replace('-', ''))
    let close!: () => void
    let abort!: (reason: unknown) => void
    const digest = new Promise<ArrayBuffer>((resolve, reject) => {
      close = () => resolve(new Uint8Array(hash.digest()).buffer)
      abort = reject
    })
    super({ write: (chunk) => void hash.update(chunkOf(chunk)), close, abort })
    this.digest = digest
  }
}
