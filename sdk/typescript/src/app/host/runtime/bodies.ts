/** Converts message bodies to and from the fields of the HTTP API. */

import { types } from 'node:util'
import { deserialize, serialize } from 'node:v8'

import { messageOf } from '../../../base/errors.js'
import type { LeasedMessage } from '../../api.js'
import type { ContentType } from '../../index.js'
import { invalid } from './options.js'

export interface EncodedBody {
  /** The value of the message's body field, as JSON text. */
  json: string
  /** The size that counts against the limits. */
  bytes: number
}

/** Each takes the name of the body for its errors. */
export const ENCODERS: Record<ContentType, (field: string, body: unknown) => EncodedBody> = {
  json(field, body) {
    if (isBinary(body) || types.isMap(body) || types.isSet(body)) {
      const contentType = isBinary(body) ? 'bytes' : 'v8'
      throw new TypeError(`${field} would lose its content as JSON; pass contentType "${contentType}"`)
    }
    const json = serializing(field, () => JSON.stringify(body) as string | undefined)
    if (json === undefined) throw invalid(field, body, 'a JSON value')
    return { json, bytes: Buffer.byteLength(json) }
  },
  text(field, body) {
    if (typeof body !== 'string') throw invalid(field, body, 'a string for contentType "text"')
    if (/\p{Surrogate}/u.test(body)) throw invalid(field, body, 'text without unpaired surrogates')
    return { json: JSON.stringify(body), bytes: Buffer.byteLength(body) }
  },
  bytes(field, body) {
    if (!isBinary(body)) throw invalid(field, body, 'an ArrayBuffer or a view for contentType "bytes"')
    return base64(
      ArrayBuffer.isView(body) ? Buffer.from(body.buffer, body.byteOffset, body.byteLength) : Buffer.from(body)
    )
  },
  v8: (field, body) => base64(serializing(field, () => serialize(body)))
}

/** Returns the body that the handler receives. `download` is the payload at the message's `data_url`. */
export function decodeBody(message: LeasedMessage, download: ArrayBuffer | undefined): unknown {
  if (download) {
    if (message.data_kind === 'bytes') return download
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(download)
    return message.data_kind === 'text' ? text : JSON.parse(text)
  }
  if (message.v8 !== undefined) return deserialize(fromBase64(message.v8))
  if (message.bytes !== undefined) return fromBase64(message.bytes).buffer
  return message.text ?? message.json
}

function isBinary(value: unknown): value is ArrayBufferLike | ArrayBufferView {
  return types.isAnyArrayBuffer(value) || ArrayBuffer.isView(value)
}

function serializing<T>(field: string, convert: () => T): T {
  try {
    return convert()
  } catch (cause) {
    throw new TypeError(`${field} cannot be serialized: ${messageOf(cause)}`, { cause })
  }
}

function base64(data: Buffer): EncodedBody {
  return { json: `"${data.toString('base64')}"`, bytes: data.length }
}

/** Returns bytes with an `ArrayBuffer` of their own, which a small `Buffer` does not have. */
function fromBase64(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, 'base64'))
}
