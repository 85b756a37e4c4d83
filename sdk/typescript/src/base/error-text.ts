/** The error that a failed attempt records. The server rejects an invalid one, so this always returns a valid one. */

import { inspect } from 'node:util'

import { isObject, messageOf } from './errors.js'
import { causesOf, codeOf, isError, redactText, storedError } from './stored-error.js'

/** The server's limit. */
const ERROR_BYTES_MAX = 2048
/** Leaves room for the summary that the server puts first, which would otherwise displace the causes. */
const DESCRIPTION_BYTES_MAX = 1840
/** The part of a message's share that its label and code can take. */
const LABEL_BYTES = 64
const CAUSES_KEPT = 3

/**
 * Describes any thrown value: an error as `Name: message`, then its stack, code and causes. Returns undefined for a
 * blank string.
 */
export function errorText(thrown: unknown): string | undefined {
  let text: string
  try {
    text = isError(thrown) ? describe(thrown) : heading(thrown)
  } catch {
    // A getter or a proxy threw.
    text = 'the thrown value cannot be read'
  }
  return startOf(text.trim(), ERROR_BYTES_MAX) || undefined
}

/** The messages share the space equally, and the stack gets what they leave. */
function describe(error: Error): string {
  const causes = causesOf(error).slice(-CAUSES_KEPT)
  const share = Math.floor(DESCRIPTION_BYTES_MAX / (causes.length + 1)) - LABEL_BYTES
  const message = (own: unknown): string => withoutMiddle(heading(own), share)
  const causeLines = causes.map((cause) => `\nCaused by: ${message(cause)}${codeLine(cause)}`)
  const ending = codeLine(error) + causeLines.join('')
  // The stack's own first lines are stale if the name or the message was changed after the error was created.
  const frames = String(error.stack)
    .split('\n')
    .filter((line) => /^\s+at /.test(line))
  const body = [message(error), ...frames.map(redactText)].join('\n')
  return startOf(body, DESCRIPTION_BYTES_MAX - Buffer.byteLength(ending)) + ending
}

function heading(thrown: unknown): string {
  if (typeof thrown === 'string') return redactText(thrown)
  if (!isError(thrown)) {
    const redacted = isObject(thrown) ? storedError(thrown) : thrown
    return redactText(inspect(redacted, { breakLength: Infinity }))
  }
  const message = thrown.message || (thrown instanceof AggregateError ? messageOf(thrown) : '')
  return redactText(message ? `${thrown.name}: ${message}` : thrown.name)
}

function codeLine(error: unknown): string {
  const code = codeOf(error)
  return code === undefined ? '' : `\nCode: ${code}`
}

/** Keeps the last lines of a long message too, because some libraries give the reason after the input. */
function withoutMiddle(text: string, bytes: number): string {
  const encoded = Buffer.from(text)
  if (encoded.length <= bytes) return text
  const lineEnd = encoded.indexOf('\n', -Math.floor(bytes / 3))
  const end = `…${lineEnd < 0 ? '' : encoded.subarray(lineEnd).toString()}`
  return startOf(text, bytes - Buffer.byteLength(end)) + end
}

function startOf(text: string, bytes: number): string {
  // Encoding replaces lone surrogates, and stops before a character that does not fit.
  const encoded = new Uint8Array(bytes)
  const { written } = new TextEncoder().encodeInto(text, encoded)
  return Buffer.from(encoded.subarray(0, written)).toString()
}
