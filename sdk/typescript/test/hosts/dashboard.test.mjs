// `millpond dashboard` beside an application's attached server.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { Millpond } from 'millpond'

import { startPostgres } from '../support/postgres.mjs'
import { serversOf } from '../support/processes.mjs'
import { binary, temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { isOwner, untilOwner } from './support.mjs'

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

async function startDashboard(t, { database, dataDir }) {
  const store = database ? ['--database-url', database] : ['--data-dir', dataDir]
  // On PostgreSQL it needs nothing from the application's host.
  const env = database ? { ...process.env, MILLPOND_SOCKET_DIR: temporaryDirectory() } : process.env
  const child = spawn(binary, ['dashboard', ...store, '--listen', '127.0.0.1:0'], {
    env,
    stdio: ['ignore', 'pipe', 'inherit']
  })
  t.after(() => child.kill('SIGKILL'))
  const exited = once(child, 'exit')
  const stop = () => (child.kill('SIGTERM'), exited)
  for await (const line of createInterface(child.stdout)) return { url: line.replace('listening on ', ''), stop }
  throw new Error('the dashboard exited before it listened')
}

async function read(url) {
  const response = await fetch(url)
  assert.equal(response.status, 200, await response.clone().text())
  return response.text()
}

for (const [flag, newStore] of Object.entries({
  '--database-url': async () => ({ database: await postgres.createDatabase() }),
  '--data-dir': async () => ({ dataDir: temporaryDirectory() })
})) {
  test(`with ${flag} it serves pages, actions, the API and metrics, also after a restart`, async (t) => {
    const store = await newStore()
    const { database } = store
    async function startApplication() {
      const millpond = await Millpond.connect(store)
      t.after(() => millpond.close())
      const queue = millpond.jobQueue('invoices')
      await queue.ensure({})
      await queue.send({})
      const [server] = serversOf(process)
      if (database) await untilOwner(database, server)
      return { millpond, queue, server }
    }
    const first = await startApplication()
    const { url, stop } = await startDashboard(t, store)
    const count = async () => JSON.parse(await read(`${url}/v1/jobQueues/invoices`)).status.total_count

    assert.match(await read(`${url}/`), /invoices/)
    assert.match(await read(`${url}/metrics`), /^millpond_queue_messages\{.*queue="invoices".*"ready"\} 1$/m)
    assert.equal(await count(), 1)
    assert.match((await promisify(execFile)(binary, ['queue', 'list', '--url', url])).stdout, /invoices/)
    const pause = (origin) =>
      fetch(`${url}/ui/actions/pause`, {
        method: 'POST',
        headers: { origin },
        body: new URLSearchParams({ resource: 'queues/invoices' }),
        redirect: 'manual'
      })
    assert.equal((await pause('http://localhost:1')).status, 403)
    assert.equal((await pause(url)).status, 303)
    assert.deepEqual(await first.queue.fetch(), [])
    assert.deepEqual(serversOf(process), [first.server])
    if (database) assert.ok(await isOwner(database, first.server))

    await first.millpond.close()
    const second = await startApplication()
    await eventually('the dashboard reaches the new server', async () => (await fetch(`${url}/`)).ok)
    assert.equal(await count(), 2)
    assert.deepEqual(await stop(), [0, null])
    assert.ok((await second.queue.send({})).created)
    if (database) assert.ok(await isOwner(database, second.server))
  })
}
