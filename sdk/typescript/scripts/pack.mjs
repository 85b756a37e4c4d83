// Packs npm archives: the built SDK, the adapter under the name pg-boss, and a millpond binary for Linux if one is given.

import { execFileSync } from 'node:child_process'
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

if (![5, 7].includes(process.argv.length)) {
  console.error('usage: node scripts/pack.mjs VERSION LICENSE_FILE OUTPUT_DIRECTORY [ARCH LINUX_BINARY]')
  process.exit(2)
}
const [version, licenseFile, directory, arch, binary] = process.argv.slice(2)
const output = resolve(directory)
const sdk = resolve(import.meta.dirname, '..')
const readManifest = (folder) => JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
const manifest = readManifest(sdk)

if (manifest.version !== version) {
  console.error(`the binary has version ${version}, but package.json has ${manifest.version}`)
  process.exit(1)
}

const json = (value) => `${JSON.stringify(value, null, 2)}\n`

/** Writes an archive with this package.json. `copies` maps names in the archive to paths, and `texts` to contents. */
function pack(packageJson, copies, texts = {}) {
  const stage = mkdtempSync(join(tmpdir(), 'millpond-pack-'))
  try {
    for (const [name, path] of Object.entries({ LICENSE: licenseFile, ...copies })) {
      cpSync(path, join(stage, name), { recursive: true, dereference: true })
    }
    for (const [name, text] of Object.entries({ 'package.json': json(packageJson), ...texts })) {
      writeFileSync(join(stage, name), text)
    }
    if (packageJson.bin) chmodSync(join(stage, packageJson.bin.millpond), 0o755)
    const args = ['pack', '--offline', '--loglevel=error', '--pack-destination', output]
    execFileSync('npm', args, { cwd: stage, stdio: 'inherit' })
  } finally {
    rmSync(stage, { recursive: true })
  }
}

/**
 * Declares a dependency on other archives. No name is published: npm would install a dependency or a required peer
 * from the registry, whoever owns the name there, but it never installs an optional peer.
 */
function optionalPeers(names, { peerDependencies, peerDependenciesMeta } = {}) {
  const each = (value) => Object.fromEntries(names.map((name) => [name, value]))
  return {
    peerDependencies: { ...peerDependencies, ...each(version) },
    peerDependenciesMeta: { ...peerDependenciesMeta, ...each({ optional: true }) }
  }
}

function packBinary() {
  const description = `The Millpond server and CLI for Linux on ${arch}`
  const platform = { os: ['linux'], cpu: [arch], preferUnplugged: true }
  pack(
    { name: `millpond-linux-${arch}`, version, description, license: manifest.license, ...platform },
    { millpond: binary }
  )
}

/**
 * pnpm fails an install in which a dependency has a script that the project has not approved. esbuild works without
 * its script, so the archive contains esbuild's library and depends on esbuild's binary packages itself.
 */
function packSdk() {
  const inside = 'node_modules/esbuild'
  const esbuild = readManifest(join(sdk, inside))
  const library = [esbuild.main, 'LICENSE.md'].map((name) => [join(inside, name), join(sdk, inside, name)])
  const { name, license, main } = esbuild
  pack(
    {
      ...manifest,
      scripts: undefined,
      devDependencies: undefined,
      dependencies: { ...manifest.dependencies, esbuild: esbuild.version },
      bundleDependencies: ['esbuild'],
      optionalDependencies: esbuild.optionalDependencies,
      // Every platform is listed, so that one copy of the archive serves them all.
      ...optionalPeers(['millpond-linux-x64', 'millpond-linux-arm64'], manifest)
    },
    { dist: join(sdk, 'dist'), 'README.md': join(sdk, 'README.md'), ...Object.fromEntries(library) },
    { [join(inside, 'package.json')]: json({ name, version: esbuild.version, license, main }) }
  )
}

/** For libraries that import `pg-boss` and check its version, which is the one that the adapter is tested against. */
function packPgBoss() {
  const source = "export * from 'millpond/pg-boss'\n"
  pack(
    {
      name: 'pg-boss',
      version: manifest.devDependencies['pg-boss'],
      description: "Millpond's pg-boss adapter under the name pg-boss. Not a release of pg-boss.",
      license: manifest.license,
      // Keeps a mistaken `npm publish` from taking pg-boss's place in a company's registry.
      private: true,
      type: 'module',
      main: 'index.js',
      types: 'index.d.ts',
      engines: manifest.engines,
      ...optionalPeers(['millpond'])
    },
    {},
    { 'index.js': source, 'index.d.ts': source }
  )
}

mkdirSync(output, { recursive: true })
if (binary) packBinary()
packSdk()
packPgBoss()
