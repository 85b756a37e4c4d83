/** Warns about integers that `JSON.parse` rounds, such as a 64-bit ID from another language. */

import { warn, type ConnectOptions } from '../base/connect-options.js'
import { isObject } from '../base/errors.js'

/** No shorter integer is rounded. Spelled out, because V8 then skips several characters at a time. */
const LONG_DIGITS = new RegExp(`${'\\d'.repeat(16)}[\\s,\\]}]`)
const LONG_INTEGERS = /[:,[\s](-?\d{16,})(?=[\s,\]}])/g
const USER_FIELDS = ['data', 'output', 'result', 'progress']
const WARNINGS_MAX = 100

export class RoundingCheck {
  readonly #options: Pick<ConnectOptions, 'onWarning'>
  readonly #warned = new Set<string>()

  constructor(options: Pick<ConnectOptions, 'onWarning'>) {
    this.#options = options
  }

  /** Warns once for each field of a queue. `body` is the parsed `text`. */
  inspect(text: string, body: unknown): void {
    if (this.#warned.size >= WARNINGS_MAX || !LONG_DIGITS.test(text)) return
    const integers = Array.from(text.matchAll(LONG_INTEGERS), (match) => match[1] as string)
    const rounded = new Set(integers.filter(isRounded).map(Number))
    if (rounded.size > 0) this.#search(body, rounded)
  }

  #search(value: unknown, rounded: Set<number>): void {
    if (!isObject(value)) return
    for (const key of Object.keys(value)) {
      if (!USER_FIELDS.includes(key)) this.#search(value[key], rounded)
      else for (const field of pathsOf(value[key], key, rounded)) this.#warn(field, value)
    }
  }

  #warn(field: string, { queue, id }: { queue?: string; id?: string }): void {
    const key = `${queue} ${field.replace(/\d+/g, '')}`
    if (this.#warned.has(key) || this.#warned.size >= WARNINGS_MAX) return
    this.#warned.add(key)
    const subject = queue && id ? `${field} of job ${id} in ${queue}` : field
    const message = `${subject} is an integer beyond 2^53, which JavaScript has rounded; send it as a string`
    // An error of the callback must not lose the response.
    void Promise.resolve().then(() => warn(this.#options, message, { type: 'integer_rounded', queue, id, field }))
  }
}

/** Returns whether the number prints with other digits. One that JavaScript has sent never does. */
function isRounded(integer: string): boolean {
  return (
    Number(integer)
      .toExponential()
      .replace(/\.|e.*/g, '')
      .padEnd(integer.length, '0') !== integer
  )
}

function pathsOf(value: unknown, path: string, numbers: Set<number>): string[] {
  if (!isObject(value)) return numbers.has(value as number) ? [path] : []
  const pathOf = (key: string) => (Array.isArray(value) ? `${path}[${key}]` : `${path}.${key}`)
  return Object.keys(value).flatMap((key) => pathsOf(value[key], pathOf(key), numbers))
}
