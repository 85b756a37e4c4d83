// The archive named pg-boss, as libraries that depend on pg-boss see it.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { before, test } from 'node:test'

import {
  dist,
  offlineProject,
  pgBossArchive,
  pgBossVersion,
  platformArchive,
  run,
  sdkArchive
} from '../support/archives.mjs'
import { application, assertWorks, packWrapper } from '../support/deployed.mjs'
import { writeProject } from '../support/project.mjs'

const modules = resolve(import.meta.dirname, '../../node_modules')

let project
before(async () => {
  project = await offlineProject(writeProject(application('wrapper/index.mjs')))
  await run(
    project,
    'npm',
    'install',
    '--strict-peer-deps',
    sdkArchive,
    platformArchive,
    pgBossArchive,
    await packWrapper()
  )
})

test('is listed in SHA256SUMS, and is not among the archives that millpond-*.tgz selects', async () => {
  assert.ok(readFileSync(join(dist, 'SHA256SUMS'), 'utf8').includes(`  ${basename(pgBossArchive)}\n`))
  const { stdout } = await run(dist, 'sh', '-c', 'ls "$0"/millpond-*.tgz', dist)
  assert.deepEqual(stdout.trimEnd().split('\n').sort(), [sdkArchive, platformArchive].sort())
})

test('satisfies the peer range of a wrapper, which sends and works a job', () =>
  assertWorks([process.execPath, join(project, 'main.mjs')]))

test("gives require() the adapter's exports, and the version of pg-boss", async () => {
  const script = `
    require('node:assert').deepStrictEqual({ ...require('pg-boss') }, { ...require('millpond/pg-boss') })
    console.log(require('wrapper').PgBoss.name, require('pg-boss/package.json').version)`
  assert.equal((await run(project, process.execPath, '-e', script)).stdout, `PgBoss ${pgBossVersion}\n`)
})

for (const resolution of [
  '--module nodenext',
  '--module commonjs --moduleResolution node10 --ignoreDeprecations 6.0'
]) {
  test(`has types with ${resolution}`, async () => {
    const source = `
      import { PgBoss, type Job } from 'pg-boss'
      export const handler = (job: Job<{ to: string }>): string => job.data.to
      // @ts-expect-error The name must be a string.
      void new PgBoss('postgres://').createQueue(1)`
    writeProject({ 'types.ts': source }, project)
    const flags = `--noEmit --strict --skipLibCheck --target es2023 ${resolution} --types node --typeRoots`.split(' ')
    await run(project, join(modules, '.bin/tsc'), ...flags, join(modules, '@types'), 'types.ts').catch((error) =>
      assert.fail(error.stdout || error)
    )
  })
}
