// The licence notices of what the archives bundle. The Python SDK's tests check the wheels.

import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { dist, platformArchive, run, sdkArchive } from '../support/archives.mjs'
import { repository } from '../support/server.mjs'

const NOTICES = 'THIRD-PARTY-NOTICES.txt'
const read = (path) => readFileSync(join(repository, path), 'utf8')
const extract = async (archive, path) => (await run(dist, 'tar', '-xzOf', archive, '--occurrence', path)).stdout
const crates = (text, pattern) => [...text.matchAll(pattern)].map(([, name, version]) => `${name} ${version}`)

test('the notices name every third-party crate of the binary, and only locked versions', async () => {
  const options = '--frozen --package millpond-cli --edges normal,no-proc-macro --prefix none --color never'
  // The line of a workspace crate ends with its path, so it does not match.
  const linked = crates((await run(repository, 'cargo', 'tree', ...options.split(' '))).stdout, /^(\S+) v(\S+)$/gm)
  const locked = crates(read('Cargo.lock'), /^name = "(.*)"\nversion = "(.*)"\nsource/gm)
  const named = crates(read(NOTICES), /^Crate: (\S+) (\S+)$/gm)
  assert.ok(linked.length > 0)
  const stale = [...linked.filter((each) => !named.includes(each)), ...named.filter((each) => !locked.includes(each))]
  assert.deepEqual(stale, [], `run scripts/notices: ${NOTICES} is out of date for ${stale.join(', ')}`)
})

test('the archives of the binary carry the notices', async () => {
  const release = readdirSync(dist).find((name) => name.endsWith('.tar.gz'))
  assert.equal(await extract(release, release.replace('.tar.gz', `/${NOTICES}`)), read(NOTICES))
  assert.equal(await extract(platformArchive, `package/${NOTICES}`), read(NOTICES))
})

test("the SDK's archive carries the licence of each package that it bundles", async () => {
  for (const name of JSON.parse(await extract(sdkArchive, 'package/package.json')).bundleDependencies) {
    assert.match(await extract(sdkArchive, `package/node_modules/${name}/LICENSE.md`), /Copyright/)
  }
  const bundle = await extract(sdkArchive, 'package/dist/serialize-error.cjs')
  const sources = [...bundle.matchAll(/^\/\/ .*node_modules\/([^/]+)/gm)]
  assert.ok(sources.length > 0)
  for (const [, name] of sources) assert.match(bundle, new RegExp(`/\\*! ${name} [^*]+Copyright`))
})
