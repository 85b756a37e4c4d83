/** Finds the bindings of a Wrangler file that the host does not provide, such as KV, D1 and R2. */

import { isObject } from '../../base/errors.js'
import type { Table } from './table.js'

/** The sections whose entries have a `name` instead of a `binding`. */
const NAMED = ['durable_objects', 'logfwdr', 'ratelimits', 'send_email', 'unsafe']
/** The sections whose keys are the bindings. */
const KEYED = ['data_blobs', 'text_blobs', 'wasm_modules']

/** Returns the bindings under one key. It goes by their shape, so that it also finds kinds that Wrangler adds. */
export function bindingsOf(section: Table, key: string): string[] {
  const value = section.values[key]
  if (!isObject(value)) return []
  if (KEYED.includes(key)) return Object.keys(value)
  return [value.bindings ?? value]
    .flat()
    .map((entry) => isObject(entry) && entry[NAMED.includes(key) ? 'name' : 'binding'])
    .filter((name) => typeof name === 'string')
}

/**
 * Returns whether bundled code tests for a binding, as in `if (env.CACHE)` or `env.CACHE?.get()`. Such code works
 * without the binding, and would fail if it found a placeholder.
 */
export function isOptional(code: string, binding: string): boolean {
  const name = binding.replace(/[^\w]/g, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`)
  const tests = [
    String.raw`\b${name}(?:"\])? ?(?:\?|&&|\|\||[!=]=)`,
    String.raw`(?:if \(|!|typeof |&& |Boolean\()(?:[\w$]+\??\.)*${name}(?![\w$.[(])`,
    String.raw`"${name}" in `,
    // An alias that is tested soon after, as in `const cache = env.CACHE; if (cache)`.
    // Without the lookbehind, the time is quadratic in the length of a word, such as inlined base64.
    String.raw`(?<![\w$])([\w$]+) = (?:[\w$]+\.)+${name};[^]{0,400}?(?:(?:if \(|!)\1(?![\w$.[(])|(?<![\w$.])\1 ?(?:\?|&&))`
  ]
  return new RegExp(tests.join('|')).test(code)
}
