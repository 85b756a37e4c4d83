/** The chunks of one attempt that the server does not have yet. Each origin's dropped ones leave a marker. */

import { types } from 'node:util'

import { invalidField, isObject, MillpondError, shareBetweenCopies } from '../base/errors.js'
import { encode } from '../base/exact-json.js'
import { wellFormedJson } from '../base/well-formed.js'
import { CHUNK_BYTES_MAX } from '../wire/request-limits.js'

/** The server's limits. */
const STREAM_BYTES_MAX = 8 * 1024 * 1024
const STREAM_CHUNKS_MAX = 100_000
const REPORT_CHUNKS_MAX = 1000
/** Well below the 1 MiB that proxies often allow. */
const REPORT_BYTES_MAX = 256 * 1024
/** More chunks get their own requests, which can be given up if they delay the settlement. */
const CARRIED_BYTES_MAX = 8 * 1024
const CARRIED_CHUNKS_MAX = 100

/** One try of a step's function. */
export interface StepSource {
  name: string
  occurrence: number
  try: number
}

/** Where a handler emitted a chunk: in a step's function, or after it had received the outcome of that order. */
export interface Origin {
  step?: StepSource
  after?: number
}

export type Chunk = Origin & ({ data: unknown } | { dropped: number } | { discard: true })

/**
 * A chunk, as text so that later changes to the handler's object are not sent. Without `json`, `count` dropped ones, or
 * the discard of its origin's chunks.
 */
interface Entry {
  origin: Origin & { discard?: true }
  json?: string
  bytes: number
  count: number
}

export const BYTES_IN_CHUNK = 'a chunk has bytes, which are not JSON; emit them as text or base64'

/** Also a `TerminalError`, because a retry would repeat the job's work only to emit the same value. */
class InvalidChunkError extends MillpondError {
  static {
    shareBetweenCopies(this, 'TerminalError')
  }
}

/** Returns the JSON of an emitted value, or nothing if it has bytes. Throws for any other value that cannot be stored. */
export function chunkJson(value: unknown): string | undefined {
  try {
    const json = wellFormedJson(encode('chunk', value))
    if (hasBytes(value)) return undefined
    const bytes = Buffer.byteLength(json)
    if (bytes <= CHUNK_BYTES_MAX) return json
    // The error can be stored, so it must not quote what a codec would hide.
    throw invalidField('chunk', `${bytes} bytes`, `up to ${CHUNK_BYTES_MAX} bytes of JSON`, CHUNK_BYTES_MAX)
  } catch (error) {
    throw error instanceof MillpondError ? new InvalidChunkError(error.code, error.message, error) : error
  }
}

/** JSON would turn bytes into an object. A value with its own `toJSON`, such as a `Buffer`, has chosen its form. */
function hasBytes(value: unknown): boolean {
  if (!isObject(value) || typeof value.toJSON === 'function') return false
  return ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value) || Object.values(value).some(hasBytes)
}

function markerOf(markers: Map<string, Entry>, origin: Origin): Entry {
  const key = JSON.stringify(origin)
  const marker = markers.get(key) ?? { origin, bytes: 0, count: 0 }
  markers.set(key, marker)
  return marker
}

export class ChunkBuffer {
  readonly #entries: Entry[] = []
  #bytes = 0
  /** The number of leading entries that are in a report. */
  #taken = 0
  #addedCount = 0
  #endedCount = 0
  readonly #waiters: { count: number; resolve: () => void }[] = []
  /** The number of leading entries that mark chunks which were given up. Nothing waits for these. */
  #gapCount = 0
  /** The markers since the buffer became full, by origin. */
  readonly #overflow = new Map<string, Entry>()
  #isGapDue = false
  #isClosed = false

  get hasUntaken(): boolean {
    return this.#entries.length > Math.max(this.#taken, this.#isGapDue ? 0 : this.#gapCount)
  }

  get isAwaited(): boolean {
    return this.#waiters.length > 0
  }

  /** Whether the next report should not wait for the interval. */
  get isUrgent(): boolean {
    return (
      this.isAwaited || this.#entries.length - this.#gapCount >= REPORT_CHUNKS_MAX || this.#bytes >= REPORT_BYTES_MAX
    )
  }

  get fitsSettlement(): boolean {
    return this.#entries.length - this.#gapCount <= CARRIED_CHUNKS_MAX && this.#bytes <= CARRIED_BYTES_MAX
  }

  /** Adds a chunk, or without `json` the marker of a dropped one. Returns false if the buffer is full. */
  add(json: string | undefined, origin: Origin): boolean {
    if (this.#isClosed) return true
    this.#addedCount += 1
    const bytes = Buffer.byteLength(json ?? '')
    // It takes one chunk more than a stream does, so that the server ends the stream instead of leaving a hole in it.
    if (this.#entries.length <= STREAM_CHUNKS_MAX && this.#bytes <= STREAM_BYTES_MAX) {
      this.#entries.push({ origin, json, bytes, count: 1 })
      this.#bytes += bytes
      return true
    }
    const marker = markerOf(this.#overflow, origin)
    if (marker.count === 0) this.#entries.push(marker)
    marker.count += 1
    return false
  }

  /** Adds the discard of a try's chunks. It is never dropped, since a full stream still shows them. */
  discard(step: StepSource): void {
    this.#addedCount += 1
    this.#entries.push({ origin: { step, discard: true }, bytes: 0, count: 1 })
  }

  /** Returns the chunks of the next report. They stay here until `confirm` or `dropTaken`. */
  take(withDiscards: boolean): Chunk[] | undefined {
    const chunks: Chunk[] = []
    this.#isGapDue = false
    let total = 0
    for (const { origin, json, bytes, count } of this.#entries) {
      total += bytes
      if (chunks.length === REPORT_CHUNKS_MAX || total > REPORT_BYTES_MAX) break
      if (json !== undefined) chunks.push({ ...origin, data: JSON.parse(json) as unknown })
      else if (!origin.discard) chunks.push({ ...origin, dropped: count })
      else if (withDiscards) chunks.push({ step: origin.step, discard: true })
      this.#taken += 1
    }
    return chunks.length > 0 ? chunks : undefined
  }

  putBack(): void {
    this.#taken = 0
  }

  /** Forgets the taken chunks, which are stored. */
  confirm(): void {
    this.#remove(this.#taken)
  }

  /** Gives up the taken chunks. Their markers get one report of their own, and then go with each until stored. */
  dropTaken(): void {
    this.#isGapDue ||= this.#taken > this.#gapCount
    this.#drop(this.#taken)
  }

  /** Leaves what a settlement can carry. */
  dropBacklog(): void {
    this.#drop(this.fitsSettlement ? this.#taken : this.#entries.length)
    this.retryGap()
  }

  /** Makes a marker that is not stored yet worth another report. */
  retryGap(): void {
    this.#isGapDue = true
  }

  /** Resolves once the chunks so far are stored or given up. It returns no promise if there are none. */
  drained(): Promise<void> | undefined {
    if (this.#entries.length === this.#gapCount) return undefined
    return new Promise((resolve) => this.#waiters.push({ count: this.#addedCount, resolve }))
  }

  /** Closes the buffer because the stream is full, but keeps the discards that were not sent. */
  closeAsFull(): void {
    const unsent = this.#entries.slice(this.#taken)
    this.close()
    for (const { origin } of unsent) if (origin.discard && origin.step) this.discard(origin.step)
  }

  /** Forgets all chunks, and ignores further ones. */
  close(): void {
    this.#isClosed = true
    this.#taken = this.#entries.length
    this.confirm()
  }

  /** Replaces leading entries with markers. */
  #drop(length: number): void {
    const markers = new Map<string, Entry>()
    for (const { origin, count } of this.#remove(Math.max(length, this.#gapCount)))
      markerOf(markers, origin).count += count
    this.#entries.unshift(...markers.values())
    this.#gapCount = markers.size
  }

  /** Removes leading entries, and returns them. */
  #remove(length: number): Entry[] {
    const removed = this.#entries.splice(0, length)
    this.#taken = 0
    for (const { bytes } of removed) this.#bytes -= bytes
    this.#endedCount += removed.slice(this.#gapCount).reduce((sum, { count }) => sum + count, 0)
    this.#gapCount = Math.max(this.#gapCount - length, 0)
    this.#overflow.clear()
    while ((this.#waiters[0]?.count ?? Infinity) <= this.#endedCount) this.#waiters.shift()?.resolve()
    return removed
  }
}
