/** Builds a Workers-style app into one ES module. */

import { join, relative, resolve } from 'node:path'
import type * as esbuild from 'esbuild'

import { messageOf } from '../errors.js'
import { buildFailed, buildOnce, buildOnChange, ENTRY, locate, type OnBuild } from './bundler.js'
import { UsageError } from './command.js'
import { CONFIG_FILES } from './config/files.js'
import { loadProject, type Project } from './config/index.js'

const BUNDLE_BYTES_MAX = 8 * 1024 * 1024

export interface Build {
  project: Project
  bundle: string
  /** Those of the config file and of the code. */
  warnings: string[]
}

/** Loads and bundles the project. Throws a {@link UsageError} that names the file and the key or line. */
export function build(directory: string): Promise<Build> {
  return buildOnce(directory, projectPlugin)
}

/** Builds now, and again whenever the config file or a bundled file changes. Returns a function that stops. */
export function watch(directory: string, onBuild: OnBuild<Build>): Promise<() => Promise<void>> {
  return buildOnChange(directory, projectPlugin, onBuild)
}

/** Loads the config file as part of each build, so that esbuild's watcher covers it too. */
function projectPlugin(directory: string, root: string, onBuild: OnBuild<Build>): esbuild.Plugin {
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
  function describe(message: esbuild.Message): string {
    if (!message.location?.file.startsWith(`${ENTRY}:`)) return locate(directory, message)
    const problem = message.text
      .replace(/^Could not resolve.*/s, 'that file does not exist')
      .replace(/^No matching export.*/s, 'that file has no default export')
    return `${project.file}: main is ${main}, but ${problem}`
  }

  const { errors, warnings, outputFiles } = result
  const output = outputFiles?.[0]
  if (errors.length > 0 || !output) return buildFailed(errors.map(describe))
  const bytes = output.contents.length
  if (bytes > BUNDLE_BYTES_MAX) {
    return new UsageError(
      `${project.file}: the bundle of ${main} is ${bytes} bytes, limit ${BUNDLE_BYTES_MAX}`
    )
  }
  return { project, bundle: output.text, warnings: [...project.warnings, ...warnings.map(describe)] }
}
