/** The server and the database that `host` and `run` use for a `convex/` folder, and that of an app's `env.db`. */

import { connect, UsageError, type ConnectionValues } from '../app/command.js'
import { devDatabase, findDevSocket, type Database } from '../app/dev-socket.js'

/** Options for `parseArgs`. */
export const databaseOptions = {
  'database-url': { type: 'string' },
  'database-schema': { type: 'string' }
} as const

export const DATABASE_HELP = `Database, for ctx.sql in a convex/ folder or env.db in an app:
      --database-url <URL>      The server's PostgreSQL database [env: MILLPOND_DATABASE_URL]
      --database-schema <NAME>  The server's schema [env: MILLPOND_DATABASE_SCHEMA] [default: millpond]`

export type Flags = ConnectionValues & Partial<Record<keyof typeof databaseOptions, string>>

export interface Settings {
  server: ConnectionValues
  database: Database
}

/** Also checks that the server is reachable, because the type of an error does not survive leaving a thread. */
export async function resolveSettings(flags: Flags): Promise<Settings> {
  const database = await selectDatabase(flags)
  await (await connect(flags)).close()
  return { server: { ...flags }, database }
}

/** Returns the database of `dev` if the command uses its server, or else that of the flags or their variables. */
export async function selectDatabase(flags: Flags): Promise<Database> {
  const { MILLPOND_URL, MILLPOND_DATABASE_URL, MILLPOND_DATABASE_SCHEMA } = process.env
  const { 'database-url': url, 'database-schema': schema } = flags
  if (url === '' || schema === '') throw new UsageError(`--database-${url === '' ? 'url' : 'schema'} is empty`)

  const dev = await findDevSocket(process.cwd())
  if (dev !== undefined && (flags.server ?? flags.url ?? MILLPOND_URL) === `unix:${dev}`) {
    if (url ?? schema) {
      throw new UsageError('`millpond dev` selects the database here: pass the --database flags to it instead')
    }
    const database = await devDatabase(dev)
    if (MILLPOND_DATABASE_URL && MILLPOND_DATABASE_URL !== database.databaseUrl)
      console.error('millpond: using the store of `millpond dev`, not MILLPOND_DATABASE_URL')
    return database
  }

  const databaseUrl = url ?? MILLPOND_DATABASE_URL
  if (databaseUrl === '') throw new UsageError('the database URL is empty: set it, or unset MILLPOND_DATABASE_URL')
  if (databaseUrl === undefined) {
    if (schema !== undefined) throw new UsageError('--database-schema needs --database-url')
    return { databaseUrl, databaseSchema: undefined }
  }
  return { databaseUrl, databaseSchema: schema ?? (MILLPOND_DATABASE_SCHEMA || undefined) }
}
