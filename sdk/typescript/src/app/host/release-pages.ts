/**
 * V8 keeps the pages of an ended thread for the next one, so parking would free little. The flag that returns them works
 * only on Node's command line.
 */

import { spawnSync } from 'node:child_process'
import { fstatSync } from 'node:fs'

const FLAG = '--no-memory-pool-share-memory-on-teardown'
/** Node marks those up to this one to be closed at a restart. */
const CLOSED_DESCRIPTOR_MAX = 16

/** Replaces this process with one that has the flag, if `args` ask for parking. It keeps its ID and its standard streams. */
export function restartIfParking(args: string[]): void {
  const { execArgv, execPath, argv } = process
  if (!args.some((argument) => /^--park-after(=|$)/.test(argument)) || execArgv.includes(FLAG)) return
  if (usesInheritedDescriptor()) return
  try {
    const isKnown = spawnSync(execPath, [FLAG, '--eval', ''], { env: {}, stdio: 'ignore' }).status === 0
    if (isKnown) process.execve?.(execPath, [execPath, FLAG, ...execArgv, ...argv.slice(1)])
  } catch {
    // Windows and Node's permission model allow no restart, and the host works without it.
  }
}

/** A restart closes the channel to a parent such as PM2, a file such as `/dev/fd/3`, and the lock of `flock`. */
function usesInheritedDescriptor(): boolean {
  for (let descriptor = 3; descriptor <= CLOSED_DESCRIPTOR_MAX; descriptor++) if (isFile(descriptor)) return true
  const settings = [...process.execArgv, ...process.argv, ...Object.values(process.env)]
  return process.channel !== undefined || settings.some((text) => /\/(dev|proc\/self)\/fd\//.test(text ?? ''))
}

function isFile(descriptor: number): boolean {
  try {
    return fstatSync(descriptor).isFile()
  } catch {
    return false
  }
}
