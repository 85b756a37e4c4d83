// Runs the archives through Next.js, Nitro, webpack, Bun and pnpm, at the versions that bundlers/ pins. Each output
// runs on PostgreSQL after the project that built it is deleted.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { copyFileSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { promisify } from 'node:util'

import { env, pgBossArchive, platformArchive, platformPackage, sdkArchive } from '../support/archives.mjs'
import {
  application,
  assertAdvisesCopy,
  assertWorks,
  deployedEnv,
  fromGuide,
  packWrapper,
  runDeployed,
  WORKED
} from '../support/deployed.mjs'
import { startMock } from '../support/mock.mjs'
import { freePort, startPostgres } from '../support/postgres.mjs'
import { startCommand, writeProject } from '../support/project.mjs'
import { temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

const ARCHIVES = [sdkArchive, platformArchive, pgBossArchive]
const tools = temporaryDirectory()
const bun = join(tools, `node_modules/@oven/bun-linux-${process.arch === 'arm64' ? 'aarch64' : 'x64'}/bin/bun`)
const pnpm = join(tools, `node_modules/@pnpm/exe.linux-${process.arch}/pnpm`)

/** Package managers get their default settings, because the tests' own would hide a refused install script. */
const online = {
  ...Object.fromEntries(Object.entries(env).filter(([name]) => !name.startsWith('npm_config_'))),
  NEXT_TELEMETRY_DISABLED: '1',
  DO_NOT_TRACK: '1',
  BUN_INSTALL_CACHE_DIR: temporaryDirectory(),
  pnpm_config_store_dir: temporaryDirectory()
}

async function run(cwd, program, ...args) {
  const { stdout, stderr } = await promisify(execFile)(program, args, { cwd, env: online }).catch((error) =>
    assert.fail(`${error.message}\n${error.stdout}`)
  )
  return stdout + stderr
}

const PINS = join(import.meta.dirname, 'bundlers')

function pinnedProject(pins, directory = temporaryDirectory()) {
  copyFileSync(join(PINS, '.npmrc'), join(directory, '.npmrc'))
  for (const name of ['package.json', 'package-lock.json']) copyFileSync(join(PINS, pins, name), join(directory, name))
  return directory
}

let postgres
const database = async () => ({ connectionString: await postgres.createDatabase() })
before(async () => {
  await run(pinnedProject('.', tools), 'npm', 'ci', '--prefer-offline')
  postgres = await startPostgres()
})
after(() => postgres?.stop())

const SOURCES = {
  ...application(),
  'app/jobs/route.js': `
    import { sendAndWork } from '../../jobs.mjs'
    export const POST = async () => Response.json(await sendAndWork())`,
  // With a second route, the SDK moves to a shared chunk.
  'app/other/route.js': "export { POST } from '../jobs/route.js'",
  'server/routes/jobs.post.js': `
    import { sendAndWork } from '../../jobs.mjs'
    export default sendAndWork`,
  'webpack.mjs': `
    import webpack from 'webpack'
    const module = process.argv[2] === 'main.mjs'
    const output = { path: import.meta.dirname + '/out', filename: process.argv[2], module }
    const config = { mode: 'production', target: 'node26', entry: './main.mjs', output, experiments: { outputModule: module } }
    webpack(config, (error, stats) => {
      if (error) throw error
      // node-postgres has an optional native driver.
      const { errors, warnings } = stats.toJson()
      for (const { message } of [...errors, ...warnings]) if (!message.includes('pg-native')) throw new Error(message)
    })`
}

const next = (config, ...flags) => ({
  files: { 'next.config.mjs': fromGuide('js', config) },
  build: ['node_modules/.bin/next', 'build', ...flags],
  output: '.next/standalone',
  server: 'server.js'
})
const webpack = (main) => ({ build: [process.execPath, 'webpack.mjs', main], output: 'out', main })
const nitro = (build, settings, base = 'export default {}') => ({
  files: {
    'base.mjs': base,
    'nitro.config.mjs': `
      import base from './base.mjs'
      export default { ...base, ${settings}, compatibilityDate: '2026-01-01' }`
  },
  build: [...build, 'build'],
  output: '.output',
  server: 'server/index.mjs'
})
const nitroCandidate = (base) =>
  nitro([process.execPath, 'node_modules/nitro/dist/cli/index.mjs'], "serverDir: 'server'", base)

/** The builds of each directory in bundlers/. Two versions of a framework cannot share a project. */
const PROJECTS = {
  'next-15': {
    'Next.js 15 with the setting': next('serverExternalPackages'),
    'Next.js 15 with Turbopack and the setting': next('serverExternalPackages', '--turbopack'),
    'Next.js 15 after copy-binary': { ...next("'standalone' }"), copy: true }
  },
  'nitro-3': { 'Nitro 3.0.0': nitro(['node_modules/.bin/nitro'], "srcDir: 'server'") },
  'nitro-3-rc': {
    'Nitro 3 with the setting': nitroCandidate(fromGuide('js', 'traceDeps')),
    'Nitro 3 after copy-binary': { ...nitroCandidate(), copy: true }
  },
  '.': {
    'Next.js 16 with Turbopack': next("'standalone' }"),
    'Next.js 16 with Turbopack and the setting': next('serverExternalPackages'),
    'Next.js 16 with webpack and the setting': next('serverExternalPackages', '--webpack'),
    'Nitro 2': nitro(['node_modules/.bin/nitropack'], "srcDir: 'server'"),
    'webpack, CommonJS': webpack('main.cjs'),
    'webpack, ESM': webpack('main.mjs')
  }
}

const INSTALLS = {
  npm: (project) => run(project, 'npm', 'install', '--prefer-offline', ...ARCHIVES),
  async pnpm(project) {
    await run(project, pnpm, 'import')
    // The bundlers have install scripts of their own.
    await run(project, pnpm, 'add', '--ignore-scripts', ...ARCHIVES)
  }
}

async function assertServes(t, script) {
  const port = await freePort()
  const settings = { ...deployedEnv(await database()), PORT: port, HOST: '127.0.0.1', HOSTNAME: '127.0.0.1' }
  const server = startCommand([], {
    runner: [process.execPath],
    program: script,
    cwd: temporaryDirectory(),
    env: settings
  })
  t.after(() => server.stop('SIGKILL'))
  const post = () => fetch(`http://127.0.0.1:${port}/jobs`, { method: 'POST' }).catch(() => undefined)
  const response = await eventually('the application responds', post)
  assert.equal(response.status, 200, server.output.stderr)
  assert.deepEqual(await response.json(), WORKED)
}

const copyBinary = (project, directory) => run(project, 'node_modules/.bin/millpond', 'copy-binary', directory)

function describeBuilds(manager, pins) {
  const builds = Object.entries(PROJECTS[pins])
  describe(`${join('bundlers', pins)}, installed by ${manager}`, () => {
    const deployed = {}
    const binary = join(temporaryDirectory(), 'millpond')
    before(async () => {
      const project = writeProject(SOURCES, pinnedProject(pins))
      await INSTALLS[manager](project)
      for (const [name, { files = {}, build, output, server, copy }] of builds) {
        writeProject(files, project)
        assert.doesNotMatch(await run(project, ...build), /warning|not found/i, name)
        if (copy) await copyBinary(project, dirname(join(output, server)))
        deployed[name] = join(temporaryDirectory(), 'app')
        renameSync(join(project, output), deployed[name])
      }
      await copyBinary(project, dirname(binary))
      rmSync(project, { recursive: true })
    })

    for (const [name, { server, main }] of builds) {
      if (server) {
        test(`${name} includes the binary`, (t) => assertServes(t, join(deployed[name], server)))
        continue
      }
      test(`${name} asks for a copy of the binary, and works with it`, async () => {
        const command = [process.execPath, join(deployed[name], main)]
        await assertAdvisesCopy(command, deployed[name])
        copyFileSync(binary, join(deployed[name], 'millpond'))
        await assertWorks(command, await database())
      })
    }
  })
}

for (const manager of Object.keys(INSTALLS)) for (const pins of Object.keys(PROJECTS)) describeBuilds(manager, pins)

describe('pnpm add', () => {
  const project = writeProject({ ...application('wrapper/index.mjs'), 'package.json': {} })
  before(async () => run(project, pnpm, 'add', '--strict-peer-dependencies', ...ARCHIVES, await packWrapper()))

  test('gives a wrapper the adapter as its peer pg-boss', async () =>
    assertWorks([process.execPath, join(project, 'main.mjs')], await database()))

  test('installs an esbuild that builds an app, and builds it again on save', async (t) => {
    const app = (text) => ({ 'index.ts': `export default { fetch: (): Response => new Response('${text}') }` })
    const cwd = writeProject({ 'runlot.json': { name: 'app', main: 'index.ts' }, ...app('one') }, join(project, 'app'))
    const program = join(project, 'node_modules/.bin/millpond')
    const dev = startCommand(['dev', '--listen', '127.0.0.1:0'], { runner: [], program, cwd, env })
    t.after(() => dev.stop())
    const [, url] = await dev.until(/listening on (\S+)\n/)
    const serves = (text) =>
      eventually(`the app returns ${text}`, async () => (await (await fetch(url)).text()) === text)
    await serves('one')
    writeProject(app('two'), cwd)
    await serves('two')
  })

  test("replaces a wrapper's own dependency through the override of the guide", async () => {
    const workspace = fromGuide('yaml', 'overrides').replace(/\/path\/to\/.*\.tgz/, pgBossArchive)
    const files = { ...application('wrapper/index.mjs'), 'package.json': {}, 'pnpm-workspace.yaml': workspace }
    const other = writeProject(files)
    await run(other, pnpm, 'add', ...ARCHIVES, await packWrapper('dependencies'))
    await assertWorks([process.execPath, join(other, 'main.mjs')])
  })
})

describe('Bun', () => {
  const project = writeProject({ ...application(), 'package.json': {} })
  const binary = join(project, 'node_modules', platformPackage, 'millpond')
  before(() => run(project, bun, 'add', ...ARCHIVES))

  test('starts, sends, works and stops on PostgreSQL and on SQLite', async () => {
    await assertWorks([bun, join(project, 'main.mjs')], await database())
    await assertWorks([bun, join(project, 'main.mjs')])
  })

  test('exits without close(), although its server runs', async () => {
    const source = "await (await import('millpond')).Millpond.connect(JSON.parse(process.env.BOSS_OPTIONS))"
    await runDeployed([bun, join(writeProject({ 'open.mjs': source }, project), 'open.mjs')])
  })

  test('runs a bundle with a copy of the binary, and asks no registry for one', async (t) => {
    const registry = await startMock(t, () => ({}))
    const out = temporaryDirectory()
    await run(project, bun, 'build', 'main.mjs', '--target=bun', `--outdir=${out}`)
    const command = ['/usr/bin/env', `NPM_CONFIG_REGISTRY=${registry.url}`, bun, join(out, 'main.js')]
    await assertAdvisesCopy(command, out)
    copyFileSync(binary, join(out, 'millpond'))
    await assertWorks(command)
    assert.deepEqual(registry.requests, [])
  })

  test('runs a compiled executable with a copy of the binary', async () => {
    const out = temporaryDirectory()
    await run(project, bun, 'build', 'main.mjs', '--compile', `--outfile=${out}/app`)
    await assertAdvisesCopy([join(out, 'app')], out)
    copyFileSync(binary, join(out, 'millpond'))
    await assertWorks([join(out, 'app')])
  })
})

after(() => {
  const versions = Object.keys(PROJECTS)
    .map((pins) => JSON.parse(readFileSync(join(PINS, pins, 'package.json'), 'utf8')))
    .flatMap(({ dependencies, optionalDependencies }) => Object.entries({ ...dependencies, ...optionalDependencies }))
    .filter(([name]) => !/react|arm|aarch/.test(name))
  console.log(`soak: ${versions.map((pair) => pair.join(' ')).join(', ')}`)
})
