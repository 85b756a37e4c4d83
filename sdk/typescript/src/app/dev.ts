/** `millpond dev`: an attached server, a host for each app, and a reload after every save. */

import { realpathSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseArgs } from 'node:util'

import { attach } from '../attached/index.js'
import { watchFunctions } from '../convex/dev.js'
import { selectFunctions } from '../convex/project.js'
import { connect } from '../http/connection.js'
import { EXIT, report, UsageError } from './command.js'
import { CONFIG_FILES, configFiles } from './config/files.js'
import { watchApps, type DevApp } from './dev-reloader.js'
import { openDevSocket } from './dev-socket.js'
import { DEFAULT_LISTEN } from './host/host.js'
import { parseAddress } from './host/http/server.js'

/** An environment has up to this many shared apps. */
const DIRECTORIES_MAX = 20
const PORT_MAX = 65_535

const HELP = `Run Workers-style apps or a convex/ folder locally with their queues, and reload on every save

Usage: millpond dev [OPTIONS] [DIR]...
       millpond dev [OPTIONS] -- COMMAND...

The second form runs a server, the dashboard and your own command, such as "tsx watch worker.ts".
"millpond help dev" describes it and its options. The rest of this page is about the first form.

Several apps share one server and its queues, and listen on consecutive ports.
While it runs, other millpond commands in each DIR use its server, unless --server or MILLPOND_URL is set.

Arguments:
  [DIR]...  Project directory, containing runlot.json, a Wrangler file or convex/ [default: .]

Options:
      --listen <HOST:PORT>      Address of the first app's fetch handler [default: ${DEFAULT_LISTEN}]
      --env <NAME>              Section of an app's config file to run, as in [env.NAME] [default: the top level]
      --trust-proxy             Take the scheme, host and client address of a request from X-Forwarded-* headers
      --data-dir <DIR>          SQLite data directory [default: .millpond/data in the first DIR]
      --database-url <URL>      Store the data in this PostgreSQL database, which is also that of ctx.sql and env.db
      --database-schema <NAME>  Its schema [default: millpond]
  -h, --help                    Print help`

const OPTIONS = {
  listen: { type: 'string' },
  env: { type: 'string' },
  'trust-proxy': { type: 'boolean' },
  'data-dir': { type: 'string' },
  'database-url': { type: 'string' },
  'database-schema': { type: 'string' },
  help: { type: 'boolean', short: 'h' }
} as const

interface Settings {
  /** The first project directory. */
  directory: string
  /** Whether the project is a `convex/` folder instead of a Workers-style app. */
  functions: boolean
  apps: DevApp[]
  env: string | undefined
  trustProxy: boolean | undefined
  /** Undefined for the project's own data directory. */
  store: { dataDir?: string; database?: string; databaseSchema?: string } | undefined
}

/** Runs the command until a signal stops it, and returns its exit code. */
export async function main(args: string[]): Promise<number> {
  const cleanups: (() => unknown)[] = []
  try {
    const settings = parse(args)
    if (settings) await run(settings, cleanups)
    else console.log(HELP)
    return EXIT.done
  } catch (error) {
    return report('run the app', error)
  } finally {
    for (const cleanup of cleanups.reverse()) await cleanup()
  }
}

/** Returns the settings, or `undefined` if the arguments ask for help. */
function parse(args: string[]): Settings | undefined {
  const { values, positionals } = parseArgs({ args, options: OPTIONS, allowPositionals: true })
  if (values.help) return undefined
  const { 'data-dir': dataDir, 'database-url': database, 'database-schema': databaseSchema } = values
  const [directory = '.', ...others] = positionals
  for (const [flag, value] of Object.entries(values)) {
    if (value === '') throw new UsageError(`--${flag} is empty`)
  }
  if (dataDir && database) throw new UsageError('--data-dir and --database-url are both set: pass only one')
  if (databaseSchema && !database) throw new UsageError('--database-schema needs --database-url')
  const { listen = DEFAULT_LISTEN, env, 'trust-proxy': trustProxy } = values
  const apps = assignAddresses([directory, ...others], listen)
  const project = checkDirectories([directory, ...others])
  if (project !== undefined && values.listen) {
    throw new UsageError('--listen does not apply to a convex/ folder, which serves no HTTP')
  }
  if (project !== undefined && (env ?? trustProxy)) {
    throw new UsageError(`--${env ? 'env' : 'trust-proxy'} does not apply to a convex/ folder`)
  }
  const store = (dataDir ?? database) ? { dataDir, database, databaseSchema } : undefined
  return { directory: project ?? directory, functions: project !== undefined, apps, env, trustProxy, store }
}

function assignAddresses(directories: string[], listen: string): DevApp[] {
  const { length } = directories
  if (length > DIRECTORIES_MAX) throw new UsageError(`got ${length} directories, limit ${DIRECTORIES_MAX}`)
  const { port } = parseAddress(listen)
  const last = port + length - 1
  if (last > PORT_MAX)
    throw new UsageError(`--listen is "${listen}", so ${length} apps need ports up to ${last}, limit ${PORT_MAX}`)
  return directories.map((directory, index) => ({
    directory,
    listen: port === 0 ? listen : listen.replace(/\d+$/, String(port + index))
  }))
}

/** Returns the project directory if the only argument selects a `convex/` folder. */
function checkDirectories(directories: string[]): string | undefined {
  const seen = new Set<string>()
  for (const directory of directories) {
    const project = selectFunctions(directory)
    if (project !== undefined) {
      if (directories.length === 1) return project
      throw new UsageError(`${directory} selects a convex/ folder, which must be the only directory`)
    }
    if (configFiles(directory).length === 0)
      throw new UsageError(`${directory} has none of ${CONFIG_FILES.join(', ')}, convex/`)
    const path = realpathSync(directory)
    if (seen.has(path)) throw new UsageError(`the directory ${directory} is given twice`)
    seen.add(path)
  }
  return undefined
}

async function run(settings: Settings, cleanups: (() => unknown)[]): Promise<void> {
  // `connect` would prefer this to the attached server, and every save would be deployed to it.
  if (process.env.MILLPOND_URL) console.error('millpond: dev runs its own server and does not use MILLPOND_URL')
  delete process.env.MILLPOND_URL
  if (settings.functions && process.env.MILLPOND_DATABASE_URL && !settings.store?.database)
    console.error('millpond: dev does not use MILLPOND_DATABASE_URL; pass --database-url for ctx.sql')

  const store = settings.store ?? { dataDir: await ownDataDirectory(settings.directory) }
  const connection = await connect({ ...store, environment: process.env.MILLPOND_ENVIRONMENT || undefined })
  cleanups.push(() => connection.close())
  await connection.ensureEnvironment()
  const attachment = await attach(store)
  cleanups.push(() => attachment.release())
  const database = { databaseUrl: settings.store?.database, databaseSchema: settings.store?.databaseSchema }
  const socket = await openDevSocket(settings.directory, attachment.server, database)
  cleanups.push(socket.close)
  if (settings.functions) {
    return watchFunctions(settings.directory, { server: { url: `unix:${socket.path}` }, database })
  }

  const { apps, env, trustProxy } = settings
  for (const { directory } of apps.slice(1))
    cleanups.push((await openDevSocket(directory, attachment.server, database)).close)
  await watchApps({ connection, apps, env, trustProxy, database, ownsStore: settings.store === undefined }, cleanups)
}

async function ownDataDirectory(directory: string): Promise<string> {
  const path = join(directory, '.millpond')
  await mkdir(path, { recursive: true, mode: 0o700 })
  await writeFile(join(path, '.gitignore'), '*\n')
  // The server refuses a new data directory that holds other files.
  return join(path, 'data')
}
