// Runs examples/emails as its README does. package.test.mjs calls it with the packed SDK that it has installed.

import assert from 'node:assert/strict'
import { cpSync } from 'node:fs'
import { join, resolve } from 'node:path'

import { startCommand } from '../support/project.mjs'
import { eventually } from '../support/wait.mjs'
import { linkConvex, resultOf, runWithDev } from './support.mjs'

/** `project` has the archives installed, and `env` does not name the binary of the checkout. */
export async function exerciseEmails(t, project, env) {
  const cwd = join(project, 'emails')
  cpSync(resolve(import.meta.dirname, '../../../../examples/emails'), cwd, { recursive: true })
  linkConvex(project)
  const options = { cwd, env, program: join(project, 'node_modules/.bin/millpond') }
  const dev = startCommand(['dev'], options)
  t.after(() => dev.stop('SIGKILL'))
  await dev.until(/hosting 4 functions/)
  const run = (name, args) => resultOf(runWithDev(options, name, args))

  const ids = await run('welcome:send', { addresses: ['ada@example.com', 'grace@busy.example', 'nobody'] })
  const lines = [
    'sent to ada@example.com',
    'sent to grace@busy.example',
    'gave up on nobody: the mail service rejected the address',
    `queue emails: task ${ids[2]} (email:send) failed for good after 1 attempt`
  ]
  await eventually('each result is logged', () =>
    lines.every((line) => (dev.output.stdout + dev.output.stderr).includes(line))
  ).catch((error) => assert.fail(`${error.message}\n${dev.output.stdout}${dev.output.stderr}`))
  const { state, attempts } = await run('welcome:status', { id: ids[1] })
  assert.deepEqual({ state, attempts }, { state: 'success', attempts: 3 })
  assert.equal((await dev.stop()).code, 0)
}
