/** Restores the terminal as Node's own handler of SIGTERM and SIGINT does. Adding a listener removes that for good. */

import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { isatty } from 'node:tty'

/** Ends raw mode. Call it only just before the process dies, because it may create `process.stdin`. */
export function restoreTerminal(): void {
  try {
    if (isatty(0) && process.stdin.isRaw && !isBackgroundJob()) process.stdin.setRawMode(false)
  } catch {
    // The terminal may have hung up, and the process must still die of its signal.
  }
}

/** A background job that changes the terminal's mode is stopped with SIGTTOU. */
function isBackgroundJob(): boolean {
  if (process.platform === 'win32') return false
  const [own, foreground = 0] = processGroups().map(Number)
  return foreground > 0 && foreground !== own
}

/** Returns the process's group, and the foreground group of its terminal, which is 0 or less if it has none. */
function processGroups(): (string | undefined)[] {
  if (process.platform !== 'linux') {
    const options = ['-o', 'pgid=', '-o', 'tpgid=', '-p', `${process.pid}`]
    return execFileSync('/bin/ps', options, { encoding: 'utf8' }).trim().split(/\s+/)
  }
  const stat = readFileSync('/proc/self/stat', 'utf8')
  // The command's name, in parentheses, can contain spaces.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return [fields[2], fields[5]]
}
