// Relayed responses that wait for an event, or that a client reads slowly or not at all.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { after, before, test } from 'node:test'

import { query, startPostgres } from '../support/postgres.mjs'
import { eventually } from '../support/wait.mjs'
import { connectHost, untilOwner } from './support.mjs'

/** Together they exceed every buffer between the owner and the client. */
const MESSAGES = 24

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

/** Leases large messages through a forwarder, and returns the response before its body is read. */
async function startLease(t) {
  const database = await postgres.createDatabase()
  const owner = await connectHost(t, { database })
  await untilOwner(database, owner.server)
  const queue = owner.queue('plain')
  await queue.create({ visibilityTimeoutMs: 3_600_000 })
  for (let sent = 0; sent < MESSAGES; sent++) await queue.send('x'.repeat(160_000))
  await connectHost(t, { database })
  const directory = process.env.MILLPOND_SOCKET_DIR
  const socket = readdirSync(directory).find((name) => name.endsWith('.sock'))
  const lease = request({
    socketPath: join(directory, socket),
    method: 'POST',
    path: '/v1/queues/plain:lease',
    headers: { 'content-type': 'application/json' }
  })
  const [response] = await once(lease.end(JSON.stringify({ max_messages: MESSAGES })), 'response')
  assert.equal(response.statusCode, 200)
  return { database, owner, queue, response }
}

test('leases are revoked if their client leaves before it has read them', async (t) => {
  const { queue, response } = await startLease(t)
  response.destroy()
  await eventually('a message is delivered again', async () => (await queue.lease()).length === 1)
})

test('an owner that stops finishes a response that is being read', async (t) => {
  const { database, owner, response } = await startLease(t)
  const closing = owner.close()
  const renewal = 'select extract(epoch from seen_at)::float8 as at from millpond.server'
  await eventually(
    'it drains',
    async () => (await query(database, 'select from millpond.relay_server where is_serving')).length === 0
  )
  // A connection without requests would have been closed within two renewals.
  const [{ at }] = await query(database, renewal)
  await eventually('it keeps its lease', async () => (await query(database, renewal))[0].at > at + 1.5)
  assert.equal((await json(response)).messages.length, MESSAGES)
  await closing
})

test('a viewer gets each chunk through the relay while its job runs', async (t) => {
  const database = await postgres.createDatabase()
  const owner = await connectHost(t, { database })
  await untilOwner(database, owner.server)
  const other = await connectHost(t, { database })
  const seen = []
  const task = owner.task('chat', async (words, job) => {
    for (const word of words) {
      job.emit(word)
      await eventually('the viewer has it', () => seen.includes(word))
    }
  })
  const { id } = await task.enqueue(['a', 'b'])
  await owner.work({ handleSignals: false })
  for await (const { type, data, state } of other.task('chat').job(id).events())
    if (type === 'chunk' || type === 'result') seen.push(data ?? state)
  assert.deepEqual(seen, ['a', 'b', 'completed'])
})
