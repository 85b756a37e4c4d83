// Finds and halts the processes that a test has started, through /proc.

import { readdirSync, readFileSync } from 'node:fs'

import { eventually } from './wait.mjs'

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

/** Sends SIGSTOP or SIGKILL and waits for every thread, since a server can still respond after `kill` returns. */
export async function halt(pid, signal) {
  const threads = readdirSync(`/proc/${pid}/task`)
  process.kill(pid, signal)
  const isHalted = (thread) => /^$|\) [TZX] /.test(read(pid, `task/${thread}/stat`))
  await eventually('every thread halts', () => threads.every(isHalted))
}
