/** Recognises the development tools that restart a process with SIGTERM when a file changes. */

import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'

/** Returns whether this process runs under `node --watch` or `tsx watch`. */
export function isUnderFileWatcher(): boolean {
  if (process.env.WATCH_REPORT_DEPENDENCIES) return true
  // tsx starts its child in the same way with and without `watch`.
  if (!process.execArgv.some((argument) => argument.endsWith('/tsx/dist/preflight.cjs'))) return false
  return /\/tsx(\/dist\/cli\.mjs)?[ \0]watch[ \0]/.test(parentCommand())
}

function parentCommand(): string {
  try {
    if (process.platform === 'linux') return readFileSync(`/proc/${process.ppid}/cmdline`, 'utf8')
    return execFileSync('ps', ['-ww', '-o', 'args=', '-p', String(process.ppid)], { encoding: 'utf8', stdio: 'pipe' })
  } catch {
    return ''
  }
}
