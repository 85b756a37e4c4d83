// Installs examples/workflow as its README says, with the workflows of app/ added, and runs replicas of it.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { promisify } from 'node:util'

import { startMock } from '../../support/mock.mjs'
import { blocks } from '../../support/page.mjs'
import { freePort } from '../../support/postgres.mjs'
import { repository, startServer, temporaryDirectory } from '../../support/server.mjs'
import { eventually } from '../../support/wait.mjs'

export const example = join(repository, 'examples/workflow')
export const project = temporaryDirectory()
const NITRO = { cwd: project, args: ['.output/server/index.mjs'] }
export const [install, , tryIt] = blocks(readFileSync(join(example, 'README.md'), 'utf8'), 'sh')

/** Nitro does not stop gracefully under `CI` or `TEST`, and Workflow's own settings would change what is tested. */
const inherited = Object.entries(process.env).filter(([name]) => !/^(CI$|TEST$|NODE_TEST|WORKFLOW_|VERCEL)/.test(name))
const online = {
  ...Object.fromEntries(inherited),
  DO_NOT_TRACK: '1',
  NEXT_TELEMETRY_DISABLED: '1',
  NO_COLOR: '1',
  npm_config_audit: 'false',
  npm_config_fund: 'false',
  npm_config_ignore_scripts: 'true',
  npm_config_prefer_offline: 'true',
  npm_config_update_notifier: 'false'
}
const offline = { ...online, NODE_OPTIONS: `--import=${import.meta.resolve('./loopback.mjs')}`, no_proxy: '*' }

/** Runs commands in the project, and returns their output. */
export async function shell(script, env = offline) {
  const { stdout } = await promisify(execFile)('sh', ['-euc', script], { cwd: project, env }).catch((error) =>
    assert.fail(`${error.message}\n${error.stdout}`)
  )
  return stdout
}

export async function build() {
  cpSync(example, project, { recursive: true })
  cpSync(join(import.meta.dirname, 'app'), project, { recursive: true })
  for (const line of install.trim().split('\n')) await shell(line, line.startsWith('npm run') ? offline : online)
}

/** Builds a Next.js app around a copy of the world, and returns how to start it. */
export async function buildNext(instrumentation) {
  const { dependencies } = JSON.parse(readFileSync(join(import.meta.dirname, '../bundlers/package.json'), 'utf8'))
  const packages = ['next', 'react', 'react-dom'].map((name) => `${name}@${dependencies[name]}`)
  await shell(`npm install ${packages.join(' ')}`, online)
  const cwd = join(project, 'next')
  cpSync(join(import.meta.dirname, 'next'), cwd, { recursive: true })
  for (const folder of ['world', 'workflows']) cpSync(join(project, folder), join(cwd, folder), { recursive: true })
  writeFileSync(join(cwd, 'instrumentation.ts'), instrumentation)
  const next = join(project, 'node_modules/next/dist/bin/next')
  await shell(`cd next && node '${next}' build`)
  return { cwd, args: [next, 'start', '--hostname', '127.0.0.1'] }
}

/** Starts a server and prepares a database, which last for the test `t`. */
export async function startServices(t, postgres) {
  const databaseUrl = await postgres.createDatabase()
  const server = await startServer({ databaseUrl })
  const { Millpond } = createRequire(join(project, 'package.json'))('millpond')
  const client = new Millpond({ url: server.url })
  t.after(() => client.close().then(() => server.stop('SIGKILL')))
  const env = { ...offline, DATABASE_URL: databaseUrl, MILLPOND_URL: server.url }
  await shell('npm run setup', env)
  return { databaseUrl, server, queue: client.jobQueue('workflow'), env }
}

/**
 * Starts the services and replicas. Each step of app/ is a *visit*, which `respond({ name, count })` ends by returning
 * nothing, `{ error }` or `{ blockMs }`. `count` is 1 for a name's first visit.
 */
export async function deploy(t, postgres, { respond = () => {}, replicaCount = 2, command = NITRO } = {}) {
  const services = await startServices(t, postgres)
  const replicas = []
  const visits = []
  const visitsOf = (name) => visits.filter((visit) => visit.name === name)
  const mock = await startMock(t, async ({ url, body: port }) => {
    const name = url.slice(1)
    visits.push({ name, replica: replicas.find((replica) => replica.port === port) })
    return (await respond({ name, count: visitsOf(name).length })) ?? {}
  })
  async function addReplica(env) {
    const replica = await startReplica(t, command, { ...services.env, TEST_URL: mock.url, ...env })
    replicas.push(replica)
    return replica
  }
  while (replicas.length < replicaCount) await addReplica()

  const living = () => replicas.find(({ child }) => !child.killed)
  return {
    ...services,
    replicas,
    addReplica,
    visited: () => visits.map(({ name }) => name),
    /** Waits for a visit, and returns its replica. */
    replicaIn: (name) => eventually(`the step ${name} starts`, () => visitsOf(name)[0]?.replica),
    async call(...args) {
      const response = await fetch(`${living().url}/probe`, { method: 'POST', body: JSON.stringify(args) })
      const { value, error } = await response.json()
      if (error) throw new Error(error)
      return value
    },
    /** Waits for a run to end, and returns its `status` and `result`. */
    outcomeOf: (runId) =>
      eventually('the run ends', async () => {
        const run = await (await fetch(`${living().url}/runs/${runId}`)).json()
        return !['pending', 'running', 404].includes(run.status) && run
      }).catch((error) => assert.fail([error.message, ...replicas.map(({ output }) => output())].join('\n')))
  }
}

async function startReplica(t, { cwd, args }, env) {
  const port = await freePort()
  const child = spawn(process.execPath, args, {
    cwd,
    env: { ...env, HOST: '127.0.0.1', PORT: port, PGAPPNAME: `replica ${port}` }
  })
  const exited = once(child, 'exit')
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk))
  function stop(signal) {
    child.kill(signal)
    return exited
  }
  t.after(async () => {
    await stop('SIGKILL')
    assert.doesNotMatch(output, /refused a connection|uncaughtException|unhandledRejection/)
  })
  const url = `http://127.0.0.1:${port}`
  await eventually('the replica listens', () => {
    assert.equal(child.exitCode, null, output)
    return fetch(url).catch(() => false)
  })
  return { port, url, child, stop, output: () => output }
}
