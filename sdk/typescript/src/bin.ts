#!/usr/bin/env node
/** `npx millpond`: runs the CLI, or the pg-boss import, which is written in TypeScript. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { constants } from 'node:os'

import { binaryPath } from './binary.js'
import { messageOf } from './errors.js'

/** Shells report a process that a signal ended as this plus the signal's number. */
const SIGNALLED = 128

async function runCli(args: string[]): Promise<number> {
  const child = spawn(binaryPath(), args, { stdio: 'inherit' })
  for (const signal of ['SIGTERM', 'SIGHUP'] as const) process.on(signal, () => child.kill(signal))
  // A terminal sends Ctrl-C to both processes, and a second SIGINT would make `millpond work` kill its commands.
  process.on('SIGINT', () => {
    if (![process.stdin, process.stdout, process.stderr].some((stream) => stream.isTTY)) child.kill('SIGINT')
  })
  const [code, signal] = (await once(child, 'exit')) as [number, null] | [null, NodeJS.Signals]
  return signal === null ? code : SIGNALLED + constants.signals[signal]
}

const args = process.argv.slice(2)
try {
  if (args[0] === 'import-pg-boss') {
    const { main } = await import('./import/main.js')
    process.exitCode = await main(args.slice(1))
  } else {
    process.exitCode = await runCli(args)
  }
} catch (error) {
  console.error(`millpond: ${messageOf(error)}`)
  process.exitCode = 1
}
