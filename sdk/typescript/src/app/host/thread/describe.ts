/** One-line descriptions of what an app throws. */

import { fileURLToPath } from 'node:url'
import { inspect } from 'node:util'

const SDK_DIRECTORY = fileURLToPath(new URL('../../..', import.meta.url))

/** Returns the error's name, message and cause, and the innermost line of the app in its stack trace. */
export function describeError(error: unknown): string {
  if (!(error instanceof Error)) return inspect(error, { breakLength: Infinity })
  const cause = error.cause instanceof Error ? ` (${error.cause.message})` : ''
  const frame = String(error.stack)
    .split('\n')
    .find((line) => /^ +at .*:\d+:\d+\)?$/.test(line) && !/[( ]node:/.test(line) && !line.includes(SDK_DIRECTORY))
  return `${error.name}: ${error.message}${cause}${frame ? ` ${frame.trim()}` : ''}`
}
