/** Loads a project's runlot.json or Wrangler file. */

import { join, resolve } from 'node:path'

import { UsageError } from '../command.js'
import { CONFIG_FILES, configFiles } from './files.js'
import { RUNLOT, WRANGLER } from './formats.js'
import { parseFile } from './parse.js'
import { readQueues, type Queues } from './queues.js'
import { Table } from './table.js'

const VARS_BYTES_MAX = 64 * 1024

export interface Project extends Queues {
  name: string
  /** The path of the config file, starting with the directory as it was given. */
  file: string
  /** The absolute path of the entry point. It may not exist. */
  main: string
  vars: Record<string, unknown>
  warnings: string[]
}

/** Throws a {@link UsageError} that names the file and the key or line. */
export async function loadProject(directory: string): Promise<Project> {
  const [found, ...others] = configFiles(directory)
  if (found === undefined) throw new UsageError(`${directory} has none of ${CONFIG_FILES.join(', ')}`)
  const file = join(directory, found)
  const format = found === 'runlot.json' ? RUNLOT : WRANGLER
  const root = new Table(file, '', await parseFile(file))

  const warnings = others.map((other) => `${join(directory, other)} is not used, because ${found} exists`)
  const unused = root.otherKeys(['name', 'main', 'vars', 'queues', ...format.silentKeys])
  // A warning would let the typo remove every consumer.
  const typo = unused.find((key) => /^queues?$/i.test(key))
  if (typo !== undefined) throw new UsageError(`${file}: ${typo} is an unknown key, expected queues`)
  if (unused.length > 0) warnings.push(`${file}: these keys are not used: ${unused.join(', ')}`)

  const name = root.name('name')
  const main = root.string('main', 'the path of the entry point', (path) => /^\P{Cc}+$/u.test(path))
  const vars = readVars(root)
  const queues = readQueues(root.table('queues'), format, vars, warnings)
  // A file written on Windows can have backslashes.
  return {
    name,
    file,
    main: resolve(directory, main.replaceAll('\\', '/')),
    vars: vars.values,
    ...queues,
    warnings
  }
}

function readVars(root: Table): Table {
  const vars = root.table('vars')
  const text = JSON.stringify(vars.values, (key, value: unknown) => {
    if (typeof value !== 'number' || Number.isFinite(value)) return value
    throw new UsageError(root.describe('vars', `has ${key} = ${value}, expected a finite number`))
  })
  const bytes = Buffer.byteLength(text)
  if (bytes > VARS_BYTES_MAX) {
    throw new UsageError(root.describe('vars', `is ${bytes} bytes of JSON, limit ${VARS_BYTES_MAX}`))
  }
  return vars
}
