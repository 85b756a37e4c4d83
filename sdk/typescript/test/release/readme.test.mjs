// Follows the README with the archives of `make dist`, outside the checkout.

import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'

import { dist, env, offlineProject, run, unpackRelease, version } from '../support/archives.mjs'
import { assertShown, blocks } from '../support/page.mjs'
import { startCommand } from '../support/project.mjs'
import { startServer, temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { assertDemoRuns } from './demo.mjs'

let release, readme, server
before(async () => {
  release = await unpackRelease()
  readme = readFileSync(join(release, 'README.md'), 'utf8')
  server = await startServer({ program: join(release, 'millpond') })
})
after(() => server.stop())

test('the archive has the version of the SDK, and a short README', async () => {
  assert.equal((await run(release, './millpond', '--version')).stdout, `millpond ${version}\n`)
  assert.ok(readme.length < 8000, `the README has ${readme.length} characters`)
  // A new block needs a test: `make`, the TypeScript example, and the CLI.
  assert.equal(blocks(readme, 'sh').length, 3)
})

test('the TypeScript example sends and works a job', async (t) => {
  const cwd = await offlineProject()
  const install = blocks(readme, 'sh')[1].trimEnd().split('\n')
  const start = install.pop()
  writeFileSync(join(cwd, 'hello.mts'), blocks(readme, 'ts')[0].replace('http://127.0.0.1:8400', server.url))
  await run(cwd, 'sh', '-euc', install.join('\n').replaceAll('/path/to/millpond/dist', '"$0"'), dist)

  const example = startCommand(['-c', start], { runner: [], program: 'sh', cwd, env, detached: true })
  // As Ctrl-C does, this signals the whole process group.
  t.after(() => process.kill(-example.pid, 'SIGINT') && example.ended)
  await example.until(/sending to .*\n/)
  assertShown(blocks(readme, 'text')[0], example.output.stdout)
  await eventually('the job is completed', async () => {
    const list = ['job', 'list', 'emails', '--state', 'completed', '--json', '--server', server.url]
    return (await run(cwd, 'npx', 'millpond', ...list)).stdout.includes('ada@example.com')
  })
})

test('the CLI example prints what the README shows', async () => {
  const commands = blocks(readme, 'sh')[2].replace('$PWD/target/release', release)
  const script = `exec 2>&1; export MILLPOND_URL=${server.url}\n${commands}`
  assertShown(blocks(readme, 'text')[1], (await run(temporaryDirectory(), 'sh', '-euc', script)).stdout)
})

test('the demo runs from the release archive', (t) => assertDemoRuns(t, join(release, 'millpond')))
