/**
 * Keeps the server's apps equal to the directories of `millpond dev`, as apps are renamed and consumers move. A
 * store that was named by a flag can hold the apps of other projects, which are never changed.
 */

import type { AppApi, Version } from './api.js'
import type { Build } from './bundle.js'
import { printable, UsageError } from './command.js'
import { loadProject, type Project } from './config/index.js'
import type { Target } from './deploy.js'
import { deploy, nameConflict, outcome, printWarnings, removedConsumers, schedule, summary } from './deploy.js'
import { deleteCronQueue } from './schedules.js'

export interface DeployerSettings {
  apps: { directory: string }[]
  env: string | undefined
  /** Whether the store is the default data directory. */
  ownsStore: boolean
}

/** A config file as it is saved now, and the name under which its app was last deployed. */
type Saved = Project & { deployedName: string }

export class Deployer {
  readonly #api: AppApi
  readonly #settings: DeployerSettings
  /** The name that each directory last deployed. */
  readonly #names = new Map<string, string>()
  #last: Promise<unknown> = Promise.resolve()

  constructor(api: AppApi, settings: DeployerSettings) {
    this.#api = api
    this.#settings = settings
  }

  /** Removes the apps of earlier runs, which would keep their consumers and schedules. */
  async prepare(): Promise<void> {
    const projects = await this.#saved()
    projects.forEach((project, index) => checkUnique(project, projects.slice(0, index)))
    if (!this.#settings.ownsStore) return
    const apps = await this.#api.list()
    // The deploy replaces a lone primary app, which keeps its versions.
    if (this.#settings.apps.length === 1 && !apps.some((app) => app.shared)) return
    for (const app of apps) if (!projects.some(({ name }) => name === app.name)) await this.#remove(app)
  }

  /** Returns the lines to print once the version runs. Deploys run one at a time, because each reads all apps. */
  deploy(directory: string, built: Build, stopHost: () => Promise<void>): Promise<string> {
    const result = this.#last.then(() => this.#deploy(directory, built, stopHost))
    this.#last = result.catch(() => {})
    return result
  }

  async #deploy(directory: string, built: Build, stopHost: () => Promise<void>): Promise<string> {
    const { project } = built
    const siblings = await this.#saved(directory)
    checkUnique(project, siblings)
    const apps = await this.#api.list()
    const previous = apps.find(
      ({ name }) => name === this.#names.get(directory) && !siblings.some((sibling) => sibling.name === name)
    )
    const { current, flags } = this.#target(directory, project, apps, previous)
    const renamed = previous === current ? undefined : previous
    const moves = apps
      .filter((app) => app !== current && app !== renamed)
      .map((app) => ({ app, queues: movedQueues(app, project, siblings) }))
      .filter(({ queues }) => queues.length > 0)

    if (renamed || moves.length > 0) {
      // The last good versions must survive a deploy that the server refuses for another reason.
      const freed = [...moves.flatMap(({ queues }) => queues), ...(renamed ? consumedBy(renamed) : [])]
      const consumers = project.consumers.filter(({ queue }) => !freed.includes(queue))
      const rest = { ...project, consumers, keys: new Map<string, string>() }
      await deploy(this.#api, { ...built, project: rest }, { ...flags, validate_only: true })
      if (renamed) {
        // A running host would report the removal and advise a deploy.
        await stopHost()
        await this.#remove(renamed)
      }
      for (const { app, queues } of moves) await this.#dropConsumers(app, queues)
    }
    const version = await deploy(this.#api, built, flags)
    this.#names.set(directory, project.name)
    printWarnings(await schedule(this.#api, project, version))
    return `${summary(project, removedConsumers(project, current ?? renamed))}\n${outcome(version, current)}`
  }

  /** A deployed app stays primary or shared. Of the new ones, only that of the first directory can be primary. */
  #target(directory: string, project: Project, apps: Version[], previous: Version | undefined): Target {
    const own = apps.find(({ name }) => name === project.name)
    if (own) return { current: own, flags: { shared: own.shared } }
    const { apps: all, ownsStore } = this.#settings
    const primary = apps.find((app) => !app.shared)
    const isAlone = all.length === 1
    if (primary ? primary === previous || (isAlone && ownsStore) : directory === all[0]?.directory)
      return { current: primary, flags: { replace: primary !== undefined } }
    if (primary && isAlone && !previous)
      throw new Error(`${nameConflict(project, primary)}; use another --data-dir or --database-schema`)
    return { current: undefined, flags: { shared: true } }
  }

  /** Waiting for the app's own deploy instead would deadlock two apps that swap their queues. */
  async #dropConsumers(app: Version, queues: string[]): Promise<void> {
    const { name, bundle, vars, producers } = await this.#api.version(app.version)
    const consumers = app.consumers.filter(({ queue }) => !queues.includes(queue))
    await this.#api.deployShared({ name, bundle, vars, producers, consumers })
  }

  async #remove(app: Version): Promise<void> {
    await this.#api.remove(app.name)
    await deleteCronQueue(this.#api, app)
    console.error(`millpond: removed the app ${printable(app.name)}, which no directory has; its messages stay`)
  }

  /** Leaves out invalid config files, which their own builds report. */
  async #saved(except?: string): Promise<Saved[]> {
    const projects: Saved[] = []
    for (const { directory } of this.#settings.apps.filter((app) => app.directory !== except)) {
      const project = await loadProject(directory, this.#settings.env).catch(() => undefined)
      if (project) projects.push({ ...project, deployedName: this.#names.get(directory) ?? project.name })
    }
    return projects
  }
}

function checkUnique({ file, name }: Project, others: Project[]): void {
  const other = others.find((project) => project.name === name)
  if (other) throw new UsageError(`${file}: name is ${JSON.stringify(name)}, as in ${other.file}; they must differ`)
}

/** Returns the queues of `project` that `app` consumes on the server, but no longer in its config file. */
function movedQueues(app: Version, project: Project, siblings: Saved[]): string[] {
  const saved = siblings.find(({ deployedName }) => deployedName === app.name)
  return saved ? removedConsumers(saved, app).filter((queue) => consumedBy(project).includes(queue)) : []
}

function consumedBy({ consumers }: Project | Version): string[] {
  return consumers.map(({ queue }) => queue)
}
