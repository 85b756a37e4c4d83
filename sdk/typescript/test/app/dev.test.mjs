import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'

import { findDevSocket } from '../../dist/app/dev-socket.js'
import { startMock } from '../support/mock.mjs'
import { runCommand, startCommand, writeProject } from '../support/project.mjs'
import { temporaryDirectory } from '../support/server.mjs'

const LISTEN = ['--listen', '127.0.0.1:0']
const CONFIG = {
  name: 'app',
  main: 'index.ts',
  vars: { WHO: 'Ada' },
  queues: {
    producers: [{ binding: 'JOBS', queue: 'jobs' }],
    consumers: [{ queue: 'jobs', maxBatchTimeout: 0 }]
  }
}
const FILES = {
  'runlot.json': CONFIG,
  'index.ts': `import { greeting } from './greeting'
    export default {
      async fetch(request, env) {
        await env.JOBS.send(greeting)
        return new Response(greeting + ' ' + env.WHO)
      },
      queue: (batch) => console.log('consumed', batch.messages[0].body)
    }`
}
const greeting = (text) => ({ 'greeting.ts': `export const greeting: string = '${text}'` })
const get = async (url) => (await fetch(url)).text()

function startDev(t, args, options) {
  const dev = startCommand(['dev', ...args, ...LISTEN], options)
  t.after(() => dev.stop('SIGKILL'))
  return dev
}

describe('millpond dev', { concurrency: true }, () => {
  test('reloads on every save and keeps the last good version', async (t) => {
    const cwd = writeProject(FILES)
    const dev = startDev(t, [], { cwd })
    await dev.until(/index.ts:1:26: Could not resolve ".\/greeting"\nmillpond: waiting for changes/)
    writeProject(greeting('hello'), cwd)
    const [, url] = await dev.until(/Queue consumers: jobs\ndeployed app as version 1\nlistening on (\S+)\n/)
    assert.equal(await get(url), 'hello Ada')
    await dev.until(/consumed hello/)

    writeProject({ 'greeting.ts': 'export const greeting =\n;' }, cwd)
    await dev.until(/greeting.ts:2:1: Unexpected ";"\nmillpond: the last good version keeps running/)
    assert.equal(await get(url), 'hello Ada')

    writeProject({ 'greeting.ts': 'export const greeting = undeclared()' }, cwd)
    await dev.until(/does not load: ReferenceError.*greeting.ts:1:.*\nmillpond: the last good/)
    assert.equal(await get(url), 'hello Ada')

    // Many editors save by renaming a new file over the old one.
    writeProject({ saved: greeting('hi')['greeting.ts'] }, cwd)
    renameSync(join(cwd, 'saved'), join(cwd, 'greeting.ts'))
    await dev.until(/as version 2/)
    assert.equal(await get(url), 'hi Ada')
    await dev.until(/consumed hi/)

    writeProject({ 'runlot.json': { ...CONFIG, vars: 7 } }, cwd)
    await dev.until(/runlot.json: vars is 7, expected an object\nmillpond: the last good/)
    writeProject({ 'runlot.json': { ...CONFIG, name: 'renamed', vars: { WHO: 'Grace' } } }, cwd)
    const [, newUrl] = await dev.until(/deployed renamed as version 3\nlistening on (\S+)\n/)
    assert.equal(await get(newUrl), 'hi Grace')

    assert.equal(readFileSync(join(cwd, '.millpond/.gitignore'), 'utf8'), '*\n')
    assert.equal((await dev.stop()).code, 0)
  })

  test('serves the commands in its directory until Ctrl-C, and never uses MILLPOND_URL', async (t) => {
    const other = await startMock(t, () => ({ queues: [] }))
    const cwd = writeProject({ ...FILES, ...greeting('hello'), 'sub/file': '' })
    const env = { ...process.env, MILLPOND_URL: other.url }
    const data = temporaryDirectory()
    const dev = startDev(t, [cwd, '--data-dir', data], { env, detached: true })
    await dev.until(/does not use MILLPOND_URL/)
    await dev.until(/listening on/)
    assert.deepEqual(other.requests, [])
    assert.ok(readdirSync(data).length > 0 && !existsSync(join(cwd, '.millpond')))

    // Without the socket, the next command would use the default address.
    assert.ok(await findDevSocket(join(cwd, 'sub')))
    const queue = await runCommand(['queue'], { cwd: join(cwd, 'sub') })
    assert.match(queue.stdout, /^jobs /m)
    assert.equal(queue.stderr, 'millpond: using the server of `millpond dev`\n')
    assert.match((await runCommand(['deploy', '.', '--yes'], { cwd })).stdout, /unchanged at version 1/)
    assert.doesNotMatch((await runCommand(['queue', 'list'], { cwd, env })).stderr, /millpond dev/)
    assert.doesNotMatch((await runCommand(['queue', 'list', '--server', other.url], { cwd })).stderr, /millpond dev/)
    assert.equal(other.requests.length, 2)
    assert.doesNotMatch((await runCommand(['queue', 'list', '--data-dir', 'none'], { cwd })).stderr, /using the server/)

    const second = await runCommand(['dev', '--data-dir', data, ...LISTEN], { cwd })
    assert.match(second.stderr, /millpond dev is already running in \./)
    const stranger = writeProject({ ...FILES, ...greeting('hello'), 'runlot.json': { ...CONFIG, name: 'b' } })
    const third = startDev(t, ['--data-dir', data], { cwd: stranger })
    await third.until(/name is "b", but the deployed app is "app"/)
    await third.stop()

    // A terminal signals the whole process group, which includes esbuild.
    process.kill(-dev.pid, 'SIGINT')
    assert.deepEqual([(await dev.ended).code, await findDevSocket(cwd)], [0, undefined])
  })

  test('refuses bad arguments before it creates anything', async () => {
    const cwd = writeProject({ ...FILES, 'empty/file': '' })
    for (const [args, message] of [
      [['empty'], /empty has none of runlot.json/],
      [['.', 'empty'], /empty has none of runlot.json/],
      [Array(21).fill('.'), /got 21 directories, limit 20/],
      [['--data-dir', 'a', '--database-url', 'postgres://127.0.0.1:1'], /both set/],
      [['--database-schema', 'a'], /--database-schema needs --database-url/],
      [['--data-dir', ''], /--data-dir is empty/]
    ]) {
      const { code, stderr } = await runCommand(['dev', ...args, ...LISTEN], { cwd })
      assert.match(stderr, message)
      assert.equal(code, 2)
    }
    assert.deepEqual(readdirSync(cwd).sort(), ['empty', 'index.ts', 'runlot.json'])
  })

  test('exits if its address is in use', async (t) => {
    const { host } = new URL((await startMock(t, () => ({}))).url)
    const cwd = writeProject({ ...FILES, ...greeting('hello') })
    const { code, stderr } = await runCommand(['dev', '--listen', host], { cwd })
    assert.match(stderr, /in use/)
    assert.equal(code, 1)
  })
})
