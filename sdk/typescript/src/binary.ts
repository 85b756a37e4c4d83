/** Finds the `millpond` binary. */

import { createRequire } from 'node:module'

import { MillpondError } from './errors.js'

/** Returns `MILLPOND_BINARY`, or else the binary of the installed platform package. */
export function binaryPath(): string {
  if (process.env.MILLPOND_BINARY) return process.env.MILLPOND_BINARY
  const name = `millpond-${process.platform}-${process.arch}`
  try {
    return createRequire(import.meta.url).resolve(`${name}/millpond`)
  } catch (cause) {
    const message = `the millpond binary is missing: install the archive ${name}-VERSION.tgz or set MILLPOND_BINARY`
    throw new MillpondError('attach_failed', message, { cause })
  }
}
