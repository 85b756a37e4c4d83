/** The output of a failed attempt. Everyone who can read jobs sees it, so it is stored without credentials. */

import { types } from 'node:util'
import { serializeError } from 'serialize-error'

import { isObject, messageOf } from './errors.js'

export const REDACTED = '[redacted]'
/** The endings of the names of credentials, in properties, headers, queries and forms. */
const SECRET = String.raw`(?:authorization|cookie|passw(?:or)?d|passphrase|secret|token|signature|credentials?|(?:api|access|private|secret)[-_]?key)`
const SECRET_NAME = new RegExp(`(?:${SECRET}|^_?auth|^pass)$`, 'i')
/** The endings of the names of tokens from which a handler continues. Any other can be a credential. */
const CURSOR = String.raw`(?:page|paging|pagination|next|continuation|resume|cursor|sync|idempotency)[-_]?token`
const CURSOR_NAME = new RegExp(`${CURSOR}$`, 'i')
const SECRET_TEXTS = secretTexts('')
const SECRET_TEXTS_EXCEPT_CURSORS = secretTexts(`(?<!${CURSOR})`)
/** In characters. The few texts of a brief error stay far below the limits of the server and of proxies. */
const BRIEF_LENGTH_MAX = 16_000
/** Ends a chain of causes that is cyclic or endless. */
const CAUSES_MAX = 32
/** Ends the search in causes that never end. */
const ERRORS_MAX = 10_000

/** Returns a thrown object as JSON, and any other value as a `message`. */
export function storedError(thrown: unknown): object {
  try {
    if (!isObject(thrown)) return { message: redactText(messageOf(thrown)) }
    const stored = serializeError(thrown)
    // A failed connection to a host with several addresses has no message of its own.
    if (thrown instanceof AggregateError) stored.message = messageOf(thrown)
    return redact(stored) as object
  } catch {
    // A getter or a proxy threw.
    return briefError(thrown) ?? { message: 'the thrown value cannot be read' }
  }
}

/** Returns only the start of an error's name, message, stack, code and innermost cause, or undefined if it has no message. */
export function briefError(error: unknown): object | undefined {
  const read = (from: unknown, field: string): string | undefined => {
    const text = fieldOf(from, field)
    if (typeof text !== 'string') return undefined
    return redactText(text)
      .slice(0, BRIEF_LENGTH_MAX)
      .replace(/\p{Surrogate}/gu, '\ufffd')
  }
  const heading = (from: unknown): object | undefined => {
    const message = read(from, 'message')
    return message === undefined ? undefined : { name: read(from, 'name'), message, code: codeOf(from) }
  }
  const own = heading(error)
  return own && { ...own, stack: read(error, 'stack'), cause: heading(causesOf(error).at(-1)) }
}

/** Returns an error's `code` if it is one short word or a number. */
export function codeOf(error: unknown): string | number | undefined {
  const code = fieldOf(error, 'code')
  return typeof code === 'number' || (typeof code === 'string' && /^[\w.-]{1,40}$/.test(code)) ? code : undefined
}

/** Returns an error's causes, the outermost first. That of an `AggregateError` is its first error. */
export function causesOf(error: unknown): unknown[] {
  const chain = [error]
  while (chain.length <= CAUSES_MAX) {
    const last = chain.at(-1)
    // Some validators list their findings in `errors`. Those have no name.
    const first = fieldOf(fieldOf(last, 'errors'), '0')
    const cause = fieldOf(last, 'cause') ?? (fieldOf(first, 'name') ? first : undefined)
    if (cause === undefined || chain.includes(cause)) break
    chain.push(cause)
  }
  return chain.slice(1)
}

/** Returns `reason` with its causes and members, but not those of the errors in `leaves`. */
export function errorsIn(reason: unknown, leaves?: Map<unknown, unknown>): unknown[] {
  // A set visits what is added during the loop, and ends a cycle.
  const errors = new Set([reason])
  for (const error of errors) {
    if (leaves?.has(error) || errors.size > ERRORS_MAX) continue
    // `error` is that of a `SuppressedError`, and `reason` that of a result of `Promise.allSettled`.
    const inner = Array.isArray(error)
      ? error
      : ['cause', 'errors', 'error', 'reason'].map((field) => fieldOf(error, field))
    for (const each of inner) if (each !== undefined) errors.add(each)
  }
  return [...errors]
}

/** Returns undefined if a getter or a proxy throws. */
export function fieldOf(value: unknown, field: string): unknown {
  try {
    return (value as Record<string, unknown> | undefined)?.[field]
  } catch {
    return undefined
  }
}

/** Each pattern keeps its first group. Repetitions are bounded or end the match, so that long texts take linear time. */
function secretTexts(afterName: string): RegExp[] {
  return [
    /(:\/\/[^\s:/@]{0,256}:)[^\s/]{1,1024}(?=@)/g,
    /(\bBearer )[\w.~+/=-]{16,}/g,
    new RegExp(String.raw`((?:authorization|cookie|api-key|-token)${afterName}: )[^\r\n'"]+`, 'gi'),
    new RegExp(String.raw`(${SECRET}${afterName}=)[^\s&'"]+`, 'gi'),
    new RegExp(String.raw`(${SECRET}${afterName}"?: ?")[^"]+`, 'gi'),
    new RegExp(String.raw`(${SECRET}${afterName}'?: ')[^']+`, 'gi')
  ]
}

/** Replaces the passwords of URLs, and the credentials in headers, queries, forms and JSON. */
export function redactText(text: string): string {
  return redactMatches(text, SECRET_TEXTS)
}

function redactMatches(text: string, patterns: RegExp[]): string {
  return patterns.reduce((rest, pattern) => rest.replace(pattern, `$1${REDACTED}`), text)
}

/** Also recognizes the errors of another realm, such as a `vm` context. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value)
}

/** Copies through JSON, because the result of an error's own `toJSON` can hold objects of any class. */
export function redact(value: unknown, { keepsCursors = false } = {}): unknown {
  const text = JSON.stringify(value, function (this: unknown, name, item: unknown) {
    // Raw headers are a list in which each value follows its name.
    return redactField(Array.isArray(this) ? this[Number(name) - 1] : name, item, keepsCursors)
  })
  return JSON.parse(text)
}

/** Returns a field's value, unless its name or its text shows a credential. It does not look inside objects. */
export function redactField(label: unknown, item: unknown, keepsCursors: boolean): unknown {
  const isSecret = typeof label === 'string' && /^[\w-]{1,64}$/.test(label) && SECRET_NAME.test(label)
  if (isSecret && keepsCursors && CURSOR_NAME.test(label)) return item
  if (isSecret && item && typeof item !== 'boolean') return REDACTED
  return typeof item === 'string'
    ? redactMatches(item, keepsCursors ? SECRET_TEXTS_EXCEPT_CURSORS : SECRET_TEXTS)
    : item
}
