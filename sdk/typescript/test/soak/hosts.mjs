// An application on hosts that have their own network, process IDs and name, and can reach only the database. It
// needs root, in network and mount namespaces of its own. NEXT_BINARY names a build with one more migration.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { checkCallsAfterFaults, checkUndisturbed, stopAndCheck } from '../hosts/checks.mjs'
import { Fleet } from '../hosts/fleet.mjs'
import { query, startPostgres, unprivileged } from '../support/postgres.mjs'
import { eventually } from '../support/wait.mjs'

const ROUNDS = Number(process.env.ROUNDS ?? 3)
/** Longer than the ownership lease, so that a forwarder is taken for gone too. */
const OUTAGE_MS = 6000

const ip = (line) => execFileSync('ip', line.split(' '))

let postgres
before(async () => {
  assert.deepEqual(Object.keys(networkInterfaces()), ['lo'], 'run this in a new network namespace')
  const rules = join(unprivileged().cwd, 'hba')
  writeFileSync(rules, 'host all all all trust\n')
  postgres = await startPostgres({ listen_addresses: '0.0.0.0', hba_file: rules })
})
after(() => postgres?.stop())

let hosts = 0
/** Creates a host whose only route is a link to the database's namespace. */
function place(database) {
  const name = `host${++hosts}`
  const [outside, inside] = [1, 2].map((end) => `10.${hosts >> 8}.${hosts & 255}.${end}`)
  ip(`netns add ${name}`)
  ip(`link add ${name} type veth peer name eth0 netns ${name}`)
  ip(`address add ${outside}/30 dev ${name}`)
  ip(`link set ${name} up`)
  ip(`-n ${name} address add ${inside}/30 dev eth0`)
  ip(`-n ${name} link set eth0 up`)
  const isolated = ['unshare', '--pid', '--uts', '--fork', '--mount-proc']
  return {
    name,
    database: database.replace('127.0.0.1', outside),
    command: ['ip', 'netns', 'exec', name, ...isolated, 'sh', '-c', `hostname ${name} && exec "$@"`, 'sh'],
    isOwn: (server) => server.startsWith(`${name} `)
  }
}

function checkNoPorts(fleet) {
  const LISTEN = '0A'
  for (const { pid } of fleet.hosts) {
    const sockets = ['tcp', 'tcp6'].flatMap((file) => readFileSync(`/proc/${pid}/net/${file}`, 'utf8').split('\n'))
    assert.deepEqual(
      sockets.filter((line) => line.trim().split(/\s+/)[3] === LISTEN),
      []
    )
  }
}

async function disconnectEach(fleet) {
  for (const host of await fleet.inTurn()) {
    const link = (state) => ip(`link set ${host.place.name} ${state}`)
    const reconnect = () => sleep(OUTAGE_MS).then(() => link('up'))
    await fleet.without(host, () => link('down'), reconnect)
  }
}

test('hosts are killed, frozen, disconnected and replaced in turn', async (t) => {
  const fleet = await Fleet.start(t, await postgres.createDatabase(), { place, expireInSeconds: 5 })
  checkNoPorts(fleet)
  for (let round = 0; round < ROUNDS; round++) {
    await fleet.killEach()
    await fleet.freezeEach(OUTAGE_MS)
    await disconnectEach(fleet)
    await fleet.deploy()
  }
  const jobs = await stopAndCheck(fleet)
  checkCallsAfterFaults(fleet)
  console.log(`soak: ${jobs.length} jobs through ${ROUNDS * 9} faults and ${ROUNDS} deploys`)
})

test('a rolling deploy migrates once the last older host has stopped, and callers see no error', async (t) => {
  const next = process.env.NEXT_BINARY
  assert.ok(next, 'NEXT_BINARY is not set')
  const database = await postgres.createDatabase()
  const fleet = await Fleet.start(t, database, { place })
  await fleet.deploy()
  const steps = async () => (await query(database, 'select from millpond.migration')).length
  const [before, older] = [await steps(), [...fleet.hosts]]
  await fleet.deploy(next, async () => {
    if (older.some((host) => fleet.hosts.includes(host))) assert.equal(await steps(), before)
  })
  await eventually('the schema is migrated', async () => (await steps()) === before + 1)
  await fleet.progress()
  const jobs = await stopAndCheck(fleet)
  checkUndisturbed(fleet, jobs)
  console.log(`soak: ${jobs.length} jobs across a migration`)
})
