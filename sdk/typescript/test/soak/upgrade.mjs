// Upgrades from a running server of the first release, whose binary RELEASED_BINARY names.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { startPostgres } from '../support/postgres.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

async function post(server, path, body) {
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  const response = await fetch(`${server.url}/v1/${path}`, init)
  assert.ok(response.ok, await response.clone().text())
  return response.json()
}

test('new servers wait beside the release, then migrate and keep its messages and leases', async (t) => {
  const postgres = await startPostgres()
  t.after(() => postgres.stop())
  const databaseUrl = await postgres.createDatabase()
  const program = process.env.RELEASED_BINARY
  assert.ok(program, 'RELEASED_BINARY is not set')
  const released = await startServer({ databaseUrl, program })
  const send = (id) => post(released, 'queues/q:send', { events: [{ id, source: '/soak', type: 'soak' }] })
  await post(released, 'queues?queue_id=q', {})
  await send('leased')
  const { messages } = await post(released, 'queues/q:lease', { visibility_timeout: '3600s' })

  const servers = await Promise.all([1, 2].map(() => startServer({ databaseUrl })))
  t.after(() => Promise.all(servers.map((server) => server.stop())))
  const readiness = () => Promise.all(servers.map(async ({ url }) => (await fetch(`${url}/readyz`)).status))
  assert.deepEqual(await readiness(), [503, 503])
  await send('waiting')
  await released.stop()

  await eventually('both have joined', async () => {
    const listed = (await (await fetch(`${servers[0].url}/v1/servers`)).json()).servers ?? []
    return listed.filter(({ state }) => state === 'active').length === 2
  })
  assert.deepEqual(await readiness(), [200, 200])
  assert.deepEqual((await post(servers[0], 'queues/q:ack', { leases: [messages[0].lease] })).stale_leases, [])
  assert.equal((await post(servers[1], 'queues/q:lease', {})).messages[0].event.id, 'waiting')
  await assert.rejects(startServer({ databaseUrl, program }), /exited before it listened/)
})
