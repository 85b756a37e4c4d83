/** `millpond run`: runs one function of a `convex/` folder and prints its result. */

import { parseArgs } from 'node:util'

import { CONNECTION_HELP, connectionOptions, EXIT, printable, report, UsageError } from '../app/command.js'
import { build } from './bundle.js'
import { findFunctions } from './project.js'
import { DATABASE_HELP, databaseOptions, resolveSettings, type Flags } from './settings.js'
import { createThread, openThread } from './thread.js'
import { fullName } from './values.js'

const HELP = `Run a function of the convex/ folder in this directory or a parent, and print its result as JSON

Usage: millpond run [OPTIONS] <FUNCTION> [JSON]

The function runs in this process, and its console output goes to stderr. Tasks that it enqueues run in
\`millpond dev\` or \`millpond host\`. While \`millpond dev\` runs in the project, its server and database are used.

Arguments:
  <FUNCTION>  A public or internal function, as path:name, such as email:send
  [JSON]      The arguments, as a JSON object [default: {}]

Options:
  -h, --help  Print help

${DATABASE_HELP}

${CONNECTION_HELP}`

const OPTIONS = { ...connectionOptions, ...databaseOptions, help: { type: 'boolean', short: 'h' } } as const

/** Runs the command and returns its exit code. */
export async function main(args: string[]): Promise<number> {
  let what = 'run the function'
  try {
    const { values, positionals } = parseArgs({ args, options: OPTIONS, allowPositionals: true })
    if (values.help) {
      console.log(HELP)
      return EXIT.done
    }
    const [name, json = '{}'] = positionals
    if (!name || positionals.length > 2) {
      throw new UsageError(`got ${positionals.length} arguments, expected path:name and optionally a JSON object`)
    }
    what = `run ${printable(name)}`
    const result = await run(fullName(name), parseObject(json), values)
    // JSON leaves these unescaped, and a terminal would interpret them.
    const escape = (character: string) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
    console.log(JSON.stringify(result, null, 2).replace(/[\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, escape))
    return EXIT.done
  } catch (error) {
    return report(what, error)
  }
}

/** The parser's own message is left out, because it quotes the text. */
function parseObject(json: string): object {
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch {
    throw new UsageError('the arguments are not valid JSON')
  }
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) return value
  throw new UsageError('the arguments are not a JSON object')
}

async function run(name: string, args: object, flags: Flags): Promise<unknown> {
  const directory = findFunctions(process.cwd())
  if (directory === undefined) throw new UsageError('neither this directory nor a parent has a convex/ folder')
  const built = await build(directory)
  const output = { stdout: process.stderr, stderr: process.stderr }
  const thread = createThread(built, await resolveSettings(flags), output)
  try {
    await openThread(thread, built)
    return await thread.call('run', { name, args })
  } finally {
    thread.end('the function returned')
  }
}
