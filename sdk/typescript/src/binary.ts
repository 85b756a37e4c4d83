/** Finds the `millpond` binary. */

import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { delimiter, isAbsolute, join } from 'node:path'

import { MillpondError } from './errors.js'

/**
 * Set while a program on the `PATH` is asked for its version. This package's own command is also named `millpond`, and
 * npx puts it on the `PATH`: it must fail then, or it would search for itself without end.
 */
const PROBING = 'MILLPOND_PROBING_PATH'
const PROBE_TIMEOUT_MS = 30_000
/** The version in package.json, which a bundled copy of this module cannot read. */
const VERSION = '0.3.0'
/** Platforms whose archives are tested. */
const PACKAGED = ['linux-x64', 'linux-arm64']

let lastFound: { path: string | undefined; program: string } | undefined

/**
 * Returns `MILLPOND_BINARY`, the binary of the installed platform package, or a `millpond` of this package's version
 * on the `PATH`, in that order.
 */
export function binaryPath(): string {
  if (process.env[PROBING]) throw new MillpondError('attach_failed', 'this is the npm command, not the binary')
  if (process.env.MILLPOND_BINARY) return process.env.MILLPOND_BINARY
  const platform = `${process.platform}-${process.arch}`
  try {
    return createRequire(import.meta.url).resolve(`millpond-${platform}/millpond`)
  } catch (cause) {
    return searchPath(platform, cause)
  }
}

/** The version must match, because the SDK's protocol with an attached server is private. */
function searchPath(platform: string, cause: unknown): string {
  const path = process.env.PATH
  // A restart of the attached server must not block the event loop with another search.
  if (lastFound && lastFound.path === path && existsSync(lastFound.program)) return lastFound.program
  let other = ''
  // A relative entry would run a program from whichever directory the application is in.
  for (const directory of (path ?? '').split(delimiter).filter(isAbsolute)) {
    const program = join(directory, 'millpond')
    const found = versionOf(program)
    if (found === VERSION) {
      lastFound = { path, program }
      return program
    }
    if (found !== undefined) other ||= ` (${program} is version ${found})`
  }
  const install = PACKAGED.includes(platform) ? `install the archive millpond-${platform}-${VERSION}.tgz, or ` : ''
  const message =
    `millpond ${VERSION} for ${platform} is not installed or on the PATH${other}: ${install}build it with ` +
    `\`cargo install --locked --path crates/cli\` in a checkout of Millpond ${VERSION}, or set MILLPOND_BINARY`
  throw new MillpondError('attach_failed', message, { cause })
}

function versionOf(program: string): string | undefined {
  if (!existsSync(program)) return undefined
  const { status, stdout } = spawnSync(program, ['--version'], {
    env: { ...process.env, [PROBING]: '1' },
    stdio: ['ignore', 'pipe', 'ignore'],
    encoding: 'utf8',
    timeout: PROBE_TIMEOUT_MS
  })
  return status === 0 ? /^millpond (\S+)/.exec(stdout)?.[1] : undefined
}
