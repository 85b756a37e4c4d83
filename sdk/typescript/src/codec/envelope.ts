/** The stored form of one encoded value, which is the same in every SDK. */

import { isObject, messageOf, MillpondError, shareBetweenCopies } from '../base/errors.js'

/** Transforms values on their way to the server and back, for example to encrypt them. Calls can overlap. */
export interface Codec {
  /** Returns what is stored in place of a value's JSON text. It can differ between calls. */
  encode(text: string): string | Promise<string>
  /** Returns the text that `encode` received, or throws. */
  decode(encoded: string): string | Promise<string>
}

/** A value could not be encoded or decoded. Its code is `codec_failed`, and its `cause` is what the codec threw. */
export class CodecError extends MillpondError {
  static {
    shareBetweenCopies(this, 'CodecError')
  }

  constructor(message: string, details: { cause?: unknown } = {}) {
    super('codec_failed', message, details)
    Object.assign(this, { name: 'CodecError' })
  }
}

interface Envelope {
  $encoded: string
  task?: string
}

/** Why each envelope was left in its response. */
const failures = new WeakMap<Envelope, CodecError>()
/** The decoded values that have the shape of an envelope themselves. */
const lookalikes = new WeakSet<Envelope>()

/** @internal */
export function isEnvelope(value: unknown): value is Envelope {
  if (!isObject(value) || typeof value.$encoded !== 'string') return false
  return Object.keys(value).length === (typeof value.task === 'string' ? 2 : 1)
}

/** @internal Returns the envelope of a value's JSON. */
export async function seal(codec: Codec, field: string, text: string): Promise<Envelope> {
  try {
    const encoded: unknown = await codec.encode(text)
    if (typeof encoded !== 'string') throw new TypeError(`encode returned ${typeof encoded}, expected a string`)
    return { $encoded: encoded }
  } catch (cause) {
    throw new CodecError(`${field} cannot be encoded: ${messageOf(cause)}`, { cause })
  }
}

/** @internal Returns the value with its JSON. It never rejects, since other jobs share the response, but keeps the envelope. */
export async function open(
  codec: Codec,
  field: string,
  envelope: Envelope
): Promise<{ value: unknown; text?: string }> {
  try {
    const text = await codec.decode(envelope.$encoded)
    const value = parseDecoded(text)
    // The server replaces the outer name for a failure handler.
    if (envelope.task !== undefined && isObject(value)) value.task = envelope.task
    if (isEnvelope(value)) lookalikes.add(value)
    return { value, text }
  } catch (cause) {
    failures.set(envelope, new CodecError(`${field} cannot be decoded: ${messageOf(cause)}`, { cause }))
    return { value: envelope }
  }
}

/** @internal Returns the error for a value of a response that is still encoded. */
export function decodingError(value: unknown): CodecError | undefined {
  if (!isEnvelope(value) || lookalikes.has(value)) return undefined
  return failures.get(value) ?? new CodecError('a value of the job is encoded, but this client has no codec')
}

/** @internal */
export function throwIfEncoded(value: unknown): void {
  const error = decodingError(value)
  if (error) throw error
}

function parseDecoded(text: unknown): unknown {
  if (typeof text !== 'string') throw new TypeError(`decode returned ${typeof text}, expected a string`)
  try {
    return JSON.parse(text)
  } catch {
    // The parser's message would quote the text into a stored error.
    throw new TypeError('decode returned text that is not JSON')
  }
}
