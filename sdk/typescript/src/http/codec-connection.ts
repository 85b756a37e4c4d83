/**
 * The connection of a client with a codec. It is below the code that orders and combines calls, so a slow codec is like a
 * slow network, and above the retries, so that each sends the same bytes.
 */

import { warn, type ConnectOptions } from '../base/connect-options.js'
import { checkFunction, isObject, messageOf, MillpondError } from '../base/errors.js'
import { now, until } from '../base/timers.js'
import { encodeSlot, errorSlotsOf, slotsOf, type Slot } from '../codec/bodies.js'
import { isEnvelope, open, seal, type Codec } from '../codec/envelope.js'
import { BYTES_PER_REQUEST, CHUNK_BYTES_MAX, PROGRESS_BYTES_MAX } from '../wire/request-limits.js'
import type { Method } from './exchange.js'
import type { Connection, RequestOptions, Route } from './http-connection.js'
import { RoundingCheck } from './rounding.js'

/** The routes whose `data` is a filter. */
const FILTERS = /:(find|redrive)$/
/** The routes that store errors. */
const FAILURES = /:(fail|step)$/

type Warnings = Pick<ConnectOptions, 'onWarning'>

export function checkCodec(codec: Codec | undefined): void {
  if (codec === undefined) return
  for (const name of ['encode', 'decode']) checkFunction(`codec.${name}`, Reflect.get(Object(codec) as object, name))
}

export function withCodec(connection: Connection, { codec, onWarning }: Warnings & { codec?: Codec }): Connection {
  return codec ? new CodecConnection(connection, codec, { onWarning }) : connection
}

class CodecConnection implements Connection {
  readonly codec: Codec
  readonly #inner: Connection
  readonly #warnings: Warnings
  readonly #rounding: RoundingCheck

  constructor(inner: Connection, codec: Codec, warnings: Warnings) {
    this.codec = {
      encode: (text) => this.#inTime(codec.encode(text)),
      decode: (encoded) => this.#inTime(codec.decode(encoded))
    }
    this.#inner = inner
    this.#warnings = warnings
    this.#rounding = new RoundingCheck(warnings)
  }

  async request<T>(method: Method, path: string, options: RequestOptions = {}): Promise<T> {
    // The parts of a request that a slow codec has failed would otherwise each wait for it again.
    if (now() >= (options.deadline ?? Infinity))
      throw new MillpondError('unreachable', 'the call timed out before it was encoded', { retryable: true })
    const given = options.json ?? JSON.stringify(options.body)
    const json = given === undefined || options.encoded ? given : await this.#encode(path, given, options.deadline)
    const response = await this.#inner.request<T>(method, path, { ...options, json })
    const slots = options.raw ? [] : [...slotsOf(response), ...errorSlotsOf(response, 'response')]
    await Promise.all(slots.map((slot) => this.#decode(slot)))
    return response
  }

  /** A codec that hangs, as on a key service, would otherwise stop a queue's sends or a worker's fetches for good. */
  async #inTime(result: string | Promise<string>): Promise<string> {
    if (typeof result === 'string' || (await until(this.deadline(), Promise.allSettled([result])))) return result
    throw new Error('the codec did not return within requestTimeoutMs')
  }

  async #encode(path: string, json: string, deadline = this.deadline()): Promise<string> {
    const body = JSON.parse(json) as Record<string, unknown>
    if (FILTERS.test(path)) {
      checkFilters(body)
      return json
    }
    // A repair's `data` is a payload, whose task the server must be able to read.
    const container = path.endsWith(':repair') ? 'job' : undefined
    // The output of a failure is its error, which the server and the dashboard read.
    const slots = [...slotsOf(body, container)].filter(({ field }) => field !== 'output' || !path.endsWith(':fail'))
    const properties = FAILURES.test(path) ? [...errorSlotsOf(body, 'request')] : []
    if (slots.length + properties.length === 0) return json
    if (properties.length > 0) await this.#encodeProperties(properties, deadline)
    // A worker numbers its reports. The caller of any other can handle an error.
    const isFromWorker = !path.endsWith(':report') || 'number' in body
    const mayDrop = ({ field, container }: Slot) => isFromWorker && (field === 'progress' || container === 'chunks')
    await Promise.all(slots.map((slot) => (mayDrop(slot) ? this.#encodeOrDrop(slot) : encodeSlot(this.codec, slot))))
    return limitedJson('the request', body, BYTES_PER_REQUEST)
  }

  /** Drops those that cannot be encoded in half of the request's time, because the error itself matters more. */
  async #encodeProperties(slots: Slot[], deadline: number): Promise<void> {
    const encodings = slots.map(async ({ holder, field, substitute }) => {
      const value = holder[field]
      if (isEnvelope(value)) return
      holder[field] = substitute
      holder[field] = await seal(this.codec, field, JSON.stringify(value))
    })
    await until((now() + deadline) / 2, Promise.allSettled(encodings))
  }

  /** Drops progress or a chunk that cannot be stored, so that the rest of its report is. */
  async #encodeOrDrop(slot: Slot): Promise<void> {
    const { holder, field } = slot
    const isChunk = field === 'data'
    try {
      await encodeSlot(this.codec, slot)
      limitedJson('it', holder[field], isChunk ? CHUNK_BYTES_MAX : PROGRESS_BYTES_MAX)
    } catch (cause) {
      holder[field] = undefined
      if (isChunk) holder.dropped = 1
      const message = `dropped ${isChunk ? 'a chunk' : 'progress'}: ${messageOf(cause)}`
      warn(this.#warnings, message, { type: 'report_dropped', cause })
    }
  }

  async #decode({ holder, field }: Slot): Promise<void> {
    const stored = holder[field]
    if (!isEnvelope(stored)) return
    const { value, text } = await open(this.codec, field, stored)
    holder[field] = value
    if (text) this.#rounding.inspect(`[${text}]`, { queue: holder.queue, id: holder.id, [field]: value })
  }

  get environment() {
    return this.#inner.environment
  }

  get attached() {
    return this.#inner.attached
  }

  get isolatesCalls() {
    return this.#inner.isolatesCalls
  }

  get peer() {
    return this.#inner.peer
  }

  get server() {
    return this.#inner.server
  }

  get requestTimeoutMs() {
    return this.#inner.requestTimeoutMs
  }

  get databaseSchema() {
    return this.#inner.databaseSchema
  }

  route(): Promise<Route> {
    return this.#inner.route()
  }

  deadline(timeoutMs?: number): number {
    return this.#inner.deadline(timeoutMs)
  }

  download(dataUrl: string, signal?: AbortSignal): Promise<Buffer> {
    return this.#inner.download(dataUrl, signal)
  }

  ensureEnvironment(): Promise<void> {
    return this.#inner.ensureEnvironment()
  }

  close(): Promise<void> {
    return this.#inner.close()
  }
}

function checkFilters({ data, text }: Record<string, unknown>): void {
  const isTaskName = isObject(data) && typeof data.task === 'string' && Object.keys(data).length === 1
  if (text === undefined && (data === undefined || isTaskName)) return
  const field = text === undefined ? 'data' : 'text'
  const message = `${field} cannot be a filter with a codec, which hides payloads from the server; select by ID, key or group`
  throw new MillpondError('invalid_field', message, { field })
}

/** Throws as the server would, so that the caller splits a request which encoding has made too large. */
function limitedJson(subject: string, value: unknown, bytesMax: number): string {
  const json = JSON.stringify(value)
  const bytes = new TextEncoder().encode(json).length
  if (bytes <= bytesMax) return json
  const message = `${subject} has ${bytes} bytes once encoded, expected at most ${bytesMax}`
  throw new MillpondError('payload_too_large', message, { status: 413, value: `${bytes}`, limit: `${bytesMax}` })
}
