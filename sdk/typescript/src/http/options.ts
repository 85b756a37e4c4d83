/** Checks the options of a connection. */

import type { ConnectOptions } from '../base/connect-options.js'
import { checkInteger, invalidField, MillpondError } from '../base/errors.js'
import { TIMER_MAX_MS } from '../base/timers.js'

export const SOCKET_URL = /^unix:(.+)$/s
export const ENVIRONMENT = /^(orgs\/[\w-]+\/projects\/[\w-]+\/envs)\/([\w-]+)$/

/** Throws for the options that no environment variable can make valid. */
export function checkConnectOptions(options: ConnectOptions): void {
  const { url, environment, databaseSchema } = options
  checkRequestTimeout(options.requestTimeoutMs)
  if (typeof url === 'string' && !SOCKET_URL.test(url)) parseUrl(url)
  if (environment !== undefined && !ENVIRONMENT.test(environment)) {
    throw invalidField('environment', environment, 'orgs/ORG/projects/PROJECT/envs/ENV')
  }
  if (databaseSchema !== undefined && typeof databaseSchema !== 'string') {
    throw invalidField('databaseSchema', databaseSchema, 'a schema name')
  }
  if (options.directDatabaseUrl !== undefined && options.database === undefined) {
    const message = "directDatabaseUrl needs the application's own database settings too, and no dataDir"
    throw new MillpondError('invalid_field', message, { field: 'directDatabaseUrl' })
  }
}

export function checkRequestTimeout(timeoutMs: number | undefined): void {
  if (timeoutMs !== undefined) checkInteger('requestTimeoutMs', timeoutMs, 1, TIMER_MAX_MS)
}

export function checkApiKey(apiKey: string | undefined): void {
  if (apiKey !== undefined && !/^[!-~]+$/.test(apiKey)) {
    throw new MillpondError('invalid_field', 'apiKey must be printable ASCII without spaces', {
      field: 'apiKey'
    })
  }
}

export function parseUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined
  if (url && /^https?:$/.test(url.protocol) && !url.username && !url.password && !url.search) return url
  // The value is left out because a connection string passed by mistake contains a password.
  const message = 'url must be an http:// or https:// address without credentials or a query, or unix:PATH'
  throw new MillpondError('invalid_field', message, { field: 'url' })
}

/** Throws unless `fetch` can reach the server. */
export function checkFetchable(url: unknown): void {
  if (typeof url === 'string' && /^https?:/i.test(url)) return
  const message = 'url must be the http:// or https:// address of a running server, because this client uses fetch'
  throw new MillpondError('invalid_field', message, { field: 'url' })
}
