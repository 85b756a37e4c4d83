// Bundles an application with esbuild, and runs the output after its project is deleted.

import assert from 'node:assert/strict'
import {
  chmodSync,
  copyFileSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { join } from 'node:path'
import { before, describe, test } from 'node:test'
import { build } from 'esbuild'

import { offlineProject, platformArchive, platformPackage, run, sdkArchive } from '../support/archives.mjs'
import { application, assertAdvisesCopy, assertWorks, fromGuide, runDeployed } from '../support/deployed.mjs'
import { writeProject } from '../support/project.mjs'
import { temporaryDirectory } from '../support/server.mjs'

const built = temporaryDirectory()
const binary = join(built, 'node_modules', platformPackage, 'millpond')

before(async () => {
  const project = await offlineProject(writeProject(application()))
  await run(project, 'npm', 'install', sdkArchive, platformArchive)
  const [, js] = /--banner:js="(.*)"/.exec(fromGuide('sh', '--banner'))
  const shared = { entryPoints: [join(project, 'main.mjs')], bundle: true, platform: 'node', logLevel: 'silent' }
  for (const options of [
    { format: 'esm', outfile: join(built, 'main.mjs'), banner: { js } },
    { format: 'cjs', outfile: join(built, 'main.cjs'), minify: true }
  ]) {
    assert.deepEqual((await build({ ...shared, ...options })).warnings, [])
  }
  renameSync(join(project, 'node_modules'), join(built, 'node_modules'))
  rmSync(project, { recursive: true })
})

for (const file of ['main.mjs', 'main.cjs']) {
  /** Copies the bundle to `out` in a new directory. */
  function deploy() {
    const root = temporaryDirectory()
    const out = join(root, 'out')
    mkdirSync(out)
    copyFileSync(join(built, file), join(out, file))
    return { root, out, command: [process.execPath, join(out, file)] }
  }

  describe(file, () => {
    test('works jobs with the binary beside it, also when it is started through a link', async () => {
      const { root, out } = deploy()
      symlinkSync(binary, join(out, 'millpond'))
      symlinkSync(join(out, file), join(root, file))
      await assertWorks([process.execPath, join(root, file)])
    })

    test('works jobs with the binary package in a node_modules above it', async () => {
      const { root, command } = deploy()
      symlinkSync(join(built, 'node_modules'), join(root, 'node_modules'))
      await assertWorks(command)
    })

    test('names bundling and the remedy if the binary is missing, of another version or not executable', async () => {
      const { out, command } = deploy()
      await assertAdvisesCopy(command, out)
      await assertAdvisesCopy(['/usr/bin/env', 'NEXT_RUNTIME=nodejs', ...command], out, 'serverExternalPackages')
      writeFileSync(join(out, 'millpond'), '#!/bin/sh\necho millpond 0.0.9\n', { mode: 0o755 })
      await assertAdvisesCopy(command, out, `${out}/millpond is version 0.0.9`)
      chmodSync(join(out, 'millpond'), 0o644)
      await assertAdvisesCopy(command, out, `${out}/millpond is not executable`)
    })
  })
}

describe('copy-binary', () => {
  const command = [process.execPath, join(built, 'node_modules/millpond/dist/bin.js'), 'copy-binary']
  const older = join(temporaryDirectory(), 'millpond')
  const OLDER_SOURCE = '#!/bin/sh\necho millpond 0.0.9\n'
  writeFileSync(older, OLDER_SOURCE, { mode: 0o755 })

  test('completes a bundle as the guide shows', async () => {
    await run(built, ...fromGuide('sh', 'copy-binary').split('\n')[1].split(' '))
    const out = join(temporaryDirectory(), 'out')
    renameSync(join(built, 'out'), out)
    copyFileSync(join(built, 'main.cjs'), join(out, 'main.cjs'))
    await assertWorks([process.execPath, join(out, 'main.cjs')])
  })

  test("completes an output that has the SDK's own files, whose error names the command", async () => {
    const out = writeProject(application())
    const filter = (path) => !path.endsWith(platformPackage)
    cpSync(join(built, 'node_modules'), join(out, 'node_modules'), { recursive: true, filter })
    const main = [process.execPath, join(out, 'main.mjs')]
    await assert.rejects(runDeployed(main), { code: 1, stderr: /`npx --no millpond copy-binary DIR`/ })
    await run(built, ...command, out)
    await assertWorks(main)
  })

  test('replaces a link without changing its target', async () => {
    const out = temporaryDirectory()
    symlinkSync(older, join(out, 'millpond'))
    await run(built, ...command, out)
    assert.ok(readFileSync(join(out, 'millpond')).equals(readFileSync(binary)))
    assert.ok(readFileSync(older, 'utf8') === OLDER_SOURCE)
  })

  test('leaves no file after invalid arguments, a binary of another version or a failed copy', async () => {
    const out = temporaryDirectory()
    for (const args of [[], [''], ['a', 'b'], ['a', '--force']])
      await assert.rejects(run(out, ...command, ...args), { code: 2, stderr: /copy-binary --help/ })
    await assert.rejects(run(out, 'env', `MILLPOND_BINARY=${older}`, ...command, 'a'), {
      code: 1,
      stderr: /is version 0\.0\.9: unset MILLPOND_BINARY/
    })
    mkdirSync(join(out, 'millpond'))
    await assert.rejects(run(out, ...command, '.'), { code: 1, stderr: /EISDIR/ })
    assert.deepEqual(readdirSync(out), ['millpond'])
  })
})
