// The repository's root package.json, which lets a Git URL install the SDK.

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'

import { run } from '../support/archives.mjs'
import { repository } from '../support/server.mjs'

const sdk = join(repository, 'sdk/typescript')

test("the root package.json follows the SDK's", () =>
  run(sdk, process.execPath, 'scripts/root-manifest.mjs', '--check'))

test('the root package.json decides neither the module type nor an import of any script', async () => {
  assert.equal(JSON.parse(readFileSync(join(repository, 'package.json'), 'utf8')).type, undefined)
  const inOwnPackage = (path) =>
    path !== '.' && (existsSync(join(repository, path, 'package.json')) || inOwnPackage(dirname(path)))
  // Node resolves a package's own name to that package, before it searches node_modules.
  const pattern = String.raw`(from |import[ (]|require\()['"]millpond['"/]`
  const { stdout } = await run(repository, 'git', 'grep', '-lE', pattern, '--', '*.[jt]s', '*.[cm][jt]s')
  const importers = stdout.trimEnd().split('\n')
  assert.deepEqual(
    importers.filter((file) => !inOwnPackage(file)),
    []
  )
})
