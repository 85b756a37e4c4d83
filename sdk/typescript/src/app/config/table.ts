/** Typed access to one object of a config file. Every error names the file and the key. */

import { invalidField, isObject } from '../../base/errors.js'
import { UsageError } from '../command.js'

const NAME_BYTES_MAX = 255
const QUEUE_NAME = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/

export class Table {
  readonly values: Record<string, unknown>
  readonly #file: string
  readonly #path: string

  /** `path` is the object's key, such as `queues.consumers[0]`, or empty for the whole file. */
  constructor(file: string, path: string, value: unknown) {
    this.#file = file
    this.#path = path
    if (!isObject(value) || Array.isArray(value) || value instanceof Date) {
      throw this.#invalid(path || 'the content', value, 'an object')
    }
    this.values = value
  }

  /** Returns the full key of one of this object's keys. */
  path(key: string): string {
    return this.#path ? `${this.#path}.${key}` : key
  }

  /** Returns "FILE: KEY TEXT". */
  describe(key: string, text: string): string {
    return `${this.#file}: ${this.path(key)} ${text}`
  }

  /** `expected` completes "KEY is VALUE, expected …". */
  invalid(key: string, expected: string): UsageError {
    return this.#invalid(this.path(key), this.values[key], expected)
  }

  otherKeys(known: readonly string[]): string[] {
    return Object.keys(this.values).filter((key) => !known.includes(key))
  }

  refuseOtherKeys(known: readonly string[]): void {
    const [key] = this.otherKeys(known)
    if (key === undefined) return
    throw new UsageError(this.describe(key, `is an unknown key, expected one of ${known.join(', ')}`))
  }

  has(key: string): boolean {
    return this.values[key] !== undefined
  }

  /** Returns an empty table if the key is absent. */
  table(key: string): Table {
    return new Table(this.#file, this.path(key), this.has(key) ? this.values[key] : {})
  }

  /** Returns no tables if the key is absent. */
  tables(key: string, max: number): Table[] {
    const list = this.has(key) ? this.values[key] : []
    if (!Array.isArray(list)) throw this.invalid(key, 'an array')
    if (list.length > max) throw new UsageError(this.describe(key, `has ${list.length} entries, limit ${max}`))
    return list.map((value, index) => new Table(this.#file, `${this.path(key)}[${index}]`, value))
  }

  string(key: string, expected: string, isValid: (value: string) => boolean): string {
    const value = this.values[key]
    if (typeof value !== 'string' || !isValid(value)) throw this.invalid(key, expected)
    return value
  }

  name(key: string): string {
    const expected = `a name of 1 to ${NAME_BYTES_MAX} bytes, without control characters or surrounding spaces`
    return this.string(
      key,
      expected,
      (name) => /^(?!\s)\P{Cc}+(?<!\s)$/u.test(name) && Buffer.byteLength(name) <= NAME_BYTES_MAX
    )
  }

  queue(key: string): string {
    const expected = 'a queue name: 1 to 63 characters from a-z, 0-9 and -, not starting or ending with -'
    return this.string(key, expected, (name) => QUEUE_NAME.test(name))
  }

  /** Returns `undefined` if the key is absent or null. */
  integer(key: string, min: number, max: number): number | undefined {
    return this.#number(key, min, max, 'an integer', Number.isInteger)
  }

  /** Returns a number of seconds as a duration of the HTTP API, or `undefined` if the key is absent or null. */
  duration(key: string, min: number, max: number): string | undefined {
    const seconds = this.#number(key, min, max, 'a number of seconds', Number.isFinite)
    return seconds === undefined ? undefined : `${Math.round(seconds * 1000) / 1000}s`
  }

  #number(key: string, min: number, max: number, kind: string, isKind: (value: number) => boolean) {
    const value = this.values[key]
    if (value === undefined || value === null) return undefined
    if (typeof value === 'number' && isKind(value) && value >= min && value <= max) return value
    throw this.invalid(key, `${kind} from ${min} to ${max}`)
  }

  #invalid(path: string, value: unknown, expected: string): UsageError {
    const problem =
      value === undefined ? `${path} is missing, expected ${expected}` : invalidField(path, value, expected).message
    return new UsageError(`${this.#file}: ${problem}`)
  }
}
