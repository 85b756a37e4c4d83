// `npx millpond dev -- COMMAND`, which the package passes on to the binary.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'

import { childrenOf, commandLine } from './support/processes.mjs'
import { runCommand, startCommand, writeProject } from './support/project.mjs'
import { eventually } from './support/wait.mjs'

const TSX = join(import.meta.dirname, '../node_modules/.bin/tsx')
const LISTEN = ['--listen', '127.0.0.1:0']

const workerOf = (release) => ({
  'worker.mts': `
    import { Millpond } from '${import.meta.resolve('millpond')}'
    const app = new Millpond({ dataDir: './data' })
    app.workflow('nap', async (_: void, job) => {
      const before = await job.step('before', () => '${release}')
      await job.sleepFor('rest', 86_400_000)
      return [before, '${release}']
    })
    await app.work()
    console.log('working as ${release}')`
})

const descendantsOf = (pid) => childrenOf(pid).flatMap((child) => [child, ...descendantsOf(child)])

test('an edit reloads the worker while a workflow sleeps, and Ctrl-C leaves no process behind', async (t) => {
  const cwd = writeProject(workerOf('old'))
  const dev = startCommand(['dev', ...LISTEN, '--', TSX, 'watch', 'worker.mts'], { cwd, detached: true })
  t.after(() => dev.stop())
  const [, url] = await dev.until(/listening on (\S+)\n/)
  await dev.until(/working as old/)
  const { code, stderr } = await runCommand(['task', 'run', 'nap', '--data-dir', 'data'], { cwd })
  assert.equal(code, 0, stderr)
  const post = (path, body) => {
    const headers = { 'content-type': 'application/json' }
    return fetch(`${url}/v1/jobQueues/${path}`, { method: 'POST', headers, body: JSON.stringify(body) })
  }
  const jobWith = (status) =>
    eventually(`the job is ${status}`, async () => {
      const { jobs } = await (await post('nap:find', {})).json()
      return jobs.find((job) => job.status === status)
    })
  const { id } = await jobWith('deferred')

  writeProject(workerOf('new'), cwd)
  await dev.until(/working as new/)
  // A restarted server would have another port.
  assert.equal((await post(`nap/jobs/${id}:wake`, { name: 'rest' })).status, 200)
  assert.deepEqual((await jobWith('completed')).output, ['old', 'new'])

  const processes = descendantsOf(dev.pid)
  assert.ok(processes.some((pid) => commandLine(pid).endsWith('worker.mts')))
  process.kill(-dev.pid, 'SIGINT')
  await dev.ended
  assert.deepEqual(processes.map(commandLine).filter(Boolean), [])
})

test('the command keeps its flags and its exit code', async () => {
  const cwd = writeProject({ 'exit.mjs': 'console.log(process.argv.slice(2).join(" ")); process.exitCode = 7' })
  const command = [process.execPath, 'exit.mjs', '--help', '--', '.']
  const { code, stdout } = await runCommand(['dev', '--data-dir', 'store', ...LISTEN, '--', ...command], { cwd })
  assert.match(stdout, /^--help -- \.$/m)
  assert.equal(code, 7)
})

test('SIGTERM reaches the command', async (t) => {
  const script = 'process.on("SIGTERM", () => process.exit(5)); setInterval(() => {}, 1000); console.log("started")'
  const dev = startCommand(['dev', ...LISTEN, '--', process.execPath, '-e', script], { cwd: writeProject({}) })
  t.after(() => dev.stop())
  await dev.until(/^started$/m)
  assert.equal((await dev.stop('SIGTERM')).code, 5)
})

test('a directory after -- is still that of an app', async () => {
  const { code, stderr } = await runCommand(['dev', ...LISTEN, '--', 'empty'], {
    cwd: writeProject({ 'empty/file': '' })
  })
  assert.match(stderr, /empty has none of runlot.json/)
  assert.equal(code, 2)
})

test('the help names this form', async () => {
  for (const args of [['--help'], ['dev', '--help']])
    assert.match((await runCommand(args, {})).stdout, /dev.* -- COMMAND/)
})
