// Converts the compiler's output to CommonJS, for each entry point that has a `require` condition. It serves the loaders
// that cannot require an ES module, such as Jest. The others match `module` or `module-sync`, so a program that mixes
// `import` and `require` has one copy of the SDK.

import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join, posix } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build, transform } from 'esbuild'

/** The dependencies that have no CommonJS build. Each is bundled into dist/NAME.cjs. */
const ESM_ONLY = ['serialize-error']

const sdk = fileURLToPath(new URL('..', import.meta.url))
const read = (path) => readFileSync(join(sdk, path), 'utf8')
const write = (path, text) => writeFileSync(join(sdk, path), text)
const output = { platform: 'node', format: 'cjs', target: 'node26' }
const inMemory = { ...output, absWorkingDir: sdk, bundle: true, metafile: true, write: false, outdir: 'unused' }

/** Writes FILE.cjs beside FILE.js, so that the entry points share their modules and relative paths still apply. */
async function convert(file) {
  const { code } = await transform(read(file), {
    ...output,
    sourcefile: file,
    define: { 'import.meta.url': 'undefined' },
    // Jest does not support `import()` either.
    supported: { 'dynamic-import': false },
    logOverride: { 'empty-import-meta': 'error' }
  })
  const converted = (name) =>
    ESM_ONLY.includes(name)
      ? `./${posix.relative(dirname(file), `dist/${name}.cjs`)}`
      : name.replace(/^(\..*)\.js$/, '$1.cjs')
  const linked = code.replace(/\brequire\("([^"]+)"\)/g, (_, name) => `require("${converted(name)}")`)
  write(file.replace(/js$/, 'cjs'), `"use strict";\n${linked}`)
}

/** Bundles a dependency under the licences of the packages that it consists of. */
async function bundle(name) {
  const { metafile, outputFiles } = await build({ ...inMemory, entryPoints: [name] })
  const packages = new Set(Object.keys(metafile.inputs).map((path) => /.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)[0]))
  const notices = [...packages].map((directory) => {
    const { name, version } = JSON.parse(read(join(directory, 'package.json')))
    const licence = readdirSync(join(sdk, directory)).find((file) => /^licen[cs]e/i.test(file))
    return `/*! ${name} ${version}\n\n${read(join(directory, licence))}*/\n`
  })
  write(`dist/${name}.cjs`, notices.join('') + outputFiles[0].text)
}

/** Re-exports the ES module's declarations. In a copy, each class with private members would be another type. */
function declare(entry) {
  const reason = 'With `--module node16`, TypeScript reports this import, but resolves it.'
  write(entry.require.types, `// @ts-ignore ${reason}\nexport * from './${basename(entry.default)}'\n`)
}

const entries = Object.values(JSON.parse(read('package.json')).exports).filter((entry) => entry.require)
const entryPoints = entries.map((entry) => entry.default)
// Only lists the modules that the entry points load.
const { metafile } = await build({ ...inMemory, entryPoints, format: 'esm', packages: 'external' })

for (const name of readdirSync(join(sdk, 'dist'), { recursive: true })) {
  if (/\.c[jt]s$/.test(name)) rmSync(join(sdk, 'dist', name))
}
await Promise.all([...Object.keys(metafile.inputs).map(convert), ...ESM_ONLY.map(bundle)])
entries.forEach(declare)
