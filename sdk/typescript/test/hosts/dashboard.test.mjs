// `millpond dashboard` beside an application's attached server.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { request } from 'node:http'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { Millpond } from 'millpond'

import { startPostgres } from '../support/postgres.mjs'
import { serversOf } from '../support/processes.mjs'
import { binary, startServer, temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { isOwner, untilOwner } from './support.mjs'

const KEY = 'the-key-of-the-dashboard'

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

function startDashboard(t, { database, dataDir }) {
  const store = database ? ['--database-url', database] : ['--data-dir', dataDir]
  // On PostgreSQL it needs nothing from the application's host.
  const env = database ? { ...process.env, MILLPOND_SOCKET_DIR: temporaryDirectory() } : process.env
  return launch(t, [...store, '--listen', '127.0.0.1:0'], env)
}

/** Starts it with the variables of the container image, except that it stays on loopback. */
function startWithKey(t, { database, dataDir = temporaryDirectory() }) {
  const store = { MILLPOND_DATA_DIR: dataDir, MILLPOND_DATABASE_URL: database }
  return launch(t, [], { ...process.env, ...store, MILLPOND_LISTEN: '127.0.0.1:0', MILLPOND_ADMIN_KEY: KEY })
}

async function launch(t, options, env) {
  const child = spawn(binary, ['dashboard', ...options], { env, stdio: ['ignore', 'pipe', 'inherit'] })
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

/** Sends a request under a public host name. A `body` makes it a POST. */
async function visit(url, headers = {}, body) {
  const options = { method: body ? 'POST' : 'GET', headers: { host: 'queues.test', ...headers }, agent: false }
  const [response] = await once(request(url, options).end(body), 'response')
  return { status: response.statusCode, headers: response.headers, body: await text(response) }
}

const bearer = (key) => ({ authorization: `Bearer ${key}`, 'content-type': 'application/json' })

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

  test(`with a key and the variable of ${flag} it checks the key, although the owner requires none`, async (t) => {
    const store = await newStore()
    const millpond = await Millpond.connect(store)
    t.after(() => millpond.close())
    const queue = millpond.jobQueue('invoices')
    await queue.ensure({})
    const { url } = await startWithKey(t, store)
    await queue.send({})

    for (const path of ['/v1/jobQueues', '/v1/credential', '/metrics']) {
      for (const headers of [{}, { host: 'localhost' }, bearer('wrong'), bearer('a.b.c')])
        assert.equal((await visit(url + path, headers)).status, 401, path)
      assert.equal((await visit(url + path, bearer(KEY))).status, 200, path)
    }
    assert.equal((await visit(`${url}/ui/api/v3/topic/t`, {}, '{}')).status, 401)
    assert.equal((await visit(`${url}/metrics`, { ...bearer(KEY), origin: 'http://other.test' })).status, 403)
    assert.equal((await visit(`${url}/healthz`)).status, 200)

    const origin = 'http://queues.test'
    const pause = (headers) => visit(`${url}/ui/actions/pause`, { origin, ...headers }, 'resource=queues/invoices')
    for (const refused of [await visit(url), await pause()]) assert.match(refused.headers.location, /sign-in/)
    assert.equal((await visit(`${url}/ui/sign-in`, { origin }, 'key=wrong')).status, 401)
    const [cookie] = (await visit(`${url}/ui/sign-in`, { origin }, `key=${KEY}`)).headers['set-cookie'][0].split(';')
    assert.match((await visit(url, { cookie })).body, /Signed in.*invoices/s)
    assert.equal((await pause({ cookie })).status, 303)
    assert.deepEqual(await queue.fetch(), [])
  })
}

test('with a key it stays closed while it owns the schema, and applications still need none', async (t) => {
  const database = await postgres.createDatabase()
  await (await Millpond.connect({ database })).close()
  const { url } = await startWithKey(t, { database })
  assert.equal((await visit(`${url}/v1/jobQueues`, bearer('wrong'))).status, 401)
  assert.equal((await visit(`${url}/v1/jobQueues`, bearer(KEY))).status, 200)
  const millpond = await Millpond.connect({ database })
  t.after(() => millpond.close())
  await millpond.jobQueue('q').create()
})

test("with a key it also accepts the owner's access keys, within their scopes", async (t) => {
  const database = await postgres.createDatabase()
  const env = { MILLPOND_ADMIN_KEY: KEY, MILLPOND_LOG: 'error,millpond_audit=off' }
  const server = await startServer({ databaseUrl: database, env })
  t.after(() => server.stop())
  const { url } = await startWithKey(t, { database })
  const createKey = (key) => visit(`${url}/v1/keys`, bearer(key), '{"scopes":["events:read"],"parent":"*"}')
  const { secret } = JSON.parse((await createKey(KEY)).body)
  assert.equal((await visit(`${url}/v1/jobQueues`, bearer(secret))).status, 200)
  assert.equal((await createKey(secret)).status, 403)
  assert.equal((await createKey('wrong')).status, 401)
})

test('without a key it does not listen on a public address', async () => {
  const run = (options, env) => promisify(execFile)(binary, ['dashboard', ...options], { env })
  const refused = run(['--database-url', postgres.url, '--listen', '0.0.0.0:0'])
  await assert.rejects(refused, { code: 2, stderr: /not a loopback address.*MILLPOND_ADMIN_KEY/ })
  // Without a store, it stops before it takes the default port.
  await assert.rejects(run([], { MILLPOND_LISTEN: '0.0.0.0:8400' }), { stderr: /ADMIN_KEY; using 127\.0\.0\.1/ })
})
