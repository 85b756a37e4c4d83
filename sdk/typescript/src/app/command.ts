/** What `deploy`, `dev` and `host` share: connection options, error output and exit codes, as in the Rust CLI. */

import { readFile } from 'node:fs/promises'

import { hasCode, messageOf, MillpondError } from '../base/errors.js'
import { connect as open, type Connection } from '../http/connection.js'

/** The exit codes of `docs/reference/cli.md`. */
export const EXIT = { done: 0, refused: 1, usage: 2, unreachable: 3 } as const

const DEFAULT_URL = 'http://127.0.0.1:8400'
/** npx forwards the Ctrl-C that the terminal has also sent to this process. */
const DUPLICATE_SIGNAL_MS = 50

/** Options for `parseArgs`. The access key has no flag, which would show it in the process list. */
export const connectionOptions = {
  server: { type: 'string' },
  url: { type: 'string' },
  environment: { type: 'string' },
  'ca-file': { type: 'string' }
} as const

export const CONNECTION_HELP = `Connection:
      --server <URL>        Server URL or unix:PATH; its access key is read from MILLPOND_API_KEY [env: MILLPOND_URL] [default: ${DEFAULT_URL}] [alias: --url]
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
  if (values.server !== undefined && values.url !== undefined) {
    throw new UsageError('--server and its alias --url are both set: pass only one')
  }
  const url = values.server ?? values.url ?? (MILLPOND_URL || DEFAULT_URL)
  const environment = values.environment ?? (MILLPOND_ENVIRONMENT || undefined)
  const caFile = values['ca-file'] ?? (MILLPOND_CA_FILE || undefined)
  try {
    return await open({ url, environment }, caFile === undefined ? undefined : await readAuthorities(caFile))
  } catch (error) {
    throw hasCode(error, 'invalid_field') ? new UsageError(error.message) : error
  }
}

async function readAuthorities(file: string): Promise<string> {
  const pem = await readFile(file, 'utf8').catch((error: unknown) => {
    throw new UsageError(`--ca-file cannot be read: ${messageOf(error)}`)
  })
  if (!pem.includes('-----BEGIN CERTIFICATE-----')) throw new UsageError(`--ca-file ${file} has no PEM certificate`)
  return pem
}

/** Calls `stop` on each SIGINT or SIGTERM, and resolves when it has finished. */
export function stopOnSignal(target: { stop(): Promise<void> }): Promise<void> {
  return new Promise((resolve) => {
    let first: number | undefined
    function stop(): void {
      if (first === undefined) console.error('millpond: stopping; send the signal again to stop at once')
      else if (performance.now() - first < DUPLICATE_SIGNAL_MS) return
      first ??= performance.now()
      resolve(target.stop())
    }
    process.on('SIGTERM', stop).on('SIGINT', stop)
  })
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
