/** Finds a project's `convex/` folder. `bin.ts` imports this for every command, so it loads nothing heavy. */

import { existsSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'

import { configFiles } from '../app/config/files.js'

export const FOLDER = 'convex'

export function hasFunctions(directory: string): boolean {
  return existsSync(`${join(directory, FOLDER)}/`)
}

/** Returns the nearest directory, from `directory` upwards, that has the folder. */
export function findFunctions(directory: string): string | undefined {
  if (hasFunctions(directory)) return directory
  return dirname(directory) === directory ? undefined : findFunctions(dirname(directory))
}

/**
 * Returns the project directory if the argument of `host` or `dev` selects functions rather than a Workers-style
 * app. A config file takes precedence, unless the argument is the folder itself.
 */
export function selectFunctions(directory: string): string | undefined {
  const [config] = configFiles(directory)
  if (hasFunctions(directory)) {
    if (config === undefined) return directory
    const folder = join(directory, FOLDER)
    console.error(`millpond: using ${config}; to run the functions too, use \`millpond host ${folder}\``)
  } else if (config === undefined && basename(resolve(directory)) === FOLDER && existsSync(directory)) {
    return join(directory, '..')
  }
  return undefined
}
