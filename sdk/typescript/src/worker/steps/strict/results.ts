/** The result of a workflow's step, which is restored exactly or not at all. */

import { types } from 'node:util'

import { messageOf } from '../../../base/errors.js'
import { RESULT_BYTES_MAX } from '../checks.js'
import type { StoredResult } from '../rules.js'
import type { Handles, StoredStep } from '../types.js'
import { bytesOf, Decoder, Encoder, Unstorable, type Encoded, type Shape, type Tagged } from './values.js'

/** The server's limit for all of `replay`, less what a codec adds. */
const SHAPE_BYTES_MAX = 1024 * 1024
const PATH_LENGTH_MAX = 200

/** `hidesValues` keeps the keys and messages of a result that cannot be stored out of its description. */
export function describeResult(result: unknown, handles: Handles, hidesValues: boolean): StoredResult {
  if (result === undefined) return { json: undefined, replay: undefined }
  try {
    const { json, shape } = new ResultEncoder(handles).encode(result)
    const text = JSON.stringify(json ?? null)
    checkSize(text, RESULT_BYTES_MAX)
    if (shape) checkSize(JSON.stringify(shape), SHAPE_BYTES_MAX)
    return { json: text, replay: shape && { shape } }
  } catch (error) {
    return { json: undefined, replay: { unstorable: descriptionOf(error, hidesValues) } }
  }
}

export function restoreResult({ result, replay }: StoredStep, handles: Handles): unknown {
  return new ResultDecoder(handles).decode(result, replay?.shape as Shape)
}

function checkSize(text: string, limit: number): void {
  const bytes = Buffer.byteLength(text)
  if (bytes > limit) throw new Unstorable(`${bytes} bytes long, and the limit is ${limit}`)
}

function descriptionOf(error: unknown, hidesValues: boolean): string {
  if (!(error instanceof Unstorable)) return `reading the result threw${hidesValues ? '' : ` (${messageOf(error)})`}`
  const path = hidesValues && error.path.length > 0 ? 'a part of the result' : ['result', ...error.path].join('.')
  return `${path.slice(0, PATH_LENGTH_MAX)} is ${error.message}`
}

class ResultEncoder extends Encoder {
  readonly #handles: Handles

  constructor(handles: Handles) {
    super()
    this.#handles = handles
  }

  protected override encodeObject(value: { toJSON?: () => unknown }): Encoded {
    const handle = this.#handles.describe(value)
    if (handle) return { json: handle, shape: ['handle'] }
    if (typeof value.toJSON !== 'function' || types.isDate(value) || bytesOf(value)) return super.encodeObject(value)
    const replacement = value.toJSON()
    return replacement === value ? super.encodeObject(value) : this.encode(replacement)
  }

  protected encodeField(holder: object, key: string): Encoded {
    try {
      return this.encode(Reflect.get(holder, key))
    } catch (error) {
      if (error instanceof Unstorable) error.path.unshift(key)
      throw error
    }
  }
}

class ResultDecoder extends Decoder {
  readonly #handles: Handles

  constructor(handles: Handles) {
    super()
    this.#handles = handles
  }

  protected override decodeTagged(json: unknown, shape: Tagged): unknown {
    return shape[0] === 'handle' ? this.#handles.restore(json as object) : super.decodeTagged(json, shape)
  }
}
