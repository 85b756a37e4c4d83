// An application on three hosts that share only a database.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { startPostgres } from '../support/postgres.mjs'
import { startServer } from '../support/server.mjs'
import { checkCallsAfterFaults, checkUndisturbed, stopAndCheck } from './checks.mjs'
import { Fleet } from './fleet.mjs'
import { isOwner, untilOwner } from './support.mjs'

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

test('nothing is lost, policies hold and no schedule fires twice while hosts are killed and frozen', async (t) => {
  const fleet = await Fleet.start(t, await postgres.createDatabase(), { expireInSeconds: 2 })
  await fleet.killEach()
  await fleet.freezeEach()
  await stopAndCheck(fleet)
  checkCallsAfterFaults(fleet)
})

test('callers see no error during a rolling deploy, in which a new host never takes over', async (t) => {
  const fleet = await Fleet.start(t, await postgres.createDatabase())
  const owner = await fleet.owner()
  const brief = await fleet.add()
  await fleet.progress()
  await fleet.stop(brief)
  assert.equal(await fleet.owner(), owner)
  await fleet.deploy()
  checkUndisturbed(fleet, await stopAndCheck(fleet))
})

test('`millpond serve` takes over from the application and hands back, without an error', async (t) => {
  const databaseUrl = await postgres.createDatabase()
  const fleet = await Fleet.start(t, databaseUrl)
  const servers = fleet.servers()
  const separate = await startServer({ databaseUrl })
  t.after(() => separate.stop())
  await untilOwner(databaseUrl, separate.pid())
  await fleet.add()
  await fleet.traffic()
  assert.ok(await isOwner(databaseUrl, separate.pid()))
  assert.equal((await fetch(`${separate.url}/v1/jobQueues/published`)).status, 200)
  await separate.stop()
  await fleet.progress()
  assert.deepEqual(fleet.servers().slice(0, servers.length), servers, 'an attached server was restarted')
  checkUndisturbed(fleet, await stopAndCheck(fleet))
})
