// Follows the guide that needs both SDKs. A `ts` or `python` block belongs to the file that its first line names. The
// first `sh` block starts the workers. Each command of the second must print the comments that follow its file's prints.

import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'

import { blocks } from '../../../sdk/typescript/test/support/page.mjs'
import { startCommand, writeProject } from '../../../sdk/typescript/test/support/project.mjs'
import { repository, startServer } from '../../../sdk/typescript/test/support/server.mjs'
import { beforeTimers, DEADLINE_MS } from '../../../sdk/typescript/test/support/wait.mjs'
import { PROCESS_ENV } from './worker.mjs'

const sdk = join(repository, 'sdk/typescript')
const PACKAGES = { millpond: sdk, tsx: join(sdk, 'node_modules/tsx'), zod: join(sdk, 'node_modules/zod') }
const PROGRAMS = { node: process.execPath, python: process.env.WORKER_PYTHON }

function filesOf(page) {
  const files = {}
  for (const block of [...blocks(page, 'ts'), ...blocks(page, 'python')]) {
    const [, name] = /^(?:\/\/|#) (\S+)\n/.exec(block)
    files[name] = (files[name] ?? '') + block
  }
  return files
}

export async function followGuide(t) {
  const page = readFileSync(join(repository, 'docs/guides/mix-typescript-and-python.md'), 'utf8')
  const files = filesOf(page)
  const cwd = writeProject(files)
  mkdirSync(join(cwd, 'node_modules'))
  for (const [name, path] of Object.entries(PACKAGES)) symlinkSync(path, join(cwd, 'node_modules', name))
  const server = await startServer()
  t.after(() => server.stop('SIGKILL'))

  function start(line) {
    const [name, ...args] = line.split(' ')
    const env = { ...PROCESS_ENV, MILLPOND_URL: server.url }
    const command = startCommand(args, { program: PROGRAMS[name], runner: [], cwd, env })
    t.after(() => command.stop('SIGKILL'))
    return command
  }

  const [workers, callers] = blocks(page, 'sh').map((block) => block.trim().split('\n'))
  const workerExits = workers.map((line) => start(line).ended)
  for (const line of callers) {
    const { code, stdout, stderr } = await beforeTimers(Promise.race([start(line).ended, ...workerExits]), DEADLINE_MS)
    const comments = files[line.split(' ').at(-1)].matchAll(/(?:console\.log|print)\(.* (?:\/\/|#) (.*\n)/g)
    const shown = [...comments].map(([, text]) => text).join('')
    assert.deepEqual({ code, stdout, stderr }, { code: 0, stdout: shown, stderr: '' })
  }
}
