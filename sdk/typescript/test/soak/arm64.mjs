// Smoke-tests the archives for Linux arm64 under qemu-user.

import assert from 'node:assert/strict'
import { chmodSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { assertDemoRuns } from '../release/demo.mjs'
import { assertJobSurvivesKill } from '../release/restart.mjs'
import { dist, offlineProject, run, unpackRelease, version } from '../support/archives.mjs'
import { startPostgres } from '../support/postgres.mjs'
import { writeProject } from '../support/project.mjs'

const archives = process.arch === 'arm64' ? dist : join(dist, 'aarch64-unknown-linux-gnu')
const binary = join(await unpackRelease(archives), 'millpond')
// Without a library directory, qemu can run only a static binary.
const program = join(writeProject({ millpond: `#!/bin/sh\nexec qemu-aarch64 '${binary}' "$@"\n` }), 'millpond')
chmodSync(program, 0o755)

test('the server runs on SQLite', (t) => assertJobSurvivesKill(t, { program }))

test('the server runs on PostgreSQL, reached by name', async (t) => {
  const postgres = await startPostgres()
  t.after(() => postgres.stop())
  await assertJobSurvivesKill(t, { program, databaseUrl: postgres.url.replace('127.0.0.1', 'localhost') })
})

test('the demo runs', (t) => assertDemoRuns(t, program))

test('the npm archive has the same binary, for Linux arm64', async () => {
  const project = await offlineProject()
  // npm would refuse another platform's package.
  await run(project, 'npm', 'install', '--force', join(archives, `millpond-linux-arm64-${version}.tgz`))
  const installed = (name) => readFileSync(join(project, 'node_modules/millpond-linux-arm64', name))
  const { os, cpu } = JSON.parse(installed('package.json'))
  assert.deepEqual([os, cpu], [['linux'], ['arm64']])
  assert.ok(installed('millpond').equals(readFileSync(binary)))
})
