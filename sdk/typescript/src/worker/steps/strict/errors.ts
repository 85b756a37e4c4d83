/**
 * What a workflow's step has thrown. A class is restored by its key, never by its name, which a minifier changes. A part
 * that cannot be stored is marked, and using it fails the job.
 */

import { types } from 'node:util'

import { isObject } from '../../../base/errors.js'
import { fieldOf, isError, redactField } from '../../../base/stored-error.js'
import { CallError, CallTimeoutError, SignalTimeoutError, StepError } from '../errors.js'
import { watchInstanceTests } from '../instance-tests.js'
import { blankError, BUILT_IN_ERRORS, inheritedNames, onRead, prototypesOf, setField } from '../objects.js'
import { isPlain, ownField } from '../snapshot.js'
import type { ErrorClasses } from '../types.js'
import { bytesOf, Decoder, Encoder, Unstorable, type Encoded, type Shape, type Tagged } from './values.js'

/** In characters, roughly. The fields that come after it are lost. */
const ERROR_LENGTH_MAX = 256_000
const FIELD_OVERHEAD = 16
/** The longest message or stack. They are cut and redacted instead of lost, since every log reads them. */
const TEXT_LENGTH_MAX = 16_000
const TEXTS = ['name', 'message', 'stack']
/** The methods for which callers only probe. */
const PROBED = ['then', 'toJSON']
/** The prefix keeps these keys apart from those of the option `errors`. */
const BUILT_IN: ErrorClasses = new Map(
  Object.entries({ ...BUILT_IN_ERRORS, CallError, CallTimeoutError, SignalTimeoutError }).map(([name, type]) => [
    `$${name}`,
    type
  ])
)

/** What an error has besides its fields. */
interface Details {
  /** The keys of its classes, its own first, with `null` for one that has none. */
  classes: (string | null)[]
  /** All keys of the option `errors` at that time. */
  listed: string[]
  /** The fields that are not enumerable, and those whose names are registered symbols. */
  hidden: string[]
  symbols: string[]
}

/** Takes what the handler has done with a lost part, and throws unless the handler has ended. */
export type Refuse = (problem: string) => void

export function describeError(error: unknown, classes: ErrorClasses): Encoded {
  return new ErrorEncoder(classes).encodeThrown(error)
}

export function restoreError(stored: unknown, classes: ErrorClasses, refuse: Refuse): unknown {
  const { json, shape } = stored as Encoded
  return new ErrorDecoder(classes, refuse).decode(json, shape)
}

class ErrorEncoder extends Encoder {
  readonly #listed: ErrorClasses
  #length = 0

  constructor(listed: ErrorClasses) {
    super()
    this.#listed = listed
  }

  encodeThrown(thrown: unknown): Encoded {
    try {
      if (typeof thrown === 'string') return this.encode(textOf(thrown))
      return isObject(thrown) && !isPlain(thrown) ? this.#encodeError(thrown) : this.encode(thrown)
    } catch {
      return this.#encodeError(new Error('the thrown value cannot be stored'))
    }
  }

  protected override encodeObject(value: object): Encoded {
    if (isError(value)) return this.#encodeError(value)
    if (isPlain(value) || prototypesOf(value).some((each) => Object.hasOwn(each, 'constructor')))
      return super.encodeObject(value)
    // It inherits from other objects but has no class, as the part of a `ZodError` that `instanceof` reads.
    return this.encodeFields(value, [...new Set([...Object.keys(value), ...inheritedNames(value, true)])])
  }

  protected encodeField(holder: object, key: string): Encoded {
    const lengthBefore = this.#length
    try {
      const value: unknown = Reflect.get(holder, key)
      const text = bytesOf(value)?.buffer.toString('latin1') ?? value
      // A list of raw headers, or an entry of a map, has each value after its name.
      const label: unknown = Array.isArray(holder) ? holder[Number(key) - 1] : key
      if (!Object.is(redactField(label, text, true), text)) throw new Unstorable('a credential')
      this.#length += FIELD_OVERHEAD + key.length + (typeof text === 'string' ? text.length : 0)
      if (this.#length > ERROR_LENGTH_MAX) throw new Unstorable('too large')
      const encoded = this.encode(value)
      if (hasLostItem(value, encoded)) throw new Unstorable('a list with such a part')
      return encoded
    } catch (error) {
      // The rest of a list that is too large must not fit instead.
      if (!Array.isArray(holder)) this.#length = lengthBefore + FIELD_OVERHEAD + key.length
      return { json: null, shape: ['lost', null, error instanceof Unstorable ? error.message : 'unreadable'] }
    }
  }

  #encodeError(error: object): Encoded {
    const known = new Map([...BUILT_IN, ...this.#listed])
    const classes = prototypesOf(error).map((prototype) => keyOf(known, prototype) ?? null)
    // A class such as `ZodError` has its own test, and is not in the chain.
    const [claimed] = [...this.#listed].find(([key, type]) => !classes.includes(key) && error instanceof type) ?? []
    if (claimed !== undefined) classes.unshift(claimed)
    const symbols = Object.getOwnPropertySymbols(error).flatMap((symbol) => Symbol.keyFor(symbol) ?? [])
    const inherited = inheritedNames(error, true).filter((name) => !PROBED.includes(name))
    const names = new Set([...TEXTS, ...Object.getOwnPropertyNames(error), ...inherited])
    const fields = {}
    for (const name of names) {
      const isRestoredMethod =
        classes[0] !== null && !Object.hasOwn(error, name) && typeof fieldOf(error, name) === 'function'
      // The getter lets a field that cannot be read be stored as lost.
      const get = () => (TEXTS.includes(name) ? textOf(fieldOf(error, name)) : (Reflect.get(error, name) as unknown))
      if (!isRestoredMethod) Object.defineProperty(fields, name, { get, enumerable: true, configurable: true })
    }
    for (const name of symbols) setField(fields, name, Reflect.get(error, Symbol.for(name)))
    const keys = Object.keys(fields)
    const hidden = keys.filter((name) => !Object.prototype.propertyIsEnumerable.call(error, name))
    const { json, shape } = this.encodeFields(fields, keys)
    const details: Details = { classes, listed: [...this.#listed.keys()], hidden, symbols }
    return { json, shape: ['error', shape ?? null, details] }
  }
}

function textOf(value: unknown): unknown {
  return typeof value === 'string' ? redactField(undefined, value.slice(0, TEXT_LENGTH_MAX), true) : value
}

function keyOf(classes: ErrorClasses, prototype: object): string | undefined {
  return [...classes].find(([, type]) => type.prototype === prototype)?.[0]
}

/** A list is whole or lost, since a loop over it would otherwise end half way. */
function hasLostItem(value: unknown, { shape }: Encoded): boolean {
  if (!Array.isArray(value) && !types.isMap(value) && !types.isSet(value)) return false
  const parts = Array.isArray(shape) ? shape[1] : shape
  return Object.values(parts ?? {}).some(isLost)
}

function isLost(shape: unknown): shape is Tagged {
  return Array.isArray(shape) && shape[0] === 'lost'
}

class ErrorDecoder extends Decoder {
  readonly #known: ErrorClasses
  readonly #refuse: Refuse

  constructor(listed: ErrorClasses, refuse: Refuse) {
    super()
    this.#known = new Map([...BUILT_IN, ...listed])
    this.#refuse = refuse
  }

  protected override decodeField(holder: object, key: string, shape: Shape): void {
    if (isLost(shape)) this.#lose(holder, key, shape)
    else super.decodeField(holder, key, shape)
  }

  protected override decodeTagged(json: unknown, shape: Tagged): unknown {
    if (shape[0] !== 'error') return super.decodeTagged(json, shape)
    const details = shape[2] as Details
    const error = this.#createError(details)
    for (const [name, value] of Object.entries(json as object)) {
      const key = details.symbols.includes(name) ? Symbol.for(name) : name
      const part = ownField(shape[1], name) as Shape
      if (isLost(part)) this.#lose(error, key, part)
      else setField(error, key, this.decode(value, part), !details.hidden.includes(name))
    }
    return error
  }

  #lose(holder: object, key: string | symbol, [, , description]: Tagged): void {
    Reflect.deleteProperty(holder, key)
    const problem = `the field ${String(key)} of its error was used, but is not stored, because it is ${String(description)}`
    onRead(holder, key, () => this.#refuse(`${problem}; catch the error inside the step, and return what you need`))
  }

  #createError({ classes, listed }: Details): Error {
    const types = classes.map((key) => this.#known.get(key ?? ''))
    const base = (types.find(Boolean) ?? Error).prototype as object
    if (types[0]) return blankError(base)
    const error = blankError(base === Error.prototype ? StepError.prototype : base)
    watchInstanceTests(error, (prototype, isInstance) => {
      // The answer is known only for a class that had its key when the error was stored.
      const key = keyOf(this.#known, prototype)
      const isKnown = key !== undefined && (BUILT_IN.has(key) || listed.includes(key))
      if (isInstance || isKnown || !Object.prototype.isPrototypeOf.call(base, prototype)) return isInstance
      const problem = `its error was tested against the class ${prototype.constructor.name}, and its own class is not stored`
      const remedy = key === undefined ? 'add that class to the option errors, and retry the step' : 'retry the step'
      this.#refuse(`${problem}; ${remedy}, as with retry({ steps })`)
      return false
    })
    return error
  }
}
