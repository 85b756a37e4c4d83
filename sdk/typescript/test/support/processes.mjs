// Finds the processes that a test has started, through /proc.

import { readFileSync } from 'node:fs'

/** Returns the empty string for a process that has ended. */
function read(pid, file) {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8')
  } catch {
    return ''
  }
}

export function commandLine(pid) {
  return read(pid, 'cmdline').replaceAll('\0', ' ').trim()
}

export function childrenOf(pid) {
  return read(pid, `task/${pid}/children`).split(' ').filter(Boolean).map(Number)
}

/** Returns the process IDs of the attached servers that are children of a process. */
export function serversOf({ pid }) {
  return childrenOf(pid).filter((child) => commandLine(child).endsWith('/millpond serve --attached'))
}
