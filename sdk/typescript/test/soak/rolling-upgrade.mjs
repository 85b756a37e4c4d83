// A rolling deploy from the attached server of a release. RELEASED_BINARY names it, and RELEASED_MIGRATIONS is the
// number of its last migration.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { checkUndisturbed, stopAndCheck } from '../hosts/checks.mjs'
import { Fleet } from '../hosts/fleet.mjs'
import { query, startPostgres } from '../support/postgres.mjs'

const RELEASED_MIGRATIONS = Number(process.env.RELEASED_MIGRATIONS)

test('each version forwards to the other, and callers see no error', async (t) => {
  const program = process.env.RELEASED_BINARY
  assert.ok(program, 'RELEASED_BINARY is not set')
  assert.ok(RELEASED_MIGRATIONS, 'RELEASED_MIGRATIONS is not set')
  const postgres = await startPostgres()
  t.after(() => postgres.stop())
  const steps = async () => (await query(postgres.url, 'select from millpond.migration')).length
  const fleet = await Fleet.start(t, postgres.url, { program })
  const older = [...fleet.hosts]
  await fleet.deploy(undefined, async () => {
    if (older.some((host) => fleet.hosts.includes(host))) assert.equal(await steps(), RELEASED_MIGRATIONS)
  })
  assert.ok((await steps()) > RELEASED_MIGRATIONS)
  const restarted = await fleet.add(program)
  await fleet.stop(await fleet.owner())
  await fleet.progress()
  await fleet.stop(restarted)
  const jobs = await stopAndCheck(fleet)
  checkUndisturbed(fleet, jobs)
  assert.deepEqual(await query(postgres.url, 'select from pg_stat_database where deadlocks > 0'), [])
  console.log(`soak: ${jobs.length} jobs across an upgrade from migration ${RELEASED_MIGRATIONS}`)
})
