// The warnings that the SQL functions for roles send to a driver.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import pg from 'pg'

import { startPostgres } from './support/postgres.mjs'
import { startServer } from './support/server.mjs'

test('grant_send warns while the role has full access', async (t) => {
  const cluster = await startPostgres()
  const server = await startServer({ databaseUrl: cluster.url })
  const owner = new pg.Client(cluster.url)
  t.after(async () => {
    await owner.end()
    await server.stop()
    await cluster.stop()
  })
  const notices = []
  await owner.on('notice', (notice) => notices.push(notice)).connect()

  await owner.query("create role app; select millpond.grant_send('app'), millpond.grant_access('app')")
  assert.deepEqual(notices, [])
  await owner.query("select millpond.grant_send('app')")
  const { severity, message, hint } = notices.pop()
  assert.equal(severity, 'WARNING')
  assert.match(message, /role app keeps its full access/)
  assert.match(hint, /millpond.revoke_access/)
  await owner.query("select millpond.revoke_access('app'); select millpond.grant_send('app')")
  assert.deepEqual(notices, [])
})
