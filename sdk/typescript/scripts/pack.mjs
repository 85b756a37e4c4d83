// Packs the built SDK, and a millpond binary for this machine, into two npm archives.

import { execFileSync } from 'node:child_process'
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

if (process.argv.length !== 5) {
  console.error('usage: node scripts/pack.mjs BINARY LICENSE_FILE OUTPUT_DIRECTORY')
  process.exit(2)
}
const [binary, licenseFile, output] = process.argv.slice(2).map((path) => resolve(path))
const sdk = resolve(import.meta.dirname, '..')
const manifest = JSON.parse(readFileSync(join(sdk, 'package.json'), 'utf8'))
const { version, license } = manifest

const binaryVersion = execFileSync(binary, ['--version'], { encoding: 'utf8' }).trim()
if (binaryVersion !== `millpond ${version}`) {
  console.error(`the binary is ${binaryVersion}, but package.json has version ${version}`)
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

const platformPackage = `millpond-${process.platform}-${process.arch}`
mkdirSync(output, { recursive: true })
pack(
  {
    name: platformPackage,
    version,
    description: `The Millpond server and CLI for ${process.platform} on ${process.arch}`,
    license,
    os: [process.platform],
    cpu: [process.arch],
    ...(process.platform === 'linux' && { libc: ['glibc'] }),
    preferUnplugged: true
  },
  { millpond: binary }
)
// Neither name is published. npm would install an entry of optionalDependencies from the registry, whoever owns
// the name there, but it never installs an optional peer.
pack(
  {
    ...manifest,
    scripts: undefined,
    devDependencies: undefined,
    peerDependencies: { ...manifest.peerDependencies, [platformPackage]: version },
    peerDependenciesMeta: { ...manifest.peerDependenciesMeta, [platformPackage]: { optional: true } }
  },
  { dist: join(sdk, 'dist'), 'README.md': join(sdk, 'README.md') }
)
