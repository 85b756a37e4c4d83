// The archives that `make dist` wrote, unpacked or installed outside the checkout.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'

import { repository, temporaryDirectory } from './server.mjs'

const sdk = join(repository, 'sdk/typescript')
const manifest = JSON.parse(readFileSync(join(sdk, 'package.json'), 'utf8'))

export const { version } = manifest
export const dist = join(repository, 'dist')
export const platformPackage = `millpond-${process.platform}-${process.arch}`
export const sdkArchive = join(dist, `millpond-${version}.tgz`)
export const platformArchive = join(dist, `${platformPackage}-${version}.tgz`)
export const pgBossVersion = manifest.devDependencies['pg-boss']
export const pgBossArchive = join(dist, `pg-boss-${pgBossVersion}.tgz`)

/** A user's environment: without the settings that `npm test` passes down, and without the binary of the checkout. */
export const env = {
  ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(npm_|MILLPOND_BINARY$)/i.test(name))),
  npm_config_cache: temporaryDirectory(),
  npm_config_offline: 'true',
  npm_config_audit: 'false',
  npm_config_fund: 'false',
  // Otherwise npm runs the build scripts of the linked packages.
  npm_config_ignore_scripts: 'true',
  npm_config_update_notifier: 'false',
  npm_config_noproxy: '127.0.0.1'
}

export const run = (cwd, command, ...args) => promisify(execFile)(command, args, { cwd, env })

/**
 * Returns a project in which `npm install ARCHIVES` and then `npx tsx` work offline with `env`: it declares the SDK's
 * third-party dependencies and tsx as links to the checkout's copies.
 */
export async function offlineProject(project = temporaryDirectory()) {
  const file = join(project, 'package.json')
  const own = existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : {}
  // The archive contains esbuild's library, and needs only its binary.
  const names = Object.keys(manifest.dependencies).filter((name) => name !== 'esbuild')
  names.push(`@esbuild/${process.platform}-${process.arch}`, 'tsx')
  const links = Object.fromEntries(names.map((name) => [name, `file:${join(sdk, 'node_modules', name)}`]))
  await writeFile(file, JSON.stringify({ ...own, dependencies: { ...own.dependencies, ...links } }))
  return project
}

/** Verifies the checksums in `directory` and unpacks its release archive. Returns the unpacked directory. */
export async function unpackRelease(directory = dist) {
  await run(directory, 'sha256sum', '--check', 'SHA256SUMS')
  const [archive, ...others] = readdirSync(directory).filter((name) => name.endsWith('.tar.gz'))
  assert.deepEqual(others, [])
  const parent = temporaryDirectory()
  await run(parent, 'tar', '-xzf', join(directory, archive))
  return join(parent, archive.replace('.tar.gz', ''))
}
