// Packs the archives of a Mac, with a script in place of the binary, and shares one lockfile between two platforms.

import assert from 'node:assert/strict'
import { cpSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { before, test } from 'node:test'

import { dist, env, pgBossArchive, platformPackage, run, unpackRelease, version } from '../support/archives.mjs'
import { blocks } from '../support/page.mjs'
import { writeProject } from '../support/project.mjs'
import { repository, temporaryDirectory } from '../support/server.mjs'
import { startRegistry } from '../support/registry.mjs'

const checkout = temporaryDirectory()
const macDist = join(checkout, 'dist')

before(async () => {
  for (const name of readdirSync(repository).filter((name) => !['dist', 'scripts'].includes(name))) {
    if (/^[A-Z]|^(docs|packaging)$/.test(name))
      cpSync(join(repository, name), join(checkout, name), { recursive: true })
    else symlinkSync(join(repository, name), join(checkout, name))
  }
  const scripts = join(checkout, 'scripts')
  cpSync(join(repository, 'scripts'), scripts, { recursive: true, filter: (path) => basename(path) !== 'node_modules' })
  const stubs = {
    millpond: `echo millpond ${version}`,
    build: 'echo "$PWD/scripts/millpond"',
    rustc: 'echo host: aarch64-apple-darwin',
    cargo: `echo millpond-cli@${version}`,
    readelf: 'echo a Mac has no readelf >&2; exit 127',
    // The SDK is built already, and other tests are using it.
    'node-modules': '',
    npm: ''
  }
  for (const [name, body] of Object.entries(stubs)) {
    writeFileSync(join(scripts, name), `#!/bin/sh\n${body}\n`, { mode: 0o755 })
  }
  const target = resolve(repository, env.CARGO_TARGET_DIR ?? 'target')
  const { stderr } = await run(
    checkout,
    'env',
    `PATH=${scripts}:${env.PATH}`,
    `CARGO_TARGET_DIR=${target}`,
    'scripts/dist'
  )
  assert.doesNotMatch(stderr, /readelf/)
})

test('a Mac gets a release archive and a wheel of the binary', async () => {
  const release = await unpackRelease(macDist)
  assert.equal(basename(release), `millpond-${version}-aarch64-apple-darwin`)
  assert.equal((await run(release, './millpond')).stdout, `millpond ${version}\n`)
  assert.ok(readdirSync(macDist).includes(`millpond_bin-${version}-py3-none-macosx_11_0_arm64.whl`))
})

test('packing the same files again gives the same npm archive, so lockfiles stay valid', () => {
  assert.deepEqual(readFileSync(join(macDist, basename(pgBossArchive))), readFileSync(pgBossArchive))
})

test("the documented install survives `npm ci` on another platform, and the SDK finds that platform's binary", async (t) => {
  const page = readFileSync(join(repository, 'docs/operations/install.md'), 'utf8')
  const commands = blocks(page, 'sh').find((block) => block.startsWith('npm install'))
  assert.ok(readFileSync(join(repository, 'README.md'), 'utf8').includes(commands))
  const [sdk, binary] = commands.replaceAll('/path/to/millpond/dist', '"$0"').split('\n')
  const project = writeProject({ 'package.json': {} })
  const runOnline = await startRegistry(t)
  const installed = () => readdirSync(join(project, 'node_modules')).filter((name) => name.startsWith('millpond'))

  await runOnline(project, 'sh', '-euc', `${sdk}\n${binary}`, dist)
  await runOnline(project, 'sh', '-euc', binary, macDist)
  assert.deepEqual(installed(), ['millpond', platformPackage])

  await runOnline(project, 'npm', 'ci', '--os=darwin', '--cpu=arm64')
  assert.deepEqual(installed(), ['millpond', 'millpond-darwin-arm64'])
  const script = `
    Object.defineProperties(process, { platform: { value: 'darwin' }, arch: { value: 'arm64' } })
    console.log((await import('./node_modules/millpond/dist/attached/binary.js')).binaryPath())`
  const { stdout } = await run(project, process.execPath, '--input-type=module', '-e', script)
  assert.equal(stdout, `${project}/node_modules/millpond-darwin-arm64/millpond\n`)
})
