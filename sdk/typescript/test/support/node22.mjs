import { existsSync } from 'node:fs'
import { join } from 'node:path'

/** Returns the path of a Node binary that can run pg-boss, which needs 22.12 or later. */
export function referenceNode() {
  const [major, minor] = process.versions.node.split('.').map(Number)
  if (major > 22 || (major === 22 && minor >= 12)) return process.execPath
  const path = join(import.meta.dirname, `node22/node_modules/node-${process.platform}-${process.arch}/bin/node`)
  if (!existsSync(path)) throw new Error('Node 22 is missing: run `npm ci` in test/support/node22')
  return path
}
