/** Builds a Workers-style app into one ES module. */

import type * as esbuild from 'esbuild'
import { join, relative, resolve } from 'node:path'

import { messageOf } from '../base/errors.js'
import { buildFailed, buildOnce, buildOnChange, ENTRY, locate, type OnBuild } from './bundler.js'
import { UsageError } from './command.js'
import { isOptional } from './config/bindings.js'
import { CONFIG_FILES } from './config/files.js'
import { loadProject, type Project } from './config/index.js'
import { withManifest, withoutSourceMap } from './manifest.js'
import { devVarsNames } from './secrets.js'
import { WORKERS_MODULE } from './workers-module.js'

const BUNDLE_BYTES_MAX = 8 * 1024 * 1024
const CLOUDFLARE = 'cloudflare'

export interface Build {
  project: Project
  bundle: string
  /** Those of the config file and of the code. */
  warnings: string[]
}

/** Loads and bundles the project. Throws a {@link UsageError} that names the file and the key or line. */
export function build(directory: string, env?: string): Promise<Build> {
  return buildOnce(directory, (...args) => projectPlugin(env, ...args))
}

/** Builds now, and again when the config, the secrets or the code change. Returns a function that stops. */
export function watch(directory: string, onBuild: OnBuild<Build>, env?: string): Promise<() => Promise<void>> {
  return buildOnChange(directory, (...args) => projectPlugin(env, ...args), onBuild)
}

/** Loads the config file as part of each build, so that esbuild's watcher covers it too. */
function projectPlugin(
  env: string | undefined,
  directory: string,
  root: string,
  onBuild: OnBuild<Build>
): esbuild.Plugin {
  let project: Project | UsageError
  return {
    name: 'project',
    setup(plugin) {
      plugin.onResolve({ filter: /^app$/ }, ({ kind }) => {
        if (kind !== 'entry-point') return undefined
        const watchFiles = [...CONFIG_FILES, ...devVarsNames(env)].map((name) => join(root, name))
        return { path: 'app', namespace: ENTRY, watchFiles }
      })
      plugin.onLoad({ filter: /^app$/, namespace: ENTRY }, async () => {
        project = await loadProject(directory, env).catch((error: unknown) => new UsageError(messageOf(error)))
        if (project instanceof UsageError) return { contents: '' }
        const main = JSON.stringify(`./${relative(resolve(directory), project.main)}`)
        return { contents: `export { default } from ${main}`, resolveDir: root }
      })
      plugin.onResolve({ filter: /^cloudflare:workers$/ }, () => ({ path: 'workers', namespace: CLOUDFLARE }))
      plugin.onLoad({ filter: /^workers$/, namespace: CLOUDFLARE }, () => ({ contents: WORKERS_MODULE }))
      plugin.onResolve({ filter: /^cloudflare:/ }, ({ path }) => ({
        errors: [{ text: `cannot import "${path}": the app runs on Node, with cloudflare:workers only` }]
      }))
      plugin.onEnd((result) => onBuild(project instanceof UsageError ? project : finish(directory, project, result)))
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
  const bindings = Object.entries(project.unsupported)
  const code = withoutSourceMap(output.text)
  const required = bindings.filter(([name]) => !isOptional(code, name))
  const missing = bindings.map((binding) => {
    const effect = required.includes(binding) ? 'using it throws' : 'the code tests for it, so it is undefined'
    return `${project.file}: env.${binding[0]} will not work, because ${binding[1]} is not supported; ${effect}`
  })
  const { crons, secrets, database } = project
  const bundle = withManifest(output.text, { crons, secrets, unsupported: Object.fromEntries(required), database })
  const bytes = Buffer.byteLength(bundle)
  if (bytes > BUNDLE_BYTES_MAX) {
    return new UsageError(`${project.file}: the bundle of ${main} is ${bytes} bytes, limit ${BUNDLE_BYTES_MAX}`)
  }
  return { project, bundle, warnings: [...project.warnings, ...missing, ...warnings.map(describe)] }
}
