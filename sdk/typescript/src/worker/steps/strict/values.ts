/**
 * The stored form of a workflow's results and errors: JSON as a reader would expect it, and a `Shape` that says where
 * that JSON stands for something else. Both are stored formats.
 */

import { types } from 'node:util'

import { isObject } from '../../../base/errors.js'
import { className, prototypesOf, setField } from '../objects.js'
import { isPlain, ownField } from '../snapshot.js'

/** Well within the server's limit, also for the shape. */
const DEPTH_MAX = 40
const LONE_SURROGATE = /\p{Surrogate}/u

/** Nothing for JSON, the shapes of an object's or array's other parts, or a tag with what its decoder needs. */
export type Shape = undefined | { [key: string]: Shape } | Tagged
export type Tagged = [tag: string, parts?: Shape | null, details?: unknown]

export interface Encoded {
  json: unknown
  shape?: Shape
}

/** A part of a value that could not be restored. `description` completes "it is …". */
export class Unstorable extends Error {
  /** The keys that lead to it. */
  readonly path: string[] = []
}

/** Encodes what results and errors have in common. */
export abstract class Encoder {
  readonly #ancestors: object[] = []

  /** Throws `Unstorable`, or what a getter throws. */
  encode(value: unknown): Encoded {
    if (!isObject(value)) return encodePrimitive(value)
    if (this.#ancestors.includes(value)) throw new Unstorable('a circular reference')
    if (this.#ancestors.length === DEPTH_MAX) throw new Unstorable(`nested more than ${DEPTH_MAX} deep`)
    this.#ancestors.push(value)
    try {
      return this.encodeObject(value)
    } finally {
      this.#ancestors.pop()
    }
  }

  protected encodeObject(value: object): Encoded {
    // A subclass has other methods, and so does not count.
    const isDirect = prototypesOf(value).length <= 1
    if (Array.isArray(value)) return this.#encodeArray(value, isDirect)
    if (isPlain(value)) return this.encodeFields(value, Object.keys(value))
    if (types.isDate(value) && isDirect) return { json: value.toJSON(), shape: ['date'] }
    if (types.isMap(value) && isDirect) return this.#encodeCollection('map', value)
    if (types.isSet(value) && isDirect) return this.#encodeCollection('set', value)
    const bytes = bytesOf(value)
    if (bytes) return { json: bytes.buffer.toString('base64'), shape: [bytes.tag] }
    throw new Unstorable(`an instance of ${className(value)}`)
  }

  protected encodeFields(holder: object, keys: string[]): { json: Record<string, unknown>; shape: Shape } {
    const json = {}
    let shape: Record<string, Shape> | undefined
    for (const key of keys) {
      if (LONE_SURROGATE.test(key)) throw new Unstorable('an object whose key has half of a character')
      const field = this.encodeField(holder, key)
      // A missing value keeps its place, so that the keys keep their order.
      setField(json, key, field.json ?? null)
      if (field.shape) setField((shape ??= {}), key, field.shape)
    }
    return { json, shape }
  }

  protected abstract encodeField(holder: object, key: string): Encoded

  #encodeArray(items: unknown[], isDirect: boolean): Encoded {
    const lastKey = Object.keys(items).at(-1) ?? '0'
    if (!isDirect || !/^\d+$/.test(lastKey)) throw new Unstorable('an array with its own class or properties')
    const { json, shape } = this.encodeFields(items, Array.from(items.keys(), String))
    return { json: Object.values(json), shape }
  }

  #encodeCollection(tag: string, items: Iterable<unknown>): Encoded {
    const { json, shape } = this.#encodeArray([...items], true)
    return { json, shape: shape ? [tag, shape] : [tag] }
  }
}

function encodePrimitive(value: unknown): Encoded {
  switch (typeof value) {
    case 'undefined':
      return { json: undefined, shape: ['undefined'] }
    case 'bigint':
      return { json: String(value), shape: ['bigint'] }
    case 'number':
      if (Object.is(value, -0)) return { json: '-0', shape: ['number'] }
      return Number.isFinite(value) ? { json: value } : { json: String(value), shape: ['number'] }
    case 'string':
      // The server refuses half of a character, as `slice` can leave it.
      return LONE_SURROGATE.test(value) ? { json: JSON.stringify(value), shape: ['escaped'] } : { json: value }
    case 'function':
    case 'symbol':
      throw new Unstorable(`a ${typeof value}`)
    default:
      return { json: value }
  }
}

export function bytesOf(value: unknown): { tag: string; buffer: Buffer } | undefined {
  if (Buffer.isBuffer(value)) return { tag: 'buffer', buffer: value }
  if (types.isArrayBuffer(value)) return { tag: 'array_buffer', buffer: Buffer.from(value) }
  if (!types.isUint8Array(value) || prototypesOf(value).length > 2) return undefined
  return { tag: 'bytes', buffer: Buffer.from(value.buffer, value.byteOffset, value.byteLength) }
}

/** Restores what `Encoder` has encoded. It changes the JSON that it is given. */
export abstract class Decoder {
  decode(json: unknown, shape: Shape | null): unknown {
    if (Array.isArray(shape)) return this.decodeTagged(json, shape)
    for (const [key, part] of Object.entries(shape ?? {})) this.decodeField(json as object, key, part)
    return json
  }

  protected decodeField(holder: object, key: string, shape: Shape): void {
    setField(holder, key, this.decode(ownField(holder, key), shape))
  }

  protected decodeTagged(json: unknown, [tag, parts]: Tagged): unknown {
    const text = json as string
    switch (tag) {
      case 'undefined':
        return undefined
      case 'bigint':
        return BigInt(text)
      case 'number':
        return Number(text)
      case 'escaped':
        return JSON.parse(text)
      case 'date':
        return new Date(text ?? NaN)
      case 'map':
        return new Map(this.decode(json, parts) as [unknown, unknown][])
      case 'set':
        return new Set(this.decode(json, parts) as unknown[])
      case 'buffer':
        return Buffer.from(text, 'base64')
      case 'bytes':
        return new Uint8Array(Buffer.from(text, 'base64'))
      case 'array_buffer':
        return new Uint8Array(Buffer.from(text, 'base64')).buffer
      default:
        throw new TypeError(`a newer SDK has stored a value of the type ${tag}; upgrade this one`)
    }
  }
}
