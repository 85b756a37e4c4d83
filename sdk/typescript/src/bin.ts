#!/usr/bin/env node
/** `npx millpond`: runs the commands that are written in TypeScript, and passes the others to the CLI. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { statSync } from 'node:fs'
import { constants } from 'node:os'
import { parseArgs } from 'node:util'

import { CONFIG_FILES, configFiles } from './app/config/files.js'
import { devDatabase, findDevSocket } from './app/dev-socket.js'
import { restartIfParking } from './app/host/release-pages.js'
import { binaryPath } from './attached/binary.js'
import { messageOf } from './base/errors.js'

/** Shells report a process that a signal ended as this plus the signal's number. */
const SIGNALLED = 128
const EXIT_USAGE = 2

const COMMANDS_HELP = `
Commands of the npm package:
  copy-binary     Copy the millpond binary into a build's output
  deploy          Deploy a Workers-style app (without --app)
  dev             Run Workers-style apps or a convex/ folder locally; \`dev -- COMMAND\` runs your own worker
  host            Run the deployed version of a Workers-style app, or a convex/ folder
  import-pg-boss  Import the queues and waiting jobs of a pg-boss schema
  run             Run a function of a convex/ folder`

/** Commands that never use the server of `dev`. */
const NOT_CLIENTS = ['bench', 'completions', 'config', 'help', 'restore', 'serve']
/** The flags with a value of both forms of `deploy`, so that no value is mistaken for the directory. */
const DEPLOY_FLAGS = 'app ca-file dead-letter-queue deployment env environment lease python server subscriber-path url'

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

/** Returns whether one of these flags comes before any `--`. */
function hasFlag(args: string[], ...flags: string[]): boolean {
  const own = args.includes('--') ? args.slice(0, args.indexOf('--')) : args
  return own.some((arg) => flags.some((flag) => arg === flag || arg.startsWith(`${flag}=`)))
}

/** Returns whether a command follows `--`. Directories there are those of apps. */
function hasCommand(args: string[]): boolean {
  return args.includes('--') && !args.slice(args.indexOf('--') + 1).every(isDirectory)
}

function isDirectory(path: string): boolean {
  try {
    return statSync(path).isDirectory()
  } catch {
    return false
  }
}

/** Selects the server of a running `dev`, unless the caller selects a server or a store. */
async function useDevServer(args: string[]): Promise<void> {
  if (process.env.MILLPOND_URL || hasFlag(args, '--server', '--url', '--data-dir', '--dry-run', '--help', '-h')) return
  const path = await findDevSocket(process.cwd())
  if (path === undefined) return
  process.env.MILLPOND_URL = `unix:${path}`
  console.error('millpond: using the server of `millpond dev`')
}

/** Runs `pg shell` on the database of a running `dev`, unless the caller passes one. */
async function pg(args: string[]): Promise<number> {
  const usesDev = args.includes('shell') && args[0] !== 'help' && !hasFlag(args, '--database-url', '--help', '-h')
  const path = usesDev ? await findDevSocket(process.cwd()) : undefined
  if (path !== undefined) {
    const { databaseUrl, databaseSchema = 'millpond' } = await devDatabase(path)
    if (databaseUrl === undefined) {
      const advice = 'restart it with --database-url, or pass --database-url to open another database'
      console.error(`millpond: pg shell needs PostgreSQL, but \`millpond dev\` runs on SQLite here; ${advice}`)
      return EXIT_USAGE
    }
    const other = (process.env.MILLPOND_DATABASE_URL || databaseUrl) !== databaseUrl
    console.error(`millpond: using the database of \`millpond dev\`${other ? ', not MILLPOND_DATABASE_URL' : ''}`)
    // A flag would show the password in the process list.
    Object.assign(process.env, { MILLPOND_DATABASE_URL: databaseUrl, MILLPOND_DATABASE_SCHEMA: databaseSchema })
  }
  return runCli(['pg', ...args])
}

/** Deploys a Workers-style app, or leaves a Vercel project to the CLI. */
async function deploy(args: string[]): Promise<number> {
  const vercel = () => runCli(['deploy', ...args]).catch(fail)
  if (hasFlag(args, '--app')) return vercel()
  if (hasFlag(args, '--help', '-h')) {
    console.log(`${(await import('./app/deploy.js')).HELP}\n\nWith --app:\n`)
    return vercel()
  }
  const options = Object.fromEntries(DEPLOY_FLAGS.split(' ').map((name) => [name, { type: 'string' as const }]))
  const [directory = '.'] = parseArgs({ args, options, strict: false }).positionals
  if (configFiles(directory).length === 0) {
    const code = await vercel()
    console.error(`\nTo deploy a Workers-style app, name a directory that has one of ${CONFIG_FILES.join(', ')}.`)
    return code
  }
  await useDevServer(args)
  return (await import('./app/deploy.js')).main(args)
}

function fail(error: unknown): number {
  console.error(`millpond: ${messageOf(error)}`)
  return 1
}

async function run(all: string[]): Promise<number> {
  const [command = '', ...args] = all
  switch (command) {
    case 'copy-binary':
      return (await import('./attached/copy-binary.js')).main(args)
    case 'deploy':
      return deploy(args)
    case 'dev':
      return hasCommand(args) ? runCli(all) : (await import('./app/dev.js')).main(args)
    case 'host':
      restartIfParking(args)
      await useDevServer(args)
      return (await import('./app/host/main.js')).main(args)
    case 'import-pg-boss':
      return (await import('./import/main.js')).main(args)
    case 'pg':
      return pg(args)
    case 'run':
      await useDevServer(args)
      return (await import('./convex/run.js')).main(args)
  }
  if (/^\w/.test(command) && !NOT_CLIENTS.includes(command)) await useDevServer(args)
  const code = await runCli(all)
  if (args.length === 0 && ['', 'help', '--help', '-h'].includes(command)) console.log(COMMANDS_HELP)
  return code
}

process.exitCode = await run(process.argv.slice(2)).catch(fail)
