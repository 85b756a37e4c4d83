/** Finds a project's config file. `bin.ts` imports this for every command, so it loads no parser. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'

/** In order of precedence. */
export const CONFIG_FILES = ['runlot.json', 'wrangler.jsonc', 'wrangler.json', 'wrangler.toml']

/** Returns the names of the config files in a directory, in order of precedence. */
export function configFiles(directory: string): string[] {
  return CONFIG_FILES.filter((name) => existsSync(join(directory, name)))
}
