/** `millpond copy-binary`: puts the binary into the output of a bundler that leaves it out. */

import { chmodSync, copyFileSync, mkdirSync, renameSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'

import { messageOf } from '../base/errors.js'
import { VERSION } from '../base/version.js'
import { PLATFORM } from './binary-places.js'
import { binaryPath, probe } from './binary.js'

const EXIT_USAGE = 2

const HELP = `Copy the millpond binary into a build's output

Usage: millpond copy-binary DIR

DIR is the directory of the built application's main script. The command creates or replaces DIR/millpond.
Run it after every build, on the platform that you deploy to.

Options:
  -h, --help  Print help`

/** Runs the command and returns its exit code. */
export function main(args: string[]): number {
  let directory: string | undefined
  try {
    directory = parse(args)
  } catch (error) {
    console.error(`millpond: ${messageOf(error)}\nRun "millpond copy-binary --help" for usage.`)
    return EXIT_USAGE
  }
  console.log(directory === undefined ? HELP : `copied millpond ${VERSION} for ${PLATFORM} to ${copyInto(directory)}`)
  return 0
}

/** Returns the directory, or nothing for `--help`. */
function parse(args: string[]): string | undefined {
  const options = { help: { type: 'boolean', short: 'h' } } as const
  const { values, positionals } = parseArgs({ args, options, allowPositionals: true })
  if (values.help) return undefined
  if (positionals.length !== 1 || !positionals[0])
    throw new Error(`copy-binary takes one directory, but got ${JSON.stringify(positionals)}`)
  return positionals[0]
}

function copyInto(directory: string): string {
  const source = resolve(binaryPath())
  // The search does not check MILLPOND_BINARY, but the application will check the copy.
  const { version, problem = 'is not a millpond binary' } = probe(source)
  if (version !== VERSION)
    throw new Error(`${source} ${problem}: unset MILLPOND_BINARY, or set it to the path of millpond ${VERSION}`)
  const target = join(directory, 'millpond')
  // Writing in place would fail while the old copy runs, and would write through a link.
  const partial = `${target}.${process.pid}.partial`
  mkdirSync(directory, { recursive: true })
  try {
    copyFileSync(source, partial)
    chmodSync(partial, 0o755)
    renameSync(partial, target)
  } finally {
    rmSync(partial, { force: true })
  }
  return target
}
