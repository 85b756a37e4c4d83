/** Rejoins a character, such as an emoji, that `slice()` has split over two string chunks of one source. */

import { isDeepStrictEqual } from 'node:util'

import { wellFormedJson } from '../base/well-formed.js'
import { CHUNK_BYTES_MAX } from '../wire/request-limits.js'
import type { Origin } from './chunks.js'

const HIGH_SURROGATE = /[\ud800-\udbff]/
const LEADING_LOW_SURROGATE = /^[\udc00-\udfff]/
const OUTSIDE_STEPS = ''

export interface StepName {
  name: string
  occurrence?: number
}

interface Held {
  half: string
  origin: Origin
  /** Whether another value has followed. The half then only completes a character, since U+FFFD would be out of place. */
  isPassed?: boolean
}

const keyOf = (step?: StepName) => (step ? `${step.occurrence ?? 1} ${step.name}` : OUTSIDE_STEPS)

export class SurrogateJoiner {
  readonly #add: (json: string, origin: Origin) => void
  readonly #held = new Map<string, Held>()

  constructor(add: (json: string, origin: Origin) => void) {
    this.#add = add
  }

  /** Passes a chunk on, without a string's trailing high surrogate. `json` is the value's `chunkJson`. */
  write(value: unknown, json: string, origin: Origin): void {
    const key = keyOf(origin.step)
    for (const earlier of [OUTSIDE_STEPS, key]) {
      const held = this.#held.get(earlier)
      if (held && !isDeepStrictEqual(held.origin, origin)) this.#release(earlier)
    }
    const own = this.#held.get(key)
    if (own && typeof value !== 'string') own.isPassed = true
    if (typeof value !== 'string' || value === '') return this.#add(json, origin)
    let text = own && (!own.isPassed || LEADING_LOW_SURROGATE.test(value)) ? own.half + value : value
    this.#held.delete(key)
    const half = text.slice(-1)
    if (HIGH_SURROGATE.test(half)) {
      this.#held.set(key, { half, origin })
      text = text.slice(0, -1)
    }
    if (text === value) this.#add(json, origin)
    else if (text) this.#addText(text, origin)
  }

  /** Passes on, as U+FFFD, the halves whose sources end with this step's outcome. */
  endStep(step: StepName): void {
    this.#release(OUTSIDE_STEPS)
    this.#release(keyOf(step))
  }

  end(): void {
    for (const key of this.#held.keys()) this.#release(key)
  }

  #release(key: string): void {
    const held = this.#held.get(key)
    this.#held.delete(key)
    if (held && !held.isPassed) this.#addText(held.half, held.origin)
  }

  #addText(text: string, origin: Origin): void {
    const json = wellFormedJson(JSON.stringify(text))
    if (Buffer.byteLength(json) <= CHUNK_BYTES_MAX) return this.#add(json, origin)
    // The joined half has taken the chunk over the limit.
    const [first = ''] = text
    this.#addText(first, origin)
    this.#addText(text.slice(first.length), origin)
  }
}
