// Project directories, and `npx millpond` commands that run in them.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'

import { childrenOf, commandLine } from './processes.mjs'
import { temporaryDirectory } from './server.mjs'
import { beforeTimers, eventually } from './wait.mjs'

/** Only detects a hang. */
const STOP_TIMEOUT_MS = 120_000

export const bin = resolve(import.meta.dirname, '../../dist/bin.js')

/** Writes files, given as text, bytes or JSON values, and returns their directory. */
export function writeProject(files, directory = temporaryDirectory()) {
  for (const [name, content] of Object.entries(files)) {
    const path = join(directory, name)
    mkdirSync(dirname(path), { recursive: true })
    const raw = typeof content === 'string' || Buffer.isBuffer(content)
    // A write in place empties the file first, and `dev` could build it in that state.
    writeFileSync(`${path}.part`, raw ? content : JSON.stringify(content, null, 2))
    renameSync(`${path}.part`, path)
  }
  return directory
}

/**
 * Starts the package's `millpond` command. `ended` resolves with `{ code, stdout, stderr }`. `until(pattern)` waits
 * for a match in the output of either stream that follows the previous match, and returns it. With `runner: []`,
 * `program` is an executable instead of a script for Node.
 */
export function startCommand(args, { program = bin, runner = [process.execPath], ...options }) {
  const [file, ...words] = [...runner, program, ...args]
  const child = spawn(file, words, { stdio: ['ignore', 'pipe', 'pipe'], ...options })
  const output = { stdout: '', stderr: '' }
  const read = { stdout: 0, stderr: 0 }
  for (const stream of Object.keys(output)) {
    child[stream].setEncoding('utf8').on('data', (text) => (output[stream] += text))
  }
  let closed = false
  const ended = once(child, 'close').then(([code]) => {
    closed = true
    return { code, ...output }
  })
  function next(pattern) {
    for (const stream of Object.keys(output)) {
      const match = pattern.exec(output[stream].slice(read[stream]))
      if (!match) continue
      read[stream] += match.index + match[0].length
      return match
    }
    if (closed) throw new Error(`the command ended without printing ${pattern}`)
  }
  return {
    pid: child.pid,
    output,
    ended,
    until: (pattern, timeoutMs) =>
      eventually(`the command prints ${pattern}`, () => next(pattern), timeoutMs).catch((error) => {
        throw new Error(`${error.message}\n${output.stdout}${output.stderr}`)
      }),
    async stop(signal = 'SIGTERM') {
      if (signal === 'SIGKILL') killWithBundler(child)
      else child.kill(signal)
      await beforeTimers(ended, STOP_TIMEOUT_MS).catch((cause) => {
        child.kill('SIGKILL')
        throw new Error(`the command did not end after ${signal}\n${output.stdout}${output.stderr}`, { cause })
      })
      return ended
    }
  }
}

/** A watching esbuild can outlive a parent that is killed, and would keep the command's stderr open. */
function killWithBundler(child) {
  const bundlers = childrenOf(child.pid).filter((pid) => commandLine(pid).includes('esbuild --service'))
  if (!child.kill('SIGKILL')) return
  for (const pid of bundlers) {
    try {
      process.kill(pid, 'SIGKILL')
    } catch {
      // It has ended by itself.
    }
  }
}

export function runCommand(args, options) {
  return startCommand(args, options).ended
}
