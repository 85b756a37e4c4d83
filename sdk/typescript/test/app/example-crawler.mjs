// The life of examples/crawler. package.test.mjs runs it with the packed SDK that it has installed.

import assert from 'node:assert/strict'
import { cpSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'

import { startMock } from '../support/mock.mjs'
import { runCommand, startCommand, writeProject } from '../support/project.mjs'
import { clockAhead, dynamicBinary, startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

/** `project` has the archives installed, and `env` does not name the binary of the checkout. */
export async function exerciseCrawler(t, project, env) {
  const cwd = join(project, 'crawler')
  cpSync(resolve(import.meta.dirname, '../../../../examples/crawler'), cwd, { recursive: true })
  const pages = { '/a': 'up', '/b': 'up', '/flaky': 'down', '/slow': 'hanging' }
  const site = await startMock(t, ({ url }, response) => {
    if (pages[url] === 'hanging') return
    response.writeHead(pages[url] === 'up' ? 200 : 503).end(`<title>Page ${url}</title>`)
    if (pages[url] === 'down once') pages[url] = 'up'
  })
  const visits = (path) => site.requests.filter(({ url }) => url === path)

  const server = await startServer({ program: dynamicBinary })
  const options = {
    cwd,
    env: { ...env, MILLPOND_URL: server.url },
    program: join(project, 'node_modules/.bin/millpond')
  }
  let host, url
  t.after(async () => {
    await host?.stop('SIGKILL')
    await server.stop()
  })
  async function millpond(...args) {
    const { code, stdout, stderr } = await runCommand(args, options)
    assert.equal(code, 0, stderr)
    return stdout
  }
  async function startHost() {
    host = startCommand(['host', '.', '--listen', '127.0.0.1:0'], options)
    url = (await host.until(/listening on (\S+)\n/))[1]
  }
  const submit = (...paths) => fetch(`${url}/?${new URLSearchParams(paths.map((path) => ['u', site.url + path]))}`)
  const api = async (path) => (await fetch(`${server.url}/v1/${path}`)).json()
  const untilPages = (what, expected) =>
    eventually(what, async () => {
      const queue = (await api('app')).queues.find(({ queue }) => queue === 'pages')
      const counts = {
        ready_count: 0,
        delayed_count: 0,
        in_flight_count: 0,
        dead_letter_count: 0,
        ...expected
      }
      return Object.entries(counts).every(([name, count]) => count === undefined || queue[name] === count)
    })
  let ahead = 0
  const skip = (seconds) => server.restart(clockAhead((ahead += seconds)))

  assert.match(await millpond('deploy', '.', '--yes'), /env.PAGES → pages\n.*\ndeployed crawler as version 1\n/)
  await startHost()
  assert.equal((await submit()).status, 400)
  assert.equal((await submit('/a', '/b', '/flaky')).status, 202)
  await eventually('the flaky page has failed', () => host.output.stderr.includes('"attempt":1'))
  await eventually('its retry is stored', async () => (await api('app/batches')).batches.some((one) => one.retried))
  await skip(10)
  await untilPages('the flaky page is a dead letter', { dead_letter_count: 1 })
  assert.deepEqual(
    ['/a', '/b', '/flaky'].map((path) => visits(path).length),
    [1, 1, 2]
  )
  assert.match(await millpond('queue', 'peek', 'pages-dead'), /\/flaky/)

  pages['/flaky'] = 'up'
  await millpond('queue', 'redrive', 'pages-dead', '--yes')
  await host.until(/"title":"Page \/flaky"/)
  await untilPages('the queue is drained')

  // After SIGKILL the page fails once, which shows its attempt number and that it still has its only retry.
  await submit('/slow')
  await eventually('the batch is running', () => visits('/slow').length === 1)
  await host.stop('SIGKILL')
  pages['/slow'] = 'down once'
  await skip(40)
  await startHost()
  const [, attempt] = await host.until(/\/slow","attempt":(\d+)/)
  assert.equal(attempt, '1')
  await untilPages('the batch has ended', { delayed_count: undefined, ready_count: undefined })
  const lost = (await api('app/batches')).batches.filter(({ outcome }) => outcome === 'lost')
  assert.ok(lost.some(({ delivered, dead }) => delivered === 1 && dead === 0))
  await skip(10)
  await host.until(/"title":"Page \/slow"/)

  const read = (name) => readFileSync(join(cwd, name), 'utf8')
  const changed = {
    'src/index.ts': read('src/index.ts').replace('status: 400', 'status: 422'),
    'runlot.json': read('runlot.json').replaceAll('"pages"', '"other"')
  }
  writeProject(changed, cwd)
  assert.match(await millpond('deploy', '.', '--yes'), /Removed consumers: pages .*\n.* version 2\n/)
  await eventually('the host runs version 2', async () => (await submit()).status === 422)
  await millpond('send', 'pages', JSON.stringify({ url: `${site.url}/a` }))

  await millpond('rollback', '--yes')
  await eventually('the host runs version 1', async () => (await submit()).status === 400)
  await host.until(/"title":"Page \/a"/)
  await untilPages('the restored consumer has drained its queue')
  assert.equal((await host.stop()).code, 0)
}
