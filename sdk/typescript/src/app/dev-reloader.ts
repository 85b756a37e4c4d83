/** Runs a host for each app of `millpond dev`, and reloads it after every save. */

import { messageOf } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import { AppApi } from './api.js'
import { watch, type Build } from './bundle.js'
import { printable, report, stopOnSignal, UsageError } from './command.js'
import { printWarnings } from './deploy.js'
import { Deployer, type DeployerSettings } from './dev-deployer.js'
import type { Database } from './dev-socket.js'
import { startHost, type Host } from './host/host.js'
import { findDevVars, readSecrets } from './secrets.js'
import { trialLoad } from './trial-load.js'

export interface DevApp {
  directory: string
  listen: string
}

interface Settings extends DeployerSettings {
  connection: Connection
  apps: DevApp[]
  trustProxy: boolean | undefined
  database: Database
}

/** A build whose code has loaded with these secrets. */
interface Loaded {
  built: Build
  secrets: Record<string, string>
}

/** Resolves when a signal has stopped the apps, and rejects if a host cannot start. */
export async function watchApps(settings: Settings, cleanups: (() => unknown)[]): Promise<void> {
  const deployer = new Deployer(new AppApi(settings.connection), settings)
  await deployer.prepare()
  const reloaders = settings.apps.map((app) => new Reloader(app, settings, deployer))
  const stop = async () => void (await Promise.all(reloaders.map((reloader) => reloader.stop())))
  cleanups.push(stop)
  const ended = Promise.race([stopOnSignal({ stop }), ...reloaders.map(({ failed }) => failed)])
  // A host can fail while the next watcher is still starting.
  ended.catch(() => {})
  for (const reloader of reloaders) {
    const onBuild = async (result: Build | UsageError) => {
      await reloader.reload(result)
      for (const other of reloaders) if (other !== reloader) void other.retry()
    }
    cleanups.push(await watch(reloader.app.directory, onBuild, settings.env))
  }
  await ended
}

/** Deploys each build of one app, and runs a host from the first that succeeds. */
class Reloader {
  readonly app: DevApp
  /** Rejects if the host cannot start. */
  readonly failed: Promise<never>
  readonly #settings: Settings
  readonly #deployer: Deployer
  readonly #stopping = new AbortController()
  #fail!: (error: unknown) => void
  #running: { host: Host; name: string } | undefined
  /** The latest build, if its deploy failed. */
  #refused: (Loaded & { reason: string }) | undefined
  #reloading = Promise.resolve()

  constructor(app: DevApp, settings: Settings, deployer: Deployer) {
    this.app = app
    this.#settings = settings
    this.#deployer = deployer
    this.failed = new Promise((_, reject) => (this.#fail = reject))
  }

  reload(result: Build | UsageError): Promise<void> {
    return this.#inTurn(async () => {
      this.#refused = undefined
      const loaded = await this.#load(result).catch((error: unknown) => this.#report(error))
      if (loaded) await this.#deploy(loaded)
    })
  }

  /** Repeats a deploy that failed, because another app may have given up a consumer or a name since. */
  retry(): Promise<void> {
    return this.#inTurn(async () => {
      if (this.#refused) await this.#deploy(this.#refused)
    })
  }

  /** A second call ends the host's wait for work in flight. */
  async stop(): Promise<void> {
    this.#stopping.abort()
    await this.#reloading
    await this.#running?.host.stop()
  }

  #inTurn(step: () => Promise<void>): Promise<void> {
    const { signal } = this.#stopping
    return (this.#reloading = this.#reloading.then(() => (signal.aborted ? undefined : step())).catch(this.#fail))
  }

  async #load(built: Build | UsageError): Promise<Loaded> {
    if (built instanceof UsageError) throw built
    const { directory } = this.app
    const { env, database } = this.#settings
    const { values: secrets, warnings } = await readSecrets(findDevVars(directory, env))
    printWarnings([...warnings, ...built.warnings])
    printWarnings(await trialLoad(built, directory, secrets, this.#stopping.signal, database))
    return { built, secrets }
  }

  async #deploy({ built, secrets }: Loaded): Promise<void> {
    const { connection, apps, env, trustProxy, database } = this.#settings
    const { name } = built.project
    let lines: string
    try {
      lines = await this.#deployer.deploy(this.app.directory, built, () => this.#stopHost())
      this.#refused = undefined
    } catch (error) {
      if (messageOf(error) !== this.#refused?.reason) this.#report(error)
      this.#refused = { built, secrets, reason: messageOf(error) }
      return
    }
    if (this.#running?.name === name) {
      // The host also finds the version at its next poll.
      await this.#running.host.refresh(secrets).catch((error) => report('reload', error))
      console.log(lines)
      return
    }
    // A host runs only the app whose name it started with.
    await this.#stopHost()
    const host = await startHost({ ...this.app, connection, env, secrets, trustProxy, database })
    this.#running = { host, name }
    console.log(`${lines}\n${apps.length > 1 ? `${printable(name)} is ` : ''}listening on ${host.url}`)
  }

  async #stopHost(): Promise<void> {
    await this.#running?.host.stop()
    this.#running = undefined
  }

  #report(error: unknown): undefined {
    if (this.#stopping.signal.aborted) return
    report(this.#settings.apps.length > 1 ? `deploy ${this.app.directory}` : 'deploy', error)
    console.error(`millpond: ${this.#running ? 'the last good version keeps running' : 'waiting for changes'}`)
  }
}
