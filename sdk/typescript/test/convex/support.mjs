import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { Millpond } from 'millpond'

import { findDevSocket } from '../../dist/app/dev-socket.js'
import { runCommand, startCommand, writeProject } from '../support/project.mjs'
import { uniqueEnvironment } from '../support/server.mjs'

/** Gives a project the SDK's copy of the convex package, and returns the project. */
export function linkConvex(project) {
  mkdirSync(join(project, 'node_modules'), { recursive: true })
  symlinkSync(resolve(import.meta.dirname, '../../node_modules/convex'), join(project, 'node_modules/convex'))
  return project
}

/** Writes a project with its own environment on `server`. `host` resolves once the functions have loaded. */
export async function setUpProject(t, server, files, flags = []) {
  const cwd = linkConvex(writeProject(files))
  const environment = uniqueEnvironment()
  const address = ['--url', server.url, '--environment', environment, ...flags]
  const millpond = await Millpond.connect({ url: server.url, environment })
  t.after(() => millpond.close())
  async function host() {
    const command = startCommand(['host', '.', ...address], { cwd })
    t.after(() => command.stop('SIGKILL'))
    await command.until(/hosting \d+ function/)
    return command
  }
  const run = (name, args = {}) => resultOf(runCommand(['run', name, JSON.stringify(args), ...address], { cwd }))
  return { cwd, millpond, host, run }
}

/** Runs `millpond run` against the `dev` of `options.cwd`. Without one, it would use the default address. */
export async function runWithDev(options, name, args = {}) {
  assert.ok(await findDevSocket(options.cwd))
  return runCommand(['run', name, JSON.stringify(args)], options)
}

/** Returns the result of a `millpond run` that must succeed. */
export async function resultOf(command) {
  const { code, stdout, stderr } = await command
  assert.equal(code, 0, stderr)
  return JSON.parse(stdout)
}
