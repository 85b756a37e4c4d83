/** `millpond deploy` for a project with a runlot.json or a Wrangler file. */

import { createInterface } from 'node:readline'
import { parseArgs } from 'node:util'

import { messageOf, MillpondError } from '../base/errors.js'
import { AppApi, type Version } from './api.js'
import { build, type Build } from './bundle.js'
import { connect, CONNECTION_HELP, connectionOptions, EXIT, printable, report, UsageError } from './command.js'
import type { Project } from './config/index.js'
import { syncSchedules } from './schedules.js'
import { findDevVars, readSecrets } from './secrets.js'
import { trialLoad } from './trial-load.js'

export const HELP = `Deploy a Workers-style app: bundle its code and register its queues

Usage: millpond deploy [OPTIONS] [DIR]

Arguments:
  [DIR]  Project directory, containing runlot.json, wrangler.jsonc, wrangler.json or wrangler.toml [default: .]

Options:
      --env <NAME>  Section of the config file to deploy, as in [env.NAME] [default: the top level]
      --dry-run     Validate, bundle and print the queues without contacting the server
      --no-load     Do not check that the code loads, if it can load only on the host
      --replace     Replace the environment's primary app, if it has another name
      --shared      Add the app beside the environment's other apps, with which it shares the queues
  -y, --yes         Skip the confirmation prompt
      --json        Print one JSON object
  -h, --help        Print help

${CONNECTION_HELP}

Examples:
  millpond deploy . --yes`

const OPTIONS = {
  ...connectionOptions,
  env: { type: 'string' },
  'dry-run': { type: 'boolean' },
  'no-load': { type: 'boolean' },
  replace: { type: 'boolean' },
  shared: { type: 'boolean' },
  yes: { type: 'boolean', short: 'y' },
  json: { type: 'boolean' }
} as const

const SHARED_NAME = /^[\w-]{1,100}$/

type Values = ReturnType<typeof parseArgs<{ options: typeof OPTIONS }>>['values']

/** Runs the command and returns its exit code. */
export async function main(args: string[]): Promise<number> {
  try {
    const { values, positionals } = parseArgs({ args, options: OPTIONS, allowPositionals: true })
    const [directory = '.'] = positionals
    if (positionals.length > 1) throw new UsageError(`got ${positionals.length} directories, expected one`)
    if (values.shared && values.replace) throw new UsageError('--shared and --replace are both set: pass only one')
    const built = await build(directory, values.env)
    if (values.shared) checkSharedName(built.project)
    printWarnings(built.warnings)
    if (!values['no-load']) addWarnings(built, await checkLoads(built, directory))
    if (!values['dry-run']) return await register(built, values)
    console.log(values.json ? toJson(built, null, null) : summary(built.project, []))
    return EXIT.done
  } catch (error) {
    return report('deploy', error)
  }
}

/** Hosts switch to a version at once, so one that cannot load would take the app down. */
async function checkLoads(built: Build, directory: string): Promise<string[]> {
  // Code can need a secret to load. A deploy does not depend on the file otherwise.
  const { values } = await readSecrets(findDevVars(directory, built.project.env)).catch(() => ({ values: {} }))
  try {
    return await trialLoad(built, directory, values, new AbortController().signal)
  } catch (error) {
    throw new UsageError(`${messageOf(error)}; if it can load only on the host, add --no-load`)
  }
}

async function register(built: Build, values: Values): Promise<number> {
  if (!values.yes && !(process.stdin.isTTY && process.stderr.isTTY)) {
    throw new UsageError('there is no terminal for a confirmation prompt; add --yes to confirm')
  }
  const { project } = built
  const connection = await connect(values)
  try {
    const api = new AppApi(connection)
    const { current, flags } = selectTarget(await api.listWith(project), built, values)
    const replaces = current !== undefined && current.name !== project.name
    const removed = removedConsumers(project, current)
    if (!values.json) console.log(summary(project, removed))
    if (!values.yes) {
      // What the server would refuse is reported before the question.
      await deploy(api, built, { ...flags, validate_only: true })
      if (values.json || !process.stdout.isTTY) console.error(summary(project, removed))
      const question = replaces ? `Replace ${current.name} with ${project.name}?` : `Deploy ${project.name}?`
      if (!(await confirm(printable(question)))) throw new Error('it was not confirmed')
    }
    const version = await deploy(api, built, flags)
    addWarnings(built, await schedule(api, project, version))
    console.log(values.json ? toJson(built, version, removed) : outcome(version, current))
    return EXIT.done
  } finally {
    await connection.close()
  }
}

export interface Target {
  /** The version that the deploy supersedes. */
  current: Version | undefined
  flags: { replace?: boolean; shared?: boolean }
}

function selectTarget(apps: Version[], built: Build, { replace, shared }: Values): Target {
  const { project } = built
  const name = JSON.stringify(project.name)
  const own = apps.find((app) => app.name === project.name)
  if (own?.shared && replace) {
    const advice = `omit it, or first run \`millpond app remove ${own.name}\``
    throw new Error(`--replace applies only to the primary app, and ${name} is a shared app; ${advice}`)
  }
  if (own ? own.shared : shared) return { current: own, flags: { shared: true } }
  if (shared) addWarnings(built, [`--shared is not needed: ${name} stays the primary app, and shares its queues`])
  const primary = apps.find((app) => !app.shared)
  if (primary && !own && !replace) {
    const advice = 'add --replace to replace it, add --shared to run both, or select another --environment'
    throw new Error(`${nameConflict(project, primary)}; ${advice}`)
  }
  return { current: primary, flags: { replace } }
}

function checkSharedName({ file, name }: Project): void {
  if (SHARED_NAME.test(name)) return
  const expected = 'expected 1 to 100 characters from A-Z, a-z, 0-9, _ and - for a shared app'
  throw new UsageError(`${file}: name is ${JSON.stringify(name)}, ${expected}`)
}

/** Deploys a build. An error about a field names the config file and its key instead. */
export async function deploy(
  api: AppApi,
  { project, bundle }: Build,
  { shared, ...flags }: Target['flags'] & { validate_only?: boolean }
): Promise<Version> {
  const { name, vars, producers, consumers } = project
  const deployment = { name, bundle, vars, producers, consumers, ...flags }
  if (shared) checkSharedName(project)
  try {
    return await (shared ? api.deployShared(deployment) : api.deploy(deployment))
  } catch (error) {
    throw error instanceof MillpondError ? inTermsOf(project, error) : error
  }
}

/** Returns warnings instead of failing, because the version is already current and its hosts repeat this. */
export async function schedule(api: AppApi, { crons }: Project, version: Version): Promise<string[]> {
  return syncSchedules(api, { ...version, crons }).catch((error: unknown) =>
    crons.length > 0 ? [`the cron triggers are not scheduled until a host runs: ${messageOf(error)}`] : []
  )
}

function inTermsOf(project: Project, error: MillpondError): Error {
  const { code, field, message } = error
  // The error about a job queue has no field, but starts with the queue's name.
  const refused = code === 'unsuited_resource' ? fieldOf(project, message.split(' ')[0]) : field
  // The error about a queue that another app consumes has no index.
  const key = field === 'consumers.queue' ? 'queues.consumers' : project.keys.get(refused ?? '')
  if (key === undefined) return error
  const text = field !== undefined && message.includes(field) ? message.replace(field, key) : `${key}: ${message}`
  return new Error(`${project.file}: ${text}`, { cause: error })
}

/** Returns the first field of a deploy request that names this queue. */
function fieldOf({ producers, consumers }: Project, queue: string | undefined): string | undefined {
  const fields = [
    ...producers.map((producer, index) => [`producers[${index}].queue`, producer.queue]),
    ...consumers.map((consumer, index) => [`consumers[${index}].queue`, consumer.queue]),
    ...consumers.map((consumer, index) => [`consumers[${index}].dead_letter_queue`, consumer.dead_letter_queue])
  ]
  return fields.find(([, name]) => name === queue)?.[0]
}

export function nameConflict({ file, name }: Project, current: Version): string {
  return `${file}: name is ${JSON.stringify(name)}, but the deployed app is ${JSON.stringify(current.name)}`
}

function addWarnings(built: Build, warnings: string[]): void {
  printWarnings(warnings)
  built.warnings.push(...warnings)
}

export function printWarnings(warnings: string[]): void {
  for (const warning of warnings) console.error(`millpond: warning: ${printable(warning)}`)
}

/** Returns the queues that `current` consumes and the project does not. */
export function removedConsumers(project: Project, current: Version | undefined): string[] {
  const kept = new Set(project.consumers.map(({ queue }) => queue))
  return (current?.consumers ?? []).map(({ queue }) => queue).filter((queue) => !kept.has(queue))
}

export function summary({ producers, consumers, crons }: Project, removed: string[]): string {
  const list = (items: string[]) => printable(items.join(', ')) || 'none'
  const lines = [
    `Queue producers: ${list(producers.map(({ binding, queue }) => `env.${binding} → ${queue}`))}`,
    `Queue consumers: ${list(consumers.map(({ queue }) => queue))}`
  ]
  if (crons.length > 0) lines.push(`Cron triggers: ${list(crons.map((cron) => JSON.stringify(cron)))}`)
  if (removed.length > 0) lines.push(`Removed consumers: ${list(removed)} (their messages stay)`)
  return lines.join('\n')
}

export function outcome({ name, version }: Version, previous: Version | undefined): string {
  const unchanged = version === previous?.version
  return printable(unchanged ? `${name} is unchanged at version ${version}` : `deployed ${name} as version ${version}`)
}

function toJson({ project, bundle, warnings }: Build, deployed: Version | null, removed: string[] | null): string {
  const { name, producers, consumers, crons } = project
  const bundle_bytes = Buffer.byteLength(bundle)
  return JSON.stringify({
    name,
    version: deployed?.version ?? null,
    shared: deployed?.shared,
    bundle_bytes,
    producers,
    consumers,
    crons: crons.length > 0 ? crons : undefined,
    removed_consumers: removed,
    warnings
  })
}

/** The terminal stays in line mode, so Ctrl-C ends the process and Ctrl-D declines. */
async function confirm(question: string): Promise<boolean> {
  process.stderr.write(`${question} [y/N] `)
  const lines = createInterface({ input: process.stdin, terminal: false })
  try {
    for await (const line of lines) return /^y(es)?$/i.test(line.trim())
    return false
  } finally {
    lines.close()
  }
}
