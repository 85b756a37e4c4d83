import { existsSync, readFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'

import { run } from './archives.mjs'
import { problem, startMock } from './mock.mjs'
import { writeProject } from './project.mjs'
import { temporaryDirectory } from './server.mjs'

const sdk = resolve(import.meta.dirname, '../..')
const { packages } = JSON.parse(readFileSync(join(sdk, 'package-lock.json'), 'utf8'))

/**
 * Starts an npm registry with the SDK's locked packages; those of other platforms are empty. Returns a function like
 * `run` whose npm uses it.
 */
export async function startRegistry(t) {
  const registry = await startMock(t, async ({ url }, response) => {
    const [name, path] = decodeURIComponent(url.slice(1)).split('/-/')
    const paths = Object.keys(packages).filter((each) => each.endsWith(`node_modules/${name}`))
    if (paths.length === 0) return problem(response, 404, 'not_found')
    const manifest = (each) => ({ ...packages[each], name, dist: { tarball: `${registry.url}/${name}/-/${each}` } })
    response.setHeader('cache-control', 'max-age=3600')
    if (!path)
      return { name, versions: Object.fromEntries(paths.map((each) => [packages[each].version, manifest(each)])) }

    const isInstalled = existsSync(join(sdk, path, 'package.json'))
    const directory = isInstalled ? join(sdk, path) : writeProject({ 'package.json': manifest(path) })
    // npm also accepts an archive that is not compressed.
    const archive = join(temporaryDirectory(), 'package.tar')
    await run(
      dirname(directory),
      'tar',
      '-cf',
      archive,
      '--exclude=node_modules',
      '--exclude=*.map',
      basename(directory)
    )
    response.end(await readFile(archive))
  })
  const settings = [`registry=${registry.url}`, 'offline=false', 'ignore_scripts=false']
  return (cwd, ...command) => run(cwd, 'env', ...settings.map((setting) => `npm_config_${setting}`), ...command)
}
