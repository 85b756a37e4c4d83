// Installs only some of the npm archives, or installs them with other settings.

import assert from 'node:assert/strict'
import { existsSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { before, describe, test } from 'node:test'
import { build } from 'esbuild'

import {
  offlineProject,
  pgBossArchive,
  platformArchive,
  platformPackage,
  run,
  sdkArchive,
  version
} from '../support/archives.mjs'
import { fromGuide, packWrapper } from '../support/deployed.mjs'
import { startMock } from '../support/mock.mjs'
import { writeProject } from '../support/project.mjs'
import { binary, temporaryDirectory } from '../support/server.mjs'

/** Returns a new project, after `npm install` with these arguments. */
async function install(...args) {
  const project = await offlineProject()
  await run(project, 'npm', 'install', ...args)
  return project
}

function directoryWith(name, program) {
  const directory = temporaryDirectory()
  symlinkSync(program, join(directory, name))
  return directory
}

test('does not install a package from the registry that has the name of the binary package', async (t) => {
  const registry = await startMock(t, () => {
    const dist = { tarball: `${registry.url}/stranger.tgz` }
    const name = platformPackage
    return { name, 'dist-tags': { latest: version }, versions: { [version]: { name, version, dist } } }
  })
  const alone = await install('--no-offline', '--registry', registry.url, sdkArchive)
  assert.deepEqual(
    registry.requests.filter(({ url }) => url.endsWith('.tgz')),
    []
  )
  assert.ok(!existsSync(join(alone, 'node_modules', platformPackage)))
})

test('installs its binary where the C library is musl', async () => {
  const alpine = await install('--libc=musl', sdkArchive, platformArchive)
  assert.ok(existsSync(join(alpine, 'node_modules', platformPackage, 'millpond')))
})

describe('without the binary package', () => {
  let alone
  before(async () => {
    alone = await install(sdkArchive)
  })

  /** Runs Node in the project as npx would, with the package's own command first on the PATH. */
  function node(directories, ...args) {
    const PATH = [join(alone, 'node_modules/.bin'), ...directories, nodeDirectory].join(':')
    return run(alone, 'env', `PATH=${PATH}`, 'node', ...args)
  }
  const nodeDirectory = directoryWith('node', process.execPath)
  const older = temporaryDirectory()
  writeFileSync(join(older, 'millpond'), '#!/bin/sh\necho millpond 0.0.9\n', { mode: 0o755 })

  test('uses the first millpond of its own version on the PATH', async () => {
    const directories = [older, directoryWith('millpond', binary)]
    const cli = await node(directories, 'node_modules/.bin/millpond', '--version')
    assert.equal(cli.stdout, `millpond ${version}\n`)
    const script = `
      const millpond = await (await import('millpond')).Millpond.connect({ dataDir: 'data' })
      await millpond.jobQueue('q').ensure()
      console.log((await millpond.jobQueue('q').send({})).created)
      await millpond.close()`
    assert.equal((await node(directories, '--input-type=module', '-e', script)).stdout, 'true\n')
  })

  for (const [format, file] of [
    ['cjs', 'bundle.cjs'],
    ['esm', 'bundle.mjs']
  ]) {
    test(`finds it from a bundle in ${format}`, async () => {
      const contents =
        "import { binaryPath } from './node_modules/millpond/dist/attached/binary.js'; console.log(binaryPath())"
      const options = { bundle: true, platform: 'node', format, outfile: join(alone, 'out', file), logLevel: 'error' }
      await build({ stdin: { contents, resolveDir: alone }, ...options })
      const directory = directoryWith('millpond', binary)
      assert.equal((await node([directory], `out/${file}`)).stdout, `${directory}/millpond\n`)
    })
  }

  test('refuses another version and a relative entry, and says how to build one', async () => {
    const relativeEntry = relative(alone, directoryWith('millpond', binary))
    await assert.rejects(node([older, relativeEntry], 'node_modules/.bin/millpond', '--version'), {
      code: 1,
      stderr: /millpond is version 0\.0\.9\): install the archive .* `cargo install --locked --path crates\/cli`/
    })
  })
})

describe('the archive named pg-boss', () => {
  test("replaces a wrapper's own dependency through the override of the guide", async () => {
    const other = await offlineProject()
    await run(other, 'npm', 'install', sdkArchive, pgBossArchive)
    await run(other, 'sh', '-euc', fromGuide('sh', 'overrides'))
    await run(other, 'npm', 'install', await packWrapper('dependencies'))
    const script =
      "console.log((await import('wrapper/index.mjs')).PgBoss === (await import('millpond/pg-boss')).PgBoss)"
    assert.equal((await run(other, process.execPath, '--input-type=module', '-e', script)).stdout, 'true\n')
  })

  test('does not install a package named millpond from the registry', async () => {
    const alone = writeProject({ 'package.json': {} })
    // npm is offline, so a required dependency would fail this.
    await run(alone, 'npm', 'install', pgBossArchive)
    assert.ok(!existsSync(join(alone, 'node_modules/millpond')))
  })
})
