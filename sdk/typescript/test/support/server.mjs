// A server for tests. Importing this module also makes attached servers use the binary under test.

import { execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { createInterface } from 'node:readline'

export const repository = resolve(import.meta.dirname, '../../../..')
export const target = resolve(repository, process.env.CARGO_TARGET_DIR ?? 'target')

export const binary = process.env.MILLPOND_BINARY ?? join(target, 'release/millpond')
/** The debug build, for `clockAhead`: the release binary is static, and ignores `LD_PRELOAD`. */
export const dynamicBinary = join(target, 'debug/millpond')

// Settings of the caller's shell must not lead a test to a real server.
for (const name of Object.keys(process.env)) {
  if (/^(MILLPOND_(?!TEST_)|PG)/.test(name)) delete process.env[name]
}
// In a terminal, `node --test` sets this, and child processes would then colour what tests compare.
delete process.env.FORCE_COLOR
process.env.MILLPOND_BINARY = binary
process.env.MILLPOND_LOG = 'error'

const directories = []
const children = new Set()
process.once('exit', () => {
  for (const child of children) child.kill('SIGKILL')
  for (const directory of directories) rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
})
process.env.MILLPOND_SOCKET_DIR = temporaryDirectory()

/** Creates a directory that is removed when the process exits. */
export function temporaryDirectory() {
  const directory = mkdtempSync(join(tmpdir(), 'millpond-sdk-'))
  directories.push(directory)
  return directory
}

/** Returns the full name of an environment that no other test uses. */
export function uniqueEnvironment() {
  return `orgs/test/projects/test/envs/e${randomBytes(6).toString('hex')}`
}

/** Returns the variables that set a server's wall clock ahead. `faketime` itself would stay as its parent. */
export function clockAhead(seconds) {
  const library = execFileSync('faketime', ['-m', '-f', '+0', 'printenv', 'LD_PRELOAD'], { encoding: 'utf8' })
  return { LD_PRELOAD: library.trim(), FAKETIME: `+${seconds}`, FAKETIME_DONT_FAKE_MONOTONIC: '1' }
}

/**
 * Starts `millpond serve` on a free loopback port, on PostgreSQL if `databaseUrl` is given and else on SQLite.
 * `from` is an export to import first.
 * Returns `{ url, dataDir, pid(), stop(signal), restart(moreEnv) }`; `restart` keeps the port and the data.
 */
export async function startServer(options = {}) {
  const { databaseUrl, args = [], env = {}, program = binary, listen = '127.0.0.1:0', from } = options
  const dataDir = databaseUrl ? undefined : temporaryDirectory()
  const store = databaseUrl ? ['--database-url', databaseUrl] : ['--data-dir', dataDir]
  if (from) execFileSync(program, ['import', ...store, '--from', from], { stdio: 'pipe' })
  let child, exited
  async function start(listen, moreEnv) {
    child = spawn(program, ['serve', '--listen', listen, ...store, ...args], {
      env: { ...process.env, ...env, ...moreEnv },
      stdio: ['ignore', 'pipe', 'inherit']
    })
    children.add(child)
    await once(child, 'spawn')
    exited = once(child, 'exit')
    for await (const line of createInterface(child.stdout)) return line.replace('listening on ', '')
    throw new Error(`${program} exited before it listened`)
  }
  async function stop(signal = 'SIGTERM') {
    child.kill(signal)
    await exited
  }
  const url = await start(listen)
  return {
    url,
    dataDir,
    pid: () => child.pid,
    stop,
    restart: (moreEnv) => stop().then(() => start(new URL(url).host, moreEnv))
  }
}
