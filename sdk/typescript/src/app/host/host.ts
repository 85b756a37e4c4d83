/** Runs the deployed version of an app: serves its `fetch` handler and calls its other handlers. */

import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Writable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'

import { messageOf, MillpondError } from '../../base/errors.js'
import type { Connection } from '../../http/connection.js'
import { AppApi, type Version, type VersionWithCode } from '../api.js'
import { loadProject, type Project } from '../config/index.js'
import type { Database } from '../dev-socket.js'
import { readManifest } from '../manifest.js'
import { listen, parseAddress, respondWithText } from './http/server.js'
import { Instance, type InstanceContext } from './instance.js'
import { createLog } from './log.js'

export const DEFAULT_LISTEN = '127.0.0.1:8787'
const POLL_MS = 1000
const STOP_GRACE_MS = 5000

export interface HostOptions {
  /** The host does not close it. */
  connection: Connection
  /** The project directory. Its name must be that of a deployed app; its code is not used. */
  directory: string
  /** The `env` section of the config file that supplies the name. Default: the top level. */
  env?: string
  /** Values for `env`, which override `vars`. Default: none. */
  secrets?: Record<string, string>
  /** The database of `env.db`. Default: none, so that using it throws. */
  database?: Database
  /** Whether to trust the `X-Forwarded-*` headers of requests. Default: false. */
  trustProxy?: boolean
  /** `HOST:PORT` of the `fetch` handler. Port 0 selects a free port. Default: `127.0.0.1:8787`. */
  listen?: string
  /** How long the app may be idle before it is unloaded. Default: it stays loaded. */
  parkAfterMs?: number
  /** A path to which the host responds without calling the app. Default: none. */
  healthPath?: string
  /** Receive the handlers' output. The host logs to `stderr`. Default: those of the process. */
  stdout?: Writable
  stderr?: Writable
}

export interface Host {
  /** The address of the `fetch` handler, such as `http://127.0.0.1:8787`. */
  readonly url: string
  /**
   * Switches to the current version now, instead of at the next poll, and waits until its code has loaded. It also
   * loads the code again if `secrets` have changed.
   */
  refresh(secrets?: Record<string, string>): Promise<void>
  /** Stops leasing and lets work in flight finish for 5 s. A second call ends that wait. */
  stop(): Promise<void>
}

export async function startHost(options: HostOptions): Promise<Host> {
  const address = parseAddress(options.listen ?? DEFAULT_LISTEN)
  const project = await loadProject(options.directory, options.env)
  const api = new AppApi(options.connection)
  const version = ownVersion(await api.listWith(project), project, options.directory)
  const code = await api.version(version.version)

  // Nothing is leased until the address is known to be free.
  const { server, url } = await listen(address, (request, response) => host.serve(request, response))
  const host: RunningHost = new RunningHost(options, api, project, server, url)
  host.start(code)
  return host
}

/** The app in the host's directory is not deployed. */
class NotDeployed extends Error {}

function ownVersion(apps: Version[], project: Project, directory: string): Version {
  const { name, env, envNames } = project
  const own = apps.find((app) => app.name === name)
  if (own) return own
  const deploy = `npx millpond deploy ${directory}${env === undefined ? '' : ` --env ${env}`}`
  if (apps.length === 0) throw new NotDeployed(`nothing is deployed; run \`${deploy}\``)
  const others = apps.map((app) => JSON.stringify(app.name)).join(', ')
  const names = `the deployed ${apps.length > 1 ? 'apps are' : 'app is'} ${others}, not ${JSON.stringify(name)}`
  const [section] = [...envNames].find(([, other]) => apps.some((app) => app.name === other)) ?? []
  if (section !== undefined) throw new NotDeployed(`${names}; to run it, pass --env ${section}`)
  const primary = apps.find((app) => !app.shared)
  const replace = primary ? ` or replace ${JSON.stringify(primary.name)} with \`${deploy} --replace\`` : ''
  throw new NotDeployed(`${names}; select another --environment, or run \`${deploy} --shared\`${replace}`)
}

class RunningHost implements Host {
  readonly url: string
  readonly #project: Project
  readonly #server: Server
  readonly #healthPath: string | undefined
  readonly #context: InstanceContext
  readonly #stopping = new AbortController()
  /** Earlier versions with work in flight. */
  readonly #retiring = new Map<Instance, Promise<void>>()
  /** Undefined while the app is not deployed, and once the host stops. */
  #current: Instance | undefined
  #secrets: Record<string, string>
  #lastSync: Promise<unknown> = Promise.resolve()
  #stopped: Promise<void> | undefined
  /** The failure that was last logged, until a poll succeeds. */
  #failure: string | undefined

  constructor(options: HostOptions, api: AppApi, project: Project, server: Server, url: string) {
    const { directory, database, stdout = process.stdout, stderr = process.stderr, trustProxy = false } = options
    this.url = url
    this.#project = project
    this.#secrets = options.secrets ?? {}
    this.#server = server
    this.#healthPath = options.healthPath
    const onOutdated = () => void this.#check()
    const log = createLog(stderr)
    const { parkAfterMs } = options
    this.#context = { api, directory, database, output: { stdout, stderr }, log, trustProxy, parkAfterMs, onOutdated }
  }

  start(code: VersionWithCode): void {
    const { database, log } = this.#context
    if (this.#project.database && database?.databaseUrl !== undefined && !readManifest(code.bundle).database)
      log(`warning: version ${code.version} was deployed without env.db; deploy the app again to get it`)
    this.#current = new Instance(this.#context, code, this.#secrets)
    void this.#poll()
  }

  serve(request: IncomingMessage, response: ServerResponse): void {
    const isHealthCheck = this.#healthPath !== undefined && request.url?.split('?')[0] === this.#healthPath
    if (this.#current && isHealthCheck) return respondWithText(response, 200, this.#current.isParked ? 'parked' : 'ok')
    if (this.#current) return this.#current.serve(request, response)
    response.setHeader('connection', 'close')
    respondWithText(response, 503, 'Service Unavailable')
  }

  async refresh(secrets = this.#secrets): Promise<void> {
    this.#secrets = secrets
    await this.#sync()
    await this.#current?.ready
  }

  stop(): Promise<void> {
    if (this.#stopped) this.#abandon()
    return (this.#stopped ??= this.#shutDown())
  }

  async #shutDown(): Promise<void> {
    this.#stopping.abort()
    this.#server.close()
    this.#replace(undefined)
    const timer = setTimeout(() => this.#abandon(), STOP_GRACE_MS)
    await Promise.all(this.#retiring.values())
    clearTimeout(timer)
    this.#server.closeAllConnections()
  }

  #abandon(): void {
    for (const instance of this.#retiring.keys()) instance.abandon()
    this.#server.closeAllConnections()
  }

  #replace(next: Instance | undefined): void {
    const previous = this.#current
    this.#current = next
    if (!previous) return
    const retired = previous.retire().then(() => void this.#retiring.delete(previous))
    this.#retiring.set(previous, retired)
  }

  async #poll(): Promise<void> {
    const { signal } = this.#stopping
    while (await sleep(POLL_MS, true, { signal }).catch(() => false)) await this.#check()
  }

  /** Follows the current version, and logs when that starts or stops failing. */
  async #check(): Promise<void> {
    const { log } = this.#context
    try {
      await this.#sync()
      if (this.#failure === 'outage') log('reconnected to the server')
      this.#failure = undefined
    } catch (error) {
      // The errors of one outage differ as the server stops and starts.
      const failure = error instanceof MillpondError && error.retryable ? 'outage' : messageOf(error)
      if (failure === this.#failure || this.#stopping.signal.aborted) return
      this.#failure = failure
      log(error instanceof NotDeployed ? `suspended: ${error.message}` : `${messageOf(error)}; retrying`)
    }
  }

  /** Calls run one after another, so that an old response cannot undo a newer one. */
  #sync(): Promise<void> {
    const sync = this.#lastSync.then(() => this.#switchVersion())
    this.#lastSync = sync.catch(() => {})
    return sync
  }

  async #switchVersion(): Promise<void> {
    const { api, directory, log } = this.#context
    const { signal } = this.#stopping
    const { name } = this.#project
    const deployed = await api.listWith({ name, shared: this.#current?.version.shared }, { signal, retry: false })
    if (!deployed.some((app) => app.name === name)) this.#replace(undefined)
    const { version, digest } = ownVersion(deployed, this.#project, directory)
    // A server with new or restored data can have other code under the same number.
    const isSame = version === this.#current?.version.version && digest === this.#current.version.digest
    if (isSame && isDeepStrictEqual(this.#current?.secrets, this.#secrets)) return
    const code = await api.version(version, signal)
    signal.throwIfAborted()
    this.#replace(new Instance(this.#context, code, this.#secrets))
    log(isSame ? 'reloaded the secrets' : `switched to version ${version}`)
  }
}
