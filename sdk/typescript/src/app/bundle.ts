/** Builds a project into one ES module with esbuild. */

import { realpath } from 'node:fs/promises'
import { join, relative, resolve } from 'node:path'
import * as esbuild from 'esbuild'

import { messageOf } from '../errors.js'
import { UsageError } from './command.js'
import { CONFIG_FILES } from './config/files.js'
import { loadProject, type Project } from './config/index.js'

const BUNDLE_BYTES_MAX = 8 * 1024 * 1024
const ERRORS_SHOWN_MAX = 10
/** The namespace of the generated entry point. */
const ENTRY = 'millpond'
/** Lets bundled CommonJS packages load Node's built-in modules. */
const BANNER =
  "import { createRequire as __millpondCreateRequire } from 'node:module'; const require = __millpondCreateRequire(import.meta.url);"

export interface Build {
  project: Project
  bundle: string
  /** Those of the config file and of the code. */
  warnings: string[]
}

/** Loads and bundles the project. Throws a {@link UsageError} that names the file and the key or line. */
export async function build(directory: string): Promise<Build> {
  const result = await new Promise<Build | UsageError>((resolve, reject) => {
    // A failed build resolves with our error before esbuild rejects with its own.
    options(directory, resolve).then(esbuild.build).catch(reject)
  })
  if (result instanceof UsageError) throw result
  return result
}

/** Builds now, and again whenever the config file or a bundled file changes. Returns a function that stops. */
export async function watch(directory: string, onBuild: OnBuild): Promise<() => Promise<void>> {
  const context = await esbuild.context(await options(directory, onBuild))
  await context.watch()
  return () => context.dispose()
}

/** The next build waits for the returned promise. */
type OnBuild = (result: Build | UsageError) => void | Promise<void>

async function options(directory: string, onBuild: OnBuild): Promise<esbuild.BuildOptions> {
  // Paths in the bundle are relative to this directory, so its bytes do not depend on where the project is.
  const root = await realpath(directory)
  return {
    absWorkingDir: root,
    entryPoints: ['app'],
    outfile: 'app.mjs',
    write: false,
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node20',
    sourcemap: 'inline',
    sourcesContent: false,
    banner: { js: BANNER },
    logLevel: 'silent',
    plugins: [projectPlugin(directory, root, onBuild)]
  }
}

/** Loads the config file as part of each build, so that esbuild's watcher covers it too. */
function projectPlugin(directory: string, root: string, onBuild: OnBuild): esbuild.Plugin {
  let project: Project | UsageError
  return {
    name: 'project',
    setup(plugin) {
      plugin.onResolve({ filter: /^app$/ }, ({ kind }) => {
        if (kind !== 'entry-point') return undefined
        return { path: 'app', namespace: ENTRY, watchFiles: CONFIG_FILES.map((name) => join(root, name)) }
      })
      plugin.onLoad({ filter: /^app$/, namespace: ENTRY }, async () => {
        project = await loadProject(directory).catch((error: unknown) => new UsageError(messageOf(error)))
        if (project instanceof UsageError) return { contents: '' }
        const main = JSON.stringify(`./${relative(resolve(directory), project.main)}`)
        return { contents: `export { default } from ${main}`, resolveDir: root }
      })
      plugin.onResolve({ filter: /^cloudflare:/ }, ({ path }) => ({
        errors: [{ text: `cannot import "${path}": the app runs on Node, which has no cloudflare:* modules` }]
      }))
      plugin.onEnd((result) =>
        onBuild(project instanceof UsageError ? project : finish(directory, project, result))
      )
    }
  }
}

function finish(directory: string, project: Project, result: esbuild.BuildResult): Build | UsageError {
  const main = JSON.stringify(relative(resolve(directory), project.main))
  function describe({ location, text }: esbuild.Message): string {
    if (!location) return text
    if (!location.file.startsWith(`${ENTRY}:`)) {
      return `${join(directory, location.file)}:${location.line}:${location.column + 1}: ${text}`
    }
    const problem = text
      .replace(/^Could not resolve.*/s, 'that file does not exist')
      .replace(/^No matching export.*/s, 'that file has no default export')
    return `${project.file}: main is ${main}, but ${problem}`
  }

  const { errors, warnings, outputFiles } = result
  const output = outputFiles?.[0]
  if (errors.length > 0 || !output) {
    const more =
      errors.length > ERRORS_SHOWN_MAX ? [`and ${errors.length - ERRORS_SHOWN_MAX} more errors`] : []
    return new UsageError([...errors.slice(0, ERRORS_SHOWN_MAX).map(describe), ...more].join('\n'))
  }
  const bytes = output.contents.length
  if (bytes > BUNDLE_BYTES_MAX) {
    return new UsageError(
      `${project.file}: the bundle of ${main} is ${bytes} bytes, limit ${BUNDLE_BYTES_MAX}`
    )
  }
  return { project, bundle: output.text, warnings: [...project.warnings, ...warnings.map(describe)] }
}
