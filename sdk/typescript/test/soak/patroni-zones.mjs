// The three-zone layout of docs/operations/high-availability.md loses each zone in turn, with Patroni's default
// timeouts. A lost zone is frozen, because one without power or network does not close its connections either.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import pg from 'pg'

import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { startCluster } from './patroni-cluster.mjs'

const COPIES = 3
const SENDS_PER_STEP = 20
const SEND_INTERVAL_MS = 200
const DEADLINE_MS = 300_000
const LAYOUT = {
  nodeNames: ['a1', 'a2', 'b1', 'b2', 'c1'],
  etcdNames: ['a', 'b', 'c'],
  settings: { synchronous_mode: true, synchronous_mode_strict: true, synchronous_node_count: 4 },
  // Only for the test: a standby that has confirmed a commit then shows it to the next query.
  parameters: { synchronous_commit: 'remote_apply' }
}

/** Returns a promise that ends the waits for a frozen zone, and its `resolve`. */
function createLoss() {
  let resolve
  const promise = new Promise((settle) => (resolve = settle))
  return { promise, resolve }
}

async function startZone(t, cluster, name) {
  const [nodes, etcd] = [cluster.nodes, cluster.etcd].map((all) => all.filter((one) => one.name[0] === name))
  const members = [...etcd, ...nodes]
  const server = await startServer({
    databaseUrl: cluster.url,
    args: ['--require-sync', String(COPIES - 1)],
    env: { MILLPOND_LOG: 'off' }
  })
  t.after(() => server.stop('SIGKILL'))
  const pools = nodes.map(({ url }) =>
    new pg.Pool({ connectionString: url, max: 1, allowExitOnIdle: true }).on('error', () => {})
  )
  let loss = createLoss()
  const zone = {
    name,
    nodes,
    isUp: true,
    /** Returns the response's body, or `undefined` after a retryable error or the loss of the zone. */
    async post(path, body) {
      const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
      const request = fetch(`${server.url}/v1/${path}`, init).then(async (response) => {
        const result = await response.json()
        if (response.ok) return result
        assert.ok(result.retryable, JSON.stringify(result))
      })
      return Promise.race([request, loss.promise])
    },
    /** Returns for each node whether it has the message, or `undefined` if it cannot be read. */
    holds(id) {
      const sql = 'select from millpond.message where strpos(attributes, $1) > 0'
      const read = async (pool) => (await pool.query(sql, [id])).rowCount > 0
      return Promise.all(pools.map((pool) => Promise.race([read(pool), loss.promise]).catch(() => undefined)))
    },
    lose() {
      zone.isUp = false
      loss.resolve()
      process.kill(server.pid(), 'SIGSTOP')
      for (const member of members) member.freeze()
    },
    async restore() {
      await Promise.all([server.stop('SIGKILL'), ...members.map((member) => member.kill())])
      for (const member of members) member.start()
      await cluster.primary()
      await server.restart()
      loss = createLoss()
      zone.isUp = true
    }
  }
  return zone
}

/** Returns the zone of each copy of a message. It waits only for a node that cannot be read, never for replication. */
function copiesOf(zones, id) {
  async function read() {
    const up = zones.filter((zone) => zone.isUp)
    const held = await Promise.all(up.map((zone) => zone.holds(id)))
    if (held.flat().includes(undefined)) return
    return up.flatMap((zone, index) => held[index].filter(Boolean).map(() => zone.name))
  }
  return eventually('the nodes can be read', read, DEADLINE_MS)
}

/** Sends through every zone that is up, and records each message's copies as soon as it is acknowledged. */
function startSends(zones) {
  const acknowledged = []
  let isRunning = true
  const loops = zones.map(async (zone) => {
    while (isRunning) {
      const [id, sentAt] = [randomUUID(), performance.now()]
      const events = [{ id, source: '/soak', type: 'soak' }]
      if (zone.isUp && (await zone.post('queues/kept:send', { events }))) {
        acknowledged.push({ id, zone, sentAt, at: performance.now(), copies: await copiesOf(zones, id) })
      }
      await sleep(SEND_INTERVAL_MS)
    }
  })
  return {
    acknowledged,
    /** Waits until every zone that is up has acknowledged new sends, and returns those. */
    async advance() {
      const begun = performance.now()
      const fresh = () => acknowledged.filter((send) => send.sentAt > begun)
      const isDone = (zone) => !zone.isUp || fresh().filter((send) => send.zone === zone).length >= SENDS_PER_STEP
      await eventually('sends succeed', () => zones.every(isDone), DEADLINE_MS)
      return fresh()
    },
    /** Returns the longest time without an acknowledgement since `begun`, in seconds. */
    pauseSince(begun) {
      const times = [begun, ...acknowledged.map(({ at }) => at).filter((at) => at > begun)].sort((a, b) => a - b)
      return (Math.max(...times.slice(1).map((at, index) => at - times[index])) / 1000).toFixed(1)
    },
    stop() {
      isRunning = false
      return Promise.all(loops)
    }
  }
}

/** Loses a zone and restores it. Returns whether it had the primary. */
async function survive(cluster, sends, zone) {
  const hadPrimary = zone.nodes.includes(await cluster.primary())
  for (const { copies } of await sends.advance()) assert.deepEqual([...new Set(copies)], ['a', 'b', 'c'])
  const lostAt = performance.now()
  zone.lose()
  await sends.advance()
  const [pause, restoredAt] = [sends.pauseSince(lostAt), performance.now()]
  await zone.restore()
  await sends.advance()
  console.log(
    `soak: zone ${zone.name}, ${hadPrimary ? 'with' : 'without'} the primary: sends paused for ${pause} s ` +
      `at its loss and ${sends.pauseSince(restoredAt)} s at its return`
  )
  return hadPrimary
}

test('without any one zone, sends resume, have three copies and are not lost', async (t) => {
  const cluster = await startCluster(t, LAYOUT)
  await cluster.primary()
  const zones = []
  for (const name of LAYOUT.etcdNames) zones.push(await startZone(t, cluster, name))
  await eventually('the queue is created', () => zones[0].post('queues?queue_id=kept', {}), DEADLINE_MS)
  const sends = startSends(zones)
  try {
    const failovers = []
    for (const zone of zones.toReversed()) failovers.push(await survive(cluster, sends, zone))
    // The primary begins in the zone that is lost last, but Patroni may have moved it.
    if (!failovers.includes(true)) {
      const primary = await cluster.primary()
      const zone = zones.find(({ nodes }) => nodes.includes(primary))
      await survive(cluster, sends, zone)
    }
  } finally {
    await sends.stop()
  }

  const missing = new Set(sends.acknowledged.map(({ id }) => id))
  async function receive() {
    const leased = await zones[0].post('queues/kept:lease', { max_messages: 100, visibility_timeout: '60s' })
    for (const { event } of leased?.messages ?? []) missing.delete(event.id)
    return missing.size === 0
  }
  await eventually('every acknowledged message is delivered', receive, DEADLINE_MS)
  const fewest = Math.min(...sends.acknowledged.map(({ copies }) => copies.length))
  console.log(`soak: ${sends.acknowledged.length} sends, none lost, each with at least ${fewest} copies`)
  assert.ok(fewest >= COPIES)
})
