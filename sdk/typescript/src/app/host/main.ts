/** `millpond host`: runs the deployed version of an app, or a `convex/` folder, until a signal stops it. */

import { parseArgs } from 'node:util'

import { selectFunctions } from '../../convex/project.js'
import { DATABASE_HELP, databaseOptions, selectDatabase } from '../../convex/settings.js'
import type { Connection } from '../../http/connection.js'
import { connect, CONNECTION_HELP, connectionOptions, EXIT, report, stopOnSignal, UsageError } from '../command.js'
import { loadProject, type Project } from '../config/index.js'
import { urlProblem } from '../database.js'
import { findDevVars, readSecrets } from '../secrets.js'
import { DEFAULT_LISTEN, startHost } from './host.js'
import { checkHealthPath, parseAddress } from './http/server.js'
import { createLog } from './log.js'
import { parseParkAfter } from './parking.js'

const HELP = `Run the deployed version of a Workers-style app, or the functions of a convex/ folder

Usage: millpond host [OPTIONS] [DIR]

An app's code comes from the server: the host serves its fetch handler, consumes its queues, and follows deploys
and rollbacks. A convex/ folder needs no deploy: the host loads it from DIR and works the tasks of every pool.

On SIGTERM or SIGINT, work in flight has 5 s to finish; a second signal stops it at once.

Arguments:
  [DIR]  Project directory, containing the deployed app's config file, or else convex/ [default: .]

Options:
      --listen <HOST:PORT>     Address of an app's fetch handler [default: ${DEFAULT_LISTEN}]
      --env <NAME>             Section of the config file that the app was deployed with, as in [env.NAME]
      --secrets-file <FILE>    File of NAME=VALUE lines for an app's env, which also has the host's environment
      --trust-proxy            Take the scheme, host and client address of a request from X-Forwarded-* headers
      --park-after <DURATION>  Unload an app that has been idle for this long, 100ms to 24h [default: never]
      --health-path <PATH>     Respond to this path without calling the app, so that health checks do not wake it
  -h, --help                   Print help

${DATABASE_HELP}

${CONNECTION_HELP}`

const APP_OPTIONS = {
  env: { type: 'string' },
  'health-path': { type: 'string' },
  'park-after': { type: 'string' },
  'secrets-file': { type: 'string' },
  'trust-proxy': { type: 'boolean' }
} as const

const OPTIONS = {
  ...connectionOptions,
  ...databaseOptions,
  ...APP_OPTIONS,
  listen: { type: 'string' },
  help: { type: 'boolean', short: 'h' }
} as const

/** Runs the command and returns its exit code. */
export async function main(args: string[]): Promise<number> {
  let connection: Connection | undefined
  try {
    const { values, positionals } = parseArgs({ args, options: OPTIONS, allowPositionals: true })
    if (values.help) {
      console.log(HELP)
      return EXIT.done
    }
    const [directory = '.'] = positionals
    if (positionals.length > 1) throw new UsageError(`got ${positionals.length} directories, expected one`)
    const project = selectFunctions(directory)
    if (project !== undefined) {
      if (values.listen !== undefined) {
        throw new UsageError('--listen does not apply to a convex/ folder, which serves no HTTP')
      }
      const appFlag = Object.keys(APP_OPTIONS).find((name) => name in values)
      if (appFlag) throw new UsageError(`--${appFlag} does not apply to a convex/ folder`)
      // Imported here so that the host of an app does not load esbuild.
      await (await import('../../convex/host.js')).hostFunctions(project, values)
      return EXIT.done
    }
    // Usage errors are reported even if the server is down.
    const { listen = DEFAULT_LISTEN, env, 'trust-proxy': trustProxy, 'health-path': healthPath } = values
    parseAddress(listen)
    if (healthPath !== undefined) checkHealthPath(healthPath)
    const parkAfterMs = values['park-after'] === undefined ? undefined : parseParkAfter(values['park-after'])
    // Most apps have no database, and must start whatever the variable is.
    if (process.env.MILLPOND_DATABASE_URL === '') delete process.env.MILLPOND_DATABASE_URL
    const database = await selectDatabase(values)
    const app = await loadProject(directory, env)
    const flag = Object.keys(databaseOptions).find((name) => name in values)
    if (flag) checkDatabaseFlag(flag, app, database.databaseUrl)
    const secrets = await loadSecrets(app, directory, values['secrets-file'])

    connection = await connect(values)
    const options = { directory, listen, env, secrets, database, trustProxy, healthPath, parkAfterMs }
    const host = await startHost({ connection, ...options })
    const stopped = stopOnSignal(host)
    console.log(`listening on ${host.url}`)
    await stopped
    return EXIT.done
  } catch (error) {
    return report('host the app', error)
  } finally {
    await connection?.close()
  }
}

function checkDatabaseFlag(flag: string, project: Project, url: string | undefined): void {
  if (!project.database)
    throw new UsageError(`--${flag} applies only to a convex/ folder, or a runlot.json with "database": true`)
  const problem = urlProblem(url)
  if (problem !== undefined) throw new UsageError(problem)
}

/** `.dev.vars` is not used by default, because its values can turn off checks that production needs. */
async function loadSecrets(project: Project, directory: string, file: string | undefined) {
  const log = createLog(process.stderr)
  const { values, warnings } = await readSecrets(file)
  for (const warning of warnings) log(`warning: ${warning}`)
  const devVars = file === undefined ? findDevVars(directory, project.env) : undefined
  const local = await readSecrets(devVars).catch(() => ({ values: {} }))
  const unset = Object.keys(local.values).filter((name) => !(name in process.env || name in project.vars))
  if (unset.length > 0) {
    const advice = `set them in the environment, or pass --secrets-file ${devVars}`
    log(`warning: only dev reads ${devVars}, so these secrets are not set: ${unset.join(', ')}; ${advice}`)
  }
  return values
}
