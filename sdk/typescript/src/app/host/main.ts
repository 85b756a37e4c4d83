/** `millpond host`: runs the deployed version of an app, or a `convex/` folder, until a signal stops it. */

import { parseArgs } from 'node:util'

import type { Connection } from '../../connection.js'
import { selectFunctions } from '../../convex/project.js'
import { DATABASE_HELP, databaseOptions } from '../../convex/settings.js'
import {
  connect,
  CONNECTION_HELP,
  connectionOptions,
  EXIT,
  report,
  stopOnSignal,
  UsageError
} from '../command.js'
import { loadProject } from '../config/index.js'
import { DEFAULT_LISTEN, startHost } from './host.js'
import { parseAddress } from './http/server.js'

const HELP = `Run the deployed version of a Workers-style app, or the functions of a convex/ folder

Usage: millpond host [OPTIONS] [DIR]

An app's code comes from the server: the host serves its fetch handler, consumes its queues, and follows deploys
and rollbacks. A convex/ folder needs no deploy: the host loads it from DIR and works the tasks of every pool.

On SIGTERM or SIGINT, work in flight has 5 s to finish; a second signal stops it at once.

Arguments:
  [DIR]  Project directory, containing the deployed app's config file, or else convex/ [default: .]

Options:
      --listen <HOST:PORT>  Address of an app's fetch handler [default: ${DEFAULT_LISTEN}]
  -h, --help                Print help

${DATABASE_HELP}

${CONNECTION_HELP}`

const OPTIONS = {
  ...connectionOptions,
  ...databaseOptions,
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
      // Imported here so that the host of an app does not load esbuild.
      await (await import('../../convex/host.js')).hostFunctions(project, values)
      return EXIT.done
    }
    // Usage errors are reported even if the server is down.
    const { listen = DEFAULT_LISTEN } = values
    parseAddress(listen)
    const flag = Object.keys(databaseOptions).find((name) => name in values)
    if (flag) throw new UsageError(`--${flag} applies only to a convex/ folder`)
    await loadProject(directory)

    connection = await connect(values)
    const host = await startHost({ connection, directory, listen })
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
