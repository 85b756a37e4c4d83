import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'

import { findDevSocket } from '../../dist/app/dev-socket.js'
import { runCommand } from '../support/project.mjs'

/** Gives a project the SDK's copy of the convex package, and returns the project. */
export function linkConvex(project) {
  mkdirSync(join(project, 'node_modules'), { recursive: true })
  symlinkSync(resolve(import.meta.dirname, '../../node_modules/convex'), join(project, 'node_modules/convex'))
  return project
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
