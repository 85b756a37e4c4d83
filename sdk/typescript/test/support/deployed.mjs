// A small pg-boss application for the tests of bundlers, runtimes and package managers.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'

import { env, run } from './archives.mjs'
import { blocks } from './page.mjs'
import { writeProject } from './project.mjs'
import { repository, temporaryDirectory } from './server.mjs'

const HANG_MS = 120_000

export const guide = readFileSync(join(repository, 'docs/guides/bundle-your-app.md'), 'utf8')

/** Returns the guide's one code block that contains `text`. */
export function fromGuide(language, text) {
  const found = blocks(guide, language).filter((code) => code.includes(text))
  assert.equal(found.length, 1, `blocks with ${text}`)
  return found[0]
}

export const WORKED = { worked: 'ada@example.com' }

/** Returns the files of an application that imports `PgBoss` from `source`. `main.mjs` prints `WORKED`. */
export function application(source = 'millpond/pg-boss') {
  return {
    'jobs.mjs': `
      import { PgBoss } from '${source}'
      export async function sendAndWork() {
        const boss = new PgBoss(JSON.parse(process.env.BOSS_OPTIONS))
        await boss.start()
        await boss.createQueue('emails')
        const id = await boss.send('emails', { to: 'ada@example.com' })
        await new Promise((resolve, reject) => {
          const handler = async ([job]) => (resolve(), { worked: job.data.to })
          boss.work('emails', handler).catch(reject)
        })
        await boss.offWork('emails', { wait: true })
        const { output } = await boss.getJobById('emails', id)
        await boss.stop()
        return output
      }`,
    'main.mjs': `
      import { sendAndWork } from './jobs.mjs'
      sendAndWork().then((output) => console.log(JSON.stringify(output)), (error) => {
        console.error(error.message)
        process.exitCode = 1
      })`
  }
}

/** Returns the environment of a deployment, which has no `millpond` on its PATH. */
export function deployedEnv(options = { dataDir: temporaryDirectory() }) {
  return { ...env, PATH: temporaryDirectory(), BOSS_OPTIONS: JSON.stringify(options) }
}

/** Runs a command in an empty directory until it exits by itself. */
export function runDeployed([program, ...args], options) {
  const settings = { cwd: temporaryDirectory(), env: deployedEnv(options), timeout: HANG_MS }
  return promisify(execFile)(program, args, settings)
}

export async function assertWorks(command, options) {
  assert.deepEqual(await runDeployed(command, options), { stdout: `${JSON.stringify(WORKED)}\n`, stderr: '' })
}

/** Asserts that the command fails with the advice to copy the binary into `directory`. */
export async function assertAdvisesCopy(command, directory, detail = '') {
  await assert.rejects(runDeployed(command), ({ code, stderr }) => {
    assert.equal(code, 1, stderr)
    for (const text of ['is bundled', detail, '`npx --no millpond copy-binary DIR`', `into ${directory},`])
      assert.ok(stderr.includes(text), `${text} is not in: ${stderr}`)
    return true
  })
}

/** Packs a library that re-exports pg-boss, and returns its archive. `field` is where it declares the dependency. */
export async function packWrapper(field = 'peerDependencies') {
  const directory = writeProject({
    'package.json': { name: 'wrapper', version: '1.0.0', [field]: { 'pg-boss': '^12' } },
    'index.js': "exports.PgBoss = require('pg-boss').PgBoss",
    'index.mjs': "export { PgBoss } from 'pg-boss'"
  })
  await run(directory, 'npm', 'pack')
  return join(directory, 'wrapper-1.0.0.tgz')
}
