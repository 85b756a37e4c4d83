/** `millpond host`: runs the deployed version of an app until a signal stops it. */

import { parseArgs } from 'node:util'

import type { Connection } from '../../connection.js'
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

const HELP = `Run the deployed version of a Workers-style app: serve its fetch handler and consume its queues

Usage: millpond host [OPTIONS] [DIR]

The code comes from the server, and the host follows deploys and rollbacks. On SIGTERM or SIGINT, work in flight
has 5 s to finish; a second signal stops it at once. Interrupted batches are delivered again.

Arguments:
  [DIR]  Project directory, whose name must be that of the deployed app [default: .]

Options:
      --listen <HOST:PORT>  Address of the fetch handler [default: ${DEFAULT_LISTEN}]
  -h, --help                Print help

${CONNECTION_HELP}`

const OPTIONS = {
  ...connectionOptions,
  listen: { type: 'string', default: DEFAULT_LISTEN },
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
    // Usage errors are reported even if the server is down.
    parseAddress(values.listen)
    await loadProject(directory)

    connection = await connect(values)
    const host = await startHost({ connection, directory, listen: values.listen })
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
