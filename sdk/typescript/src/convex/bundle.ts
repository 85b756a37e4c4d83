/** Builds the modules of a `convex/` folder, with the project's own `convex` package, into one ES module. */

import type * as esbuild from 'esbuild'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'

import { buildFailed, buildOnce, buildOnChange, ENTRY, locate, type OnBuild } from '../app/bundler.js'
import { withSourceRoot } from '../app/host/thread/source-map.js'
import { FOLDER, hasFunctions } from './project.js'
import { componentWarning } from './unsupported.js'

/** The stand-ins for NotusBase's modules and for generated code. */
const SUPPLIED = fileURLToPath(new URL('./modules', import.meta.url))
const ALIASES: Record<string, string> = {
  'notusbase-modules/queue': 'queue.js',
  'notusbase-modules/queue/schema': 'schema.js'
}
const GENERATED = /(?:^|\/)_generated\/(api|server)(?:\.js)?$/
/** A name with a second dot, as tests, declarations and config files have, is not a module. */
const MODULE = /^[^.#]+\.(?:[cm]?[jt]s|[jt]sx)$/
/** Marks a lookup by the plugin itself, which it must not handle again. */
const NESTED = Symbol('nested')

export interface Build {
  bundle: string
  warnings: string[]
}

/** Throws a `UsageError` that names the file and line. */
export function build(directory: string): Promise<Build> {
  return buildOnce(directory, functionsPlugin)
}

/** Builds now, and again whenever a module is added, changed or removed. Returns a function that stops. */
export function watch(directory: string, onBuild: OnBuild<Build>): Promise<() => Promise<void>> {
  return buildOnChange(directory, functionsPlugin, onBuild)
}

function functionsPlugin(directory: string, root: string, onBuild: OnBuild<Build>): esbuild.Plugin {
  return {
    name: 'functions',
    setup(plugin) {
      const find = (path: string, resolveDir: string) =>
        plugin.resolve(path, { resolveDir, kind: 'import-statement', pluginData: NESTED })

      plugin.onResolve({ filter: /^app$/ }, ({ kind }) =>
        kind === 'entry-point' ? { path: 'app', namespace: ENTRY } : undefined
      )
      plugin.onLoad({ filter: /^app$/, namespace: ENTRY }, async () => {
        // The watched directories let `dev` recover once the problem is fixed.
        const refuse = (text: string) => ({
          errors: [{ text }],
          watchDirs: [root, join(root, 'node_modules')]
        })
        if (!hasFunctions(root)) return refuse(`${root} has no ${FOLDER}/ folder`)
        if ((await find('convex/values', root)).errors.length === 0) return entryPoint(root)
        return refuse(`the convex package is not installed in ${root}: run \`npm install convex\``)
      })
      plugin.onResolve({ filter: /^notusbase-modules(\/|$)/ }, ({ path }) => {
        const file = ALIASES[path]
        if (file !== undefined) return { path: join(SUPPLIED, file) }
        return { errors: [{ text: `cannot import "${path}": only NotusBase's queue module is supported` }] }
      })
      plugin.onResolve({ filter: /^convex\// }, ({ path, importer, pluginData }) =>
        pluginData !== NESTED && dirname(importer) === SUPPLIED ? find(path, root) : undefined
      )
      plugin.onResolve({ filter: GENERATED }, async ({ path, importer, resolveDir, pluginData }) => {
        if (pluginData === NESTED) return undefined
        const name = GENERATED.exec(path)?.[1]
        const text = name === 'api' && componentWarning(readFileSync(importer, 'utf8'))
        const warnings = text ? [{ text }] : []
        // Without a path in the result, esbuild resolves the project's own file.
        if ((await find(path, resolveDir)).errors.length === 0) return { warnings }
        return { path: join(SUPPLIED, `${name}.js`), warnings }
      })
      plugin.onEnd(({ errors, warnings, outputFiles }) => {
        const describe = (message: esbuild.Message) => locate(directory, message)
        const output = outputFiles?.[0]
        if (errors.length > 0 || !output) return onBuild(buildFailed(errors.map(describe)))
        return onBuild({ bundle: withSourceRoot(output.text, root), warnings: warnings.map(describe) })
      })
    }
  }
}

/** Returns a module with the exports that `Bundle` in `functions.ts` describes. */
function entryPoint(root: string): esbuild.OnLoadResult {
  const folder = join(root, FOLDER)
  const watchDirs = [folder]
  const files = new Map<string, string>()
  const errors: esbuild.PartialMessage[] = []
  // The loop also visits the directories that it appends.
  for (const directory of watchDirs) {
    for (const name of readdirSync(directory).sort()) {
      if (/^(\.|_generated$|node_modules$)/.test(name)) continue
      const file = join(directory, name)
      if (statSync(file, { throwIfNoEntry: false })?.isDirectory()) watchDirs.push(file)
      else if (MODULE.test(name)) {
        const path = relative(folder, file).replace(/\.\w+$/, '')
        if (files.has(path)) errors.push({ text: `${files.get(path)} and ${file} are both the module ${path}` })
        files.set(path, file)
      }
    }
  }
  const modules = [...files.keys()].map((path, index) => `[${JSON.stringify(path)}, module${index}]`)
  const contents = [
    ...[...files.values()].map((file, index) => `import * as module${index} from ${JSON.stringify(file)}`),
    `export const modules = [${modules.join(', ')}]`,
    "export { version } from 'convex'",
    "export { getFunctionName } from 'convex/server'",
    "export { convexToJson, jsonToConvex } from 'convex/values'"
  ].join('\n')
  return { contents, resolveDir: root, watchDirs, errors }
}
