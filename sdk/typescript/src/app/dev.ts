/** `millpond dev`: an attached server, a host, and a reload after every save. */

import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseArgs } from 'node:util'

import { attach } from '../attached/index.js'
import { connect, type Connection } from '../connection.js'
import { watchFunctions } from '../convex/dev.js'
import { selectFunctions } from '../convex/project.js'
import { AppApi } from './api.js'
import { watch, type Build } from './bundle.js'
import { EXIT, report, stopOnSignal, UsageError } from './command.js'
import { CONFIG_FILES, configFiles } from './config/files.js'
import { deploy, nameConflict, outcome, printWarnings, removedConsumers, schedule, summary } from './deploy.js'
import { openDevSocket } from './dev-socket.js'
import { DEFAULT_LISTEN, startHost, type Host } from './host/host.js'
import { parseAddress } from './host/http/server.js'
import { findDevVars, readSecrets } from './secrets.js'
import { trialLoad } from './trial-load.js'

const HELP = `Run a Workers-style app or a convex/ folder locally with its queues, and reload it on every save

Usage: millpond dev [OPTIONS] [DIR]

While it runs, other millpond commands in DIR use its server, unless --server or MILLPOND_URL is set.

Arguments:
  [DIR]  Project directory, containing runlot.json, a Wrangler file or convex/ [default: .]

Options:
      --listen <HOST:PORT>      Address of an app's fetch handler [default: ${DEFAULT_LISTEN}]
      --env <NAME>              Section of an app's config file to run, as in [env.NAME] [default: the top level]
      --trust-proxy             Take the scheme, host and client address of a request from X-Forwarded-* headers
      --data-dir <DIR>          SQLite data directory [default: DIR/.millpond/data]
      --database-url <URL>      Store the data in this PostgreSQL database, which is also that of ctx.sql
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
  directory: string
  /** Whether the project is a `convex/` folder instead of a Workers-style app. */
  functions: boolean
  listen: string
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
  const [directory = '.'] = positionals
  if (positionals.length > 1) throw new UsageError(`got ${positionals.length} directories, expected one`)
  for (const [flag, value] of Object.entries(values)) {
    if (value === '') throw new UsageError(`--${flag} is empty`)
  }
  if (dataDir && database) throw new UsageError('--data-dir and --database-url are both set: pass only one')
  if (databaseSchema && !database) throw new UsageError('--database-schema needs --database-url')
  const { listen = DEFAULT_LISTEN, env, 'trust-proxy': trustProxy } = values
  parseAddress(listen)
  const project = selectFunctions(directory)
  if (project === undefined && configFiles(directory).length === 0) {
    throw new UsageError(`${directory} has none of ${CONFIG_FILES.join(', ')}, convex/`)
  }
  if (project !== undefined && values.listen) {
    throw new UsageError('--listen does not apply to a convex/ folder, which serves no HTTP')
  }
  if (project !== undefined && (env ?? trustProxy)) {
    throw new UsageError(`--${env ? 'env' : 'trust-proxy'} does not apply to a convex/ folder`)
  }
  const store = (dataDir ?? database) ? { dataDir, database, databaseSchema } : undefined
  return { directory: project ?? directory, functions: project !== undefined, listen, env, trustProxy, store }
}

async function run(settings: Settings, cleanups: (() => unknown)[]): Promise<void> {
  // `connect` would prefer this to the attached server, and every save would be deployed to it.
  if (process.env.MILLPOND_URL)
    console.error('millpond: dev runs its own server and does not use MILLPOND_URL')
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

  const reloader = new Reloader(connection, settings)
  cleanups.push(() => reloader.stop())
  const stopped = stopOnSignal(reloader)
  cleanups.push(await watch(settings.directory, (result) => reloader.reload(result), settings.env))
  await Promise.race([stopped, reloader.failed])
}

async function ownDataDirectory(directory: string): Promise<string> {
  const path = join(directory, '.millpond')
  await mkdir(path, { recursive: true, mode: 0o700 })
  await writeFile(join(path, '.gitignore'), '*\n')
  // The server refuses a new data directory that holds other files.
  return join(path, 'data')
}

/** Deploys each build, and runs a host from the first that succeeds. */
class Reloader {
  /** Rejects if the host cannot start. */
  readonly failed: Promise<never>
  readonly #connection: Connection
  readonly #settings: Settings
  readonly #stopping = new AbortController()
  #fail!: (error: unknown) => void
  #running: { host: Host; name: string } | undefined
  #reloading: Promise<void> | undefined

  constructor(connection: Connection, settings: Settings) {
    this.#connection = connection
    this.#settings = settings
    this.failed = new Promise((_, reject) => (this.#fail = reject))
  }

  async reload(result: Build | UsageError): Promise<void> {
    if (!this.#stopping.signal.aborted) await (this.#reloading = this.#apply(result).catch(this.#fail))
  }

  /** A second call ends the host's wait for work in flight. */
  async stop(): Promise<void> {
    this.#stopping.abort()
    await this.#reloading
    await this.#running?.host.stop()
  }

  async #apply(result: Build | UsageError): Promise<void> {
    const { directory, listen, env, trustProxy } = this.#settings
    let deployed: { name: string; lines: string; secrets: Record<string, string> }
    try {
      if (result instanceof UsageError) throw result
      const { values: secrets, warnings } = await readSecrets(findDevVars(directory, env))
      printWarnings(warnings)
      deployed = { name: result.project.name, lines: await this.#deploy(result, secrets), secrets }
    } catch (error) {
      if (this.#stopping.signal.aborted) return
      report('deploy', error)
      console.error(
        `millpond: ${this.#running ? 'the last good version keeps running' : 'waiting for changes'}`
      )
      return
    }
    const { secrets } = deployed
    if (this.#running?.name === deployed.name) {
      // The host also finds the version at its next poll.
      await this.#running.host.refresh(secrets).catch((error) => report('reload', error))
      console.log(deployed.lines)
      return
    }
    // A host runs only the app whose name it started with.
    await this.#running?.host.stop()
    const host = await startHost({ connection: this.#connection, directory, listen, env, secrets, trustProxy })
    this.#running = { host, name: deployed.name }
    console.log(`${deployed.lines}\nlistening on ${host.url}`)
  }

  /** Returns the lines to print once the version runs. */
  async #deploy(built: Build, secrets: Record<string, string>): Promise<string> {
    printWarnings(built.warnings)
    printWarnings(await trialLoad(built, this.#settings.directory, secrets, this.#stopping.signal))
    const { project } = built
    const api = new AppApi(this.#connection)
    const { version: current } = await api.get()
    // A store that was named by a flag can hold the app of another project.
    const replace = this.#settings.store === undefined || current?.name === this.#running?.name
    if (!replace && current !== undefined && current.name !== project.name) {
      throw new Error(`${nameConflict(project, current)}; use another --data-dir or --database-schema`)
    }
    const version = await deploy(api, built, { replace })
    printWarnings(await schedule(api, project, version))
    return `${summary(project, removedConsumers(project, current))}\n${outcome(version, current)}`
  }
}
