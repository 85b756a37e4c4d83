/** The error that a failed attempt records. The server rejects an invalid one, so this always returns a valid one. */

import { inspect } from 'node:util'

import { messageOf } from './errors.js'
import { isError, redactText } from './stored-error.js'

/** The server's limit. */
const ERROR_BYTES_MAX = 2048

/**
 * Describes any thrown value: an error as `Name: message`, then its stack and cause. Returns undefined for a blank
 * string.
 */
export function errorText(thrown: unknown): string | undefined {
  let text: string
  try {
    text = redactText(describe(thrown))
  } catch {
    // A getter or a proxy threw.
    text = 'the thrown value cannot be read'
  }
  // Encoding replaces lone surrogates, and stops before a character that does not fit.
  const bytes = new Uint8Array(ERROR_BYTES_MAX)
  const { written } = new TextEncoder().encodeInto(text.trim(), bytes)
  return Buffer.from(bytes.subarray(0, written)).toString() || undefined
}

function describe(thrown: unknown): string {
  if (typeof thrown === 'string') return thrown
  if (!isError(thrown)) return inspect(thrown, { breakLength: Infinity })
  // The stack's own first lines are stale if the name or the message was changed after the error was created.
  const frames = String(thrown.stack)
    .split('\n')
    .filter((line) => /^\s+at /.test(line))
  const cause = isError(thrown.cause) ? [`Caused by: ${summary(thrown.cause)}`] : []
  return [summary(thrown), ...frames, ...cause].join('\n')
}

function summary(error: Error): string {
  const message = error.message || (error instanceof AggregateError ? messageOf(error) : '')
  return message ? `${error.name}: ${message}` : error.name
}
