/** What `deploy`, `dev` and `host` share: connection options, error output and exit codes, as in the Rust CLI. */

import { connect as open, type Connection } from '../connection.js'
import { hasCode, messageOf, MillpondError } from '../errors.js'

/** The exit codes of `docs/reference/cli.md`. */
export const EXIT = { done: 0, refused: 1, usage: 2, unreachable: 3, interrupted: 130 } as const

const DEFAULT_URL = 'http://127.0.0.1:8400'

/** Options for `parseArgs`. The access key has no flag, which would show it in the process list. */
export const connectionOptions = {
  server: { type: 'string' },
  environment: { type: 'string' },
  'ca-file': { type: 'string' }
} as const

export const CONNECTION_HELP = `Connection:
      --server <URL>        Server URL or unix:PATH; its access key is read from MILLPOND_API_KEY [env: MILLPOND_URL] [default: ${DEFAULT_URL}]
      --environment <NAME>  Environment, as orgs/ORG/projects/PROJECT/envs/ENV [env: MILLPOND_ENVIRONMENT]
      --ca-file <FILE>      PEM file of private certificate authorities to trust [env: MILLPOND_CA_FILE]`

export type ConnectionValues = Partial<Record<keyof typeof connectionOptions, string>>

/** Invalid arguments or configuration. The command exits with code 2. */
export class UsageError extends Error {
  override readonly name = 'UsageError'
}

/** Connects to the server that the flags or their variables select. */
export async function connect(values: ConnectionValues): Promise<Connection> {
  const { MILLPOND_URL, MILLPOND_ENVIRONMENT, MILLPOND_CA_FILE } = process.env
  if (values['ca-file'] ?? MILLPOND_CA_FILE) {
    throw new UsageError('--ca-file is not supported by this command; set NODE_EXTRA_CA_CERTS instead')
  }
  try {
    return await open({
      url: values.server ?? (MILLPOND_URL || DEFAULT_URL),
      environment: values.environment ?? (MILLPOND_ENVIRONMENT || undefined)
    })
  } catch (error) {
    throw hasCode(error, 'invalid_field') ? new UsageError(error.message) : error
  }
}

/** Prints why `what` failed, which completes "cannot", and returns the exit code. */
export function report(what: string, error: unknown): number {
  console.error(`millpond: cannot ${what}: ${messageOf(error).split('\n').map(printable).join('\n    ')}`)
  if (error instanceof UsageError || isArgumentError(error)) return EXIT.usage
  const unreachable = error instanceof MillpondError && (error.retryable || error.code === 'unexpected_response')
  return unreachable ? EXIT.unreachable : EXIT.refused
}

/** Replaces control characters and bidirectional overrides, so that a terminal shows the text as text. */
export function printable(text: string): string {
  return text.replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, '\ufffd')
}

function isArgumentError(error: unknown): boolean {
  return error instanceof TypeError && 'code' in error && String(error.code).startsWith('ERR_PARSE_ARGS_')
}
