// The archives in a CommonJS project, and under the package linters.

import assert from 'node:assert/strict'
import { join, resolve } from 'node:path'
import { before, test } from 'node:test'
import { build } from 'esbuild'

import { offlineProject, pgBossArchive, platformArchive, run, sdkArchive } from '../support/archives.mjs'
import { application, assertWorks } from '../support/deployed.mjs'
import { writeProject } from '../support/project.mjs'
import { temporaryDirectory } from '../support/server.mjs'

const modules = resolve(import.meta.dirname, '../../node_modules')
/** Installed by `scripts/test-support.sh`. */
const runners = resolve(import.meta.dirname, '../support/runners/node_modules')
/** Makes Node load the CommonJS build, as Jest does. */
const WITHOUT_REQUIRE_ESM = '--no-experimental-require-module'
const ESM_ONLY_ENTRIES = ['app', 'edge', 'notusbase', 'workpool']

let project
before(async () => {
  project = await offlineProject()
  await run(project, 'npm', 'install', sdkArchive, platformArchive, pgBossArchive)
})

/** Runs a script. Linters print their findings to the standard output, so a failure shows it. */
function node(...args) {
  return run(project, process.execPath, ...args).catch((error) => assert.fail(error.message + error.stdout))
}

/** Runs statements that have `assert`, `require` and `await`. */
function evaluate(flags, source) {
  return node(...flags, '-e', `const assert = require('node:assert/strict'); (async () => {${source}})()`)
}

test('Jest runs jobs from CommonJS, without flags or settings', async () => {
  const source = `
    const { Millpond, MillpondError, TerminalError } = require('millpond')
    const { TestServer } = require('millpond/testing')

    test('a test server', async () => {
      const server = await TestServer.start()
      expect(server.client).toBeInstanceOf(Millpond)
      const queue = server.client.jobQueue('emails')
      await expect(queue.get()).rejects.toBeInstanceOf(MillpondError)
      await queue.ensure()
      const { id } = await queue.send({})
      await queue.work(() => Promise.reject(new TerminalError('no address')))
      await server.drain()
      expect(await queue.getJob(id)).toMatchObject({ state: 'failed', output: { message: 'no address' } })
      await server.stop()
    })

    test('the adapter on an attached server', async () => {
      const { PgBoss } = require('pg-boss')
      expect(PgBoss).toBe(require('millpond/pg-boss').PgBoss)
      const boss = new PgBoss({ dataDir: ${JSON.stringify(temporaryDirectory())} })
      await boss.start()
      await boss.createQueue('emails')
      const id = await boss.send('emails', {})
      expect(await boss.fetch('emails')).toMatchObject([{ id }])
      await boss.stop()
    })`
  writeProject({ 'jobs.test.js': source }, project)
  // The timeout only detects a hang.
  const options = ['--json', '--runInBand', '--no-watchman', '--testTimeout=300000']
  const { stdout } = await node(join(runners, 'jest/bin/jest.js'), ...options, '--cacheDirectory', temporaryDirectory())
  assert.match(stdout, /"numPassedTests":2,/)
})

test('require() and import share one copy where Node can require an ES module', () =>
  evaluate(
    [],
    `for (const entry of ['millpond', 'millpond/testing', 'millpond/pg-boss', 'pg-boss']) {
      assert.deepEqual({ ...require(entry) }, { ...(await import(entry)) })
    }`
  ))

test('elsewhere the two copies have the same exports, and share their errors and an attached server', () =>
  evaluate(
    [WITHOUT_REQUIRE_ESM],
    `const errors = []
    for (const entry of ['millpond', 'millpond/testing', 'millpond/pg-boss']) {
      const [required, imported] = [require(entry), await import(entry)]
      assert.deepEqual(Object.keys(required).sort(), Object.keys(imported))
      for (const [name, type] of Object.entries(required)) {
        assert.equal(type.name, imported[name].name)
        if (!(type.prototype instanceof Error)) continue
        errors.push(name)
        assert.notEqual(type, imported[name])
        assert.ok(Object.create(type.prototype) instanceof imported[name], name)
        assert.ok(Object.create(imported[name].prototype) instanceof type, name)
      }
    }
    assert.ok(errors.includes('MillpondError'))

    const options = { dataDir: ${JSON.stringify(temporaryDirectory())} }
    const first = await require('millpond').Millpond.connect(options)
    const second = await (await import('millpond')).Millpond.connect(options)
    await first.jobQueue('emails').ensure()
    const { id } = await second.jobQueue('emails').send({})
    await first.close()
    assert.equal((await second.jobQueue('emails').getJob(id)).state, 'created')
    await second.close()`
  ))

test('a bundler takes the ES modules for require(), and can also bundle the CommonJS build', async () => {
  const shared = { absWorkingDir: project, bundle: true, platform: 'node', metafile: true, logLevel: 'silent' }
  const isCommonJs = ({ metafile }) => 'node_modules/millpond/dist/client.cjs' in metafile.inputs
  const stdin = { contents: "require('millpond')", resolveDir: project }
  assert.ok(!isCommonJs(await build({ ...shared, stdin, write: false })))

  writeProject({ 'required.cjs': "exports.PgBoss = require('pg-boss').PgBoss; require('millpond')" }, project)
  writeProject(application('../required.cjs'), join(project, 'bundled'))
  // Without custom conditions, esbuild adds `module`.
  const result = await build({ ...shared, entryPoints: ['bundled/main.mjs'], outfile: 'out/main.cjs', conditions: [] })
  assert.ok(isCommonJs(result))
  assert.deepEqual(result.warnings, [])
  await assertWorks([process.execPath, join(project, 'out/main.cjs')])
})

test('CommonJS and ES modules have the same types, also with --module node16', async () => {
  const files = {
    'client.cts': `
      import { Millpond } from 'millpond'
      import { TestServer } from 'millpond/testing'
      export { PgBoss } from 'pg-boss'
      export const start = async (): Promise<Millpond> => (await TestServer.start()).client
      // @ts-expect-error The name must be a string.
      void start().then((client) => client.jobQueue(1))`,
    'types.mts': `
      import type { Millpond } from 'millpond'
      import type { PgBoss } from 'millpond/pg-boss'
      import * as required from './client.cjs'
      export const client: Millpond = await required.start()
      export const boss: PgBoss = new required.PgBoss('postgres://')`
  }
  writeProject(files, project)
  const flags = '--noEmit --strict --skipDefaultLibCheck --target es2023 --lib es2023 --module node16 --types node'
  await node(
    join(modules, 'typescript/bin/tsc'),
    ...flags.split(' '),
    '--typeRoots',
    join(modules, '@types'),
    'types.mts'
  )
})

test('publint reports no error or warning', async () => {
  for (const archive of [sdkArchive, pgBossArchive]) await node(join(runners, '.bin/publint'), '--strict', archive)
})

test('attw reports no problem', () =>
  node(join(runners, '.bin/attw'), sdkArchive, '--no-definitely-typed', '--exclude-entrypoints', ...ESM_ONLY_ENTRIES))
