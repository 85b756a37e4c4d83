/** Builds code into one ES module with esbuild, once or on every change. A plugin supplies the entry point `app`. */

import * as esbuild from 'esbuild'
import { realpath } from 'node:fs/promises'
import { join } from 'node:path'

import { UsageError } from './command.js'

const ERRORS_SHOWN_MAX = 10
/** The namespace of the generated entry point. */
export const ENTRY = 'millpond'
/** Lets bundled CommonJS packages load Node's built-in modules. */
const BANNER =
  "import { createRequire as __millpondCreateRequire } from 'node:module'; const require = __millpondCreateRequire(import.meta.url);"

/** The next build waits for the returned promise. */
export type OnBuild<Build> = (result: Build | UsageError) => void | Promise<void>

/** `root` is the real path of `directory`. The plugin calls `onBuild` at the end of each build. */
export type CreatePlugin<Build> = (directory: string, root: string, onBuild: OnBuild<Build>) => esbuild.Plugin

export async function buildOnce<Build>(directory: string, plugin: CreatePlugin<Build>): Promise<Build> {
  const result = await new Promise<Build | UsageError>((resolve, reject) => {
    // A failed build resolves with our error before esbuild rejects with its own.
    options(directory, plugin, resolve).then(esbuild.build).catch(reject)
  })
  if (result instanceof UsageError) throw result
  return result
}

/** Builds now and after every change. Returns a function that stops. */
export async function buildOnChange<Build>(
  directory: string,
  plugin: CreatePlugin<Build>,
  onBuild: OnBuild<Build>
): Promise<() => Promise<void>> {
  const context = await esbuild.context(await options(directory, plugin, onBuild))
  await context.watch()
  return () => context.dispose()
}

/** Returns the message with its file, line and column. */
export function locate(directory: string, { location, text }: esbuild.Message): string {
  return location ? `${join(directory, location.file)}:${location.line}:${location.column + 1}: ${text}` : text
}

export function buildFailed(errors: string[]): UsageError {
  const more = errors.length > ERRORS_SHOWN_MAX ? [`and ${errors.length - ERRORS_SHOWN_MAX} more errors`] : []
  return new UsageError([...errors.slice(0, ERRORS_SHOWN_MAX), ...more].join('\n'))
}

async function options<Build>(
  directory: string,
  plugin: CreatePlugin<Build>,
  onBuild: OnBuild<Build>
): Promise<esbuild.BuildOptions> {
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
    target: 'node26',
    sourcemap: 'inline',
    sourcesContent: false,
    banner: { js: BANNER },
    logLevel: 'silent',
    plugins: [plugin(directory, root, onBuild)]
  }
}
