// Two Millpond servers on a Patroni cluster that keeps losing its primary. `FAILOVERS` sets how often.

import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { startCluster } from './patroni-cluster.mjs'

const FAILOVERS = Number(process.env.FAILOVERS ?? 10)
const SENDS_BETWEEN_FAULTS = 200
const DEADLINE_MS = 300_000

/** Returns the response's body, or `undefined` after a retryable error. */
async function call(server, path, body) {
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  const response = await fetch(`${server.url}/v1/${path}`, body && init)
  const result = await response.json()
  if (response.ok) return result
  assert.ok(result.retryable, JSON.stringify(result))
  await sleep(50)
}

/** Sends through each server, and works a second queue. `finish` returns what was lost and what returned. */
async function startLoad(servers) {
  for (const queue of ['kept', 'worked']) {
    const create = () => call(servers[0], `queues?queue_id=${queue}`, { spec: { max_deliveries: 100 } })
    await eventually('the queue is created', create)
  }
  const [sent, acked, returned] = [new Set(), new Set(), []]
  let [count, isRunning] = [0, true]
  const event = (id) => ({ events: [{ id, source: '/soak', type: 'soak' }] })
  async function send(server) {
    const id = String(count++)
    if (await call(server, 'queues/kept:send', event(id))) sent.add(id)
  }
  async function work(server, queue, onDelivery) {
    const leased = await call(server, `queues/${queue}:lease`, {
      max_messages: 100,
      visibility_timeout: '2s'
    })
    const messages = leased?.messages ?? []
    for (const message of messages) onDelivery(message.event.id)
    const result =
      messages.length && (await call(server, `queues/${queue}:ack`, { leases: messages.map((m) => m.lease) }))
    if (result && result.stale_leases.length === 0) for (const message of messages) acked.add(message.event.id)
  }
  const noteReturn = (id) => acked.has(id) && returned.push(id)
  async function sendAndWork() {
    await call(servers[1], 'queues/worked:send', event(String(count++)))
    await work(servers[1], 'worked', noteReturn)
  }
  const loops = [...servers.map((server) => () => send(server)), sendAndWork].map(async (step) => {
    while (isRunning) await step()
  })
  async function drain(queue, onDelivery) {
    await eventually(
      `${queue} is empty`,
      async () => {
        await work(servers[0], queue, onDelivery)
        const counts = (await call(servers[0], `queues/${queue}`))?.status
        return counts && !Number(counts.ready_count) && !Number(counts.leased_count)
      },
      DEADLINE_MS
    )
  }
  return {
    async advance() {
      const target = sent.size + SENDS_BETWEEN_FAULTS
      await eventually('sends succeed', () => sent.size >= target, DEADLINE_MS)
    },
    async finish() {
      isRunning = false
      await Promise.all(loops)
      const lost = new Set(sent)
      await drain('kept', (id) => lost.delete(id))
      await drain('worked', noteReturn)
      return { sent: sent.size, lost: [...lost], returned }
    },
    stop: () => (isRunning = false)
  }
}

async function start(t, { synchronous }) {
  const cluster = await startCluster(t, {
    nodeNames: ['a', 'b', 'c'],
    etcdNames: ['a'],
    settings: {
      // Shorter than in production, so that ten failovers take minutes.
      ttl: 8,
      loop_wait: 1,
      retry_timeout: 3,
      synchronous_mode: synchronous,
      synchronous_mode_strict: synchronous,
      maximum_lag_on_failover: 2 ** 40
    }
  })
  await cluster.primary()
  const options = {
    databaseUrl: cluster.url,
    args: ['--require-sync', synchronous ? '1' : '0'],
    env: { MILLPOND_LOG: 'off' }
  }
  const servers = [await startServer(options), await startServer(options)]
  t.after(() => Promise.all(servers.map((server) => server.stop('SIGKILL'))))
  const load = await startLoad(servers)
  t.after(load.stop)
  return { cluster, load }
}

test('with synchronous replication, failovers lose no send and bring back no acked message', async (t) => {
  const { cluster, load } = await start(t, { synchronous: true })
  for (let failover = 0; failover < FAILOVERS; failover++) {
    const primary = await cluster.primary()
    await load.advance()
    await primary.kill()
    await load.advance()
    primary.start()
  }
  await cluster.primary()
  const { sent, lost, returned } = await load.finish()
  console.log(`soak: ${FAILOVERS} failovers, ${sent} sends, ${lost.length} lost, ${returned.length} returned`)
  assert.deepEqual({ lost, returned }, { lost: [], returned: [] })
})

test('with asynchronous replication and stalled standbys, the check reports the loss', async (t) => {
  const { cluster, load } = await start(t, { synchronous: false })
  const primary = await cluster.primary()
  await load.advance()
  await cluster.stallStandbys(primary)
  await load.advance()
  await primary.kill()
  await load.advance()
  const { sent, lost } = await load.finish()
  console.log(`soak: control run, ${sent} sends, ${lost.length} lost`)
  assert.ok(lost.length > 0)
})
