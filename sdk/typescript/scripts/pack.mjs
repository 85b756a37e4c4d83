// Packs the built SDK and a millpond binary into two npm archives.

import { execFileSync } from 'node:child_process'
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

if (process.argv.length !== 8) {
  console.error('usage: node scripts/pack.mjs VERSION PLATFORM ARCH BINARY LICENSE_FILE OUTPUT_DIRECTORY')
  process.exit(2)
}
const [version, platform, arch, ...paths] = process.argv.slice(2)
const [binary, licenseFile, output] = paths.map((path) => resolve(path))
const sdk = resolve(import.meta.dirname, '..')
const manifest = JSON.parse(readFileSync(join(sdk, 'package.json'), 'utf8'))

if (manifest.version !== version) {
  console.error(`the binary has version ${version}, but package.json has ${manifest.version}`)
  process.exit(1)
}

/** Writes an archive with this package.json. `files` maps names in the archive to paths. */
function pack(packageJson, files) {
  const stage = mkdtempSync(join(tmpdir(), 'millpond-pack-'))
  try {
    for (const [name, path] of Object.entries({ LICENSE: licenseFile, ...files })) {
      cpSync(path, join(stage, name), { recursive: true, dereference: true })
    }
    if (packageJson.bin) chmodSync(join(stage, packageJson.bin.millpond), 0o755)
    writeFileSync(join(stage, 'package.json'), `${JSON.stringify(packageJson, null, 2)}\n`)
    const args = ['pack', '--offline', '--loglevel=error', '--pack-destination', output]
    execFileSync('npm', args, { cwd: stage, stdio: 'inherit' })
  } finally {
    rmSync(stage, { recursive: true })
  }
}

mkdirSync(output, { recursive: true })
pack(
  {
    name: `millpond-${platform}-${arch}`,
    version,
    description: `The Millpond server and CLI for ${platform} on ${arch}`,
    license: manifest.license,
    os: [platform],
    cpu: [arch],
    preferUnplugged: true
  },
  { millpond: binary }
)
// The SDK's archive lists every platform, so that one copy of it serves them all.
const platformPackages = ['linux-x64', 'linux-arm64', 'darwin-x64', 'darwin-arm64'].map((name) => `millpond-${name}`)
const peers = (value) => Object.fromEntries(platformPackages.map((name) => [name, value]))
// No name is published. npm would install an entry of optionalDependencies from the registry, whoever owns
// the name there, but it never installs an optional peer.
pack(
  {
    ...manifest,
    scripts: undefined,
    devDependencies: undefined,
    peerDependencies: { ...manifest.peerDependencies, ...peers(version) },
    peerDependenciesMeta: { ...manifest.peerDependenciesMeta, ...peers({ optional: true }) }
  },
  { dist: join(sdk, 'dist'), 'README.md': join(sdk, 'README.md') }
)
