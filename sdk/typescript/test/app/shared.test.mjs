import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'

import { AppApi } from '../../dist/app/api.js'
import { findDevSocket } from '../../dist/app/dev-socket.js'
import { connect } from '../../dist/http/connection.js'
import { problem, startMock } from '../support/mock.mjs'
import { runCommand, startCommand, writeProject } from '../support/project.mjs'
import { temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { LISTEN, schedulesOf, useProjects } from './workers-project.mjs'

const create = useProjects()
const RARE = '0 0 29 2 *'
const CODE = `export default {
  fetch: (request, env) => Response.json(env.NAME),
  queue: (batch, env) => console.log(env.NAME, 'consumed', batch.queue),
  scheduled: (controller, env) => console.log(env.NAME, 'ran')
}`

/** Returns the files of an app that has a cron trigger and consumes these queues. */
function worker(directory, name, ...queues) {
  const consumers = queues.map((queue) => ({ queue, max_batch_timeout: 0 }))
  const config = { name, main: 'index.ts', vars: { NAME: name }, triggers: { crons: [RARE] }, queues: { consumers } }
  return { [`${directory}/index.ts`]: CODE, [`${directory}/wrangler.json`]: config }
}

async function assertRefused(result, code, message) {
  assert.match((await result).stderr, message)
  assert.equal((await result).code, code)
}

/** Starts `dev`, and connects through the socket of its last directory. */
async function startDev(t, cwd, directories, ...flags) {
  const dev = startCommand(['dev', ...directories, ...flags, ...LISTEN], { cwd })
  t.after(() => dev.stop('SIGKILL'))
  for (let count = 0; count < directories.length; count++) await dev.until(/listening on \S+\n/)
  const connection = await connect({ url: `unix:${await findDevSocket(join(cwd, directories.at(-1)))}` })
  t.after(() => connection.close())
  const api = new AppApi(connection)
  const describeApp = ({ name, consumers }) => `${name}:${consumers.map(({ queue }) => queue)}`
  const apps = async () => (await api.list()).map(describeApp).sort().join(' ')
  const crons = async () => (await connection.request('GET', '/jobSchedules')).schedules.length
  return { ...dev, api, apps, crons }
}

describe('several apps', { concurrency: 2 }, () => {
  test('a shared app needs the flag once, has its own cron queue, and is suspended by its removal', async (t) => {
    const files = { ...worker('a', 'a', 'x'), ...worker('b', 'My_b'), ...worker('c', 'c', 'x'), ...worker('d', 'd.e') }
    const project = await create(t, {}, CODE, files)
    const deploy = (...args) => project.run('deploy', '--yes', '--no-load', ...args)
    await project.deploy('a')
    await assertRefused(deploy('b'), 1, /add --shared to run both/)
    await assertRefused(deploy('b', '--shared', '--replace'), 2, /both set/)
    await assertRefused(deploy('c', '--shared'), 1, /c\/wrangler.json: queues.consumers.*\bx\b/)
    await assertRefused(deploy('d', '--shared', '--dry-run'), 2, /name is "d.e", expected 1 to 100/)
    const { version, shared, removed_consumers } = JSON.parse((await deploy('b', '--shared', '--json')).stdout)
    assert.deepEqual([version, shared, removed_consumers], [2, true, []])
    assert.match((await deploy('b')).stdout, /My_b is unchanged at version 2/)
    await assertRefused(deploy('b', '--replace'), 1, /"My_b" is a shared app/)

    const host = await project.start('host', ['b'])
    const { id } = await project.millpond.jobQueue('app.crons').send({ cron: RARE })
    const own = project.millpond.jobQueue('app.crons.My_b')
    await own.result((await own.send({ cron: RARE })).id)
    await host.until(/My_b ran/)
    assert.equal((await project.millpond.jobQueue('app.crons').getJob(id)).state, 'created')
    assert.equal((await schedulesOf(project.millpond)).length, 2)

    assert.equal((await project.run('app', 'remove', 'My_b', '--yes')).code, 0)
    await host.until(/suspended: the deployed app is "a", not "My_b".*--shared/)
    assert.equal((await fetch(host.url)).status, 503)
    assert.equal((await schedulesOf(project.millpond)).length, 1)
    await deploy('b', '--shared')
    await host.until(/switched to version 3/)
    assert.equal(await host.json(), 'My_b')
  })

  test('an older server lists its one app, and refuses a shared one with advice', async (t) => {
    const version = { name: 'a' }
    const { url } = await startMock(t, (request, response) =>
      request.url === '/v1/app' ? { version } : problem(response, 404, 'route_not_found')
    )
    const api = new AppApi(await connect({ url }))
    t.after(() => api.connection.close())
    assert.deepEqual(await api.listWith({ name: 'b' }), [version])
    await assert.rejects(api.deployShared({ name: 'b', bundle: '' }), /has no shared apps; upgrade it/)
  })

  test('dev follows moved consumers, renamed apps and another set of directories', async (t) => {
    const cwd = writeProject({ ...worker('a', 'a', 'x'), ...worker('b', 'b', 'y'), ...worker('c', 'c', 'x') })
    let dev = await startDev(t, cwd, ['a', 'b'])
    assert.ok(!existsSync(join(cwd, 'b/.millpond')))
    writeProject(worker('b', 'b', 'x'), cwd)
    await dev.until(/cannot deploy b: .*\n.*the last good version keeps running/)
    writeProject(worker('a', 'a', 'y'), cwd)
    await eventually('the queues are swapped', async () => (await dev.apps()) === 'a:y b:x')
    writeProject(worker('b', 'renamed', 'x'), cwd)
    await dev.until(/renamed is listening/)
    await dev.api.send('x', '[{"json":1}]')
    await dev.until(/renamed consumed x/)
    assert.doesNotMatch(dev.output.stderr, /suspended/)
    assert.deepEqual([await dev.apps(), await dev.crons()], ['a:y renamed:x', 2])

    for (const [files, directories, expected] of [
      [{ ...worker('a', 'a', 'x'), ...worker('b', 'renamed', 'y') }, ['a', 'b'], 'a:x renamed:y'],
      [worker('a', 'first', 'y'), ['a', 'c'], 'c:x first:y'],
      [worker('a', 'c', 'x', 'y'), ['a'], 'c:x,y']
    ]) {
      assert.equal((await dev.stop()).code, 0)
      dev = await startDev(t, writeProject(files, cwd), directories)
      assert.deepEqual([await dev.apps(), await dev.crons()], [expected, directories.length])
      assert.doesNotMatch(dev.output.stderr, /cannot/)
    }
  })

  test('dev keeps the other apps of a store that a flag names', async (t) => {
    const cwd = writeProject({ ...worker('a', 'a', 'x'), ...worker('b', 'b'), ...worker('c', 'c') })
    const store = ['--data-dir', temporaryDirectory()]
    await (await startDev(t, cwd, ['a', 'b'], ...store)).stop()
    assert.equal(await (await startDev(t, cwd, ['c', 'b'], ...store)).apps(), 'a:x b: c:')
  })

  test('dev refuses directories that cannot run together', async () => {
    const cwd = writeProject({ ...worker('a', 'a'), ...worker('b', 'a'), 'c/convex/a.ts': '' })
    const dev = (...args) => runCommand(['dev', ...LISTEN, ...args], { cwd })
    await assertRefused(dev('a', './a/'), 2, /given twice/)
    await assertRefused(dev('a', 'b'), 2, /b\/wrangler.json: name is "a", as in a\/wrangler.json/)
    await assertRefused(dev('a', 'c'), 2, /must be the only directory/)
    await assertRefused(dev('a', 'b', '--listen', '127.0.0.1:65535'), 2, /ports up to 65536, limit 65535/)
  })
})
