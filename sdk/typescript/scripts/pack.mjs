// Packs the built SDK, and a millpond binary for Linux if one is given, into npm archives.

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
if (binary) {
  const description = `The Millpond server and CLI for Linux on ${arch}`
  const platform = { os: ['linux'], cpu: [arch], preferUnplugged: true }
  pack(
    { name: `millpond-linux-${arch}`, version, description, license: manifest.license, ...platform },
    { millpond: binary }
  )
}
// The SDK's archive lists every platform, so that one copy of it serves them all.
const platformPackages = ['millpond-linux-x64', 'millpond-linux-arm64']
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
