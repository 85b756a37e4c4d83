// Sends in a transaction distinguish a copy of the server's database from that database after a restart.

import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { after, before, test } from 'node:test'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'
import { Workpool } from 'millpond/workpool'
import pg from 'pg'

import { copyDatabase, query, startPooler, startPostgres } from './support/postgres.mjs'
import { startServer } from './support/server.mjs'

let cluster, server, client, boss, copy
before(async () => {
  cluster = await startPostgres()
  server = await startServer({ databaseUrl: cluster.url, args: ['--log', 'off'] })
  client = await Millpond.connect({ url: server.url })
  boss = await new PgBoss({ url: server.url }).on('error', () => {}).start()
  await client.jobQueue('q').ensure()
  await boss.createQueue('q')
  await (await Workpool.connect({ url: server.url, databaseUrl: cluster.url })).stop()
  copy = await copyDatabase(cluster.url, await cluster.createDatabase())
})
after(async () => {
  await boss.stop({ graceful: false })
  await client.close()
  await server.stop()
  await cluster.stop()
})

const sendTo = (url, sender, queue = 'q') => commit(url, (db) => sender.jobQueue(queue).send({}, { db }))
const SENDERS = [(db) => client.jobQueue('q').send({}, { db }), (db) => boss.send('q', {}, { db })]

async function commit(url, run) {
  const connection = new pg.Client(url)
  await connection.connect()
  try {
    await connection.query('begin')
    await run({ executeSql: (text, values) => connection.query(text, values) })
    assert.equal((await connection.query('commit')).command, 'COMMIT')
  } finally {
    await connection.end()
  }
}

test('a send to a copy is refused, and leaves its transaction usable', async () => {
  await commit(copy, (db) => assert.rejects(boss.publish('event', {}, { db }), /copy or branch/))
  for (const send of SENDERS) await commit(copy, (db) => assert.rejects(send(db), /copy or branch/))
  await assert.rejects(Workpool.connect({ url: server.url, databaseUrl: copy }), { field: 'databaseUrl' })
  assert.deepEqual(await query(copy, 'select from millpond.intake'), [])
})

test('sends continue through a pooler, and after the database restarts with or without the server', async () => {
  const sendAll = (url) => Promise.all(SENDERS.map((send) => commit(url, send)))
  await sendAll(await startPooler(cluster.url))
  const { databaseId } = await client.jobQueue('q').get()
  // The request is waiting before the server can notice the restart.
  process.kill(server.pid(), 'SIGSTOP')
  await cluster.restart('SIGINT', 0)
  const first = client.jobQueue('q').get()
  const workpool = Workpool.connect({ url: server.url, databaseUrl: cluster.url })
  await query(cluster.url, 'select')
  process.kill(server.pid(), 'SIGCONT')
  assert.notEqual((await first).databaseId, databaseId)
  await (await workpool).stop()
  await sendAll(cluster.url)
  await server.stop()
  await cluster.restart('SIGINT', 0)
  await sendAll(cluster.url)
  await server.restart()
  assert.equal((await client.jobQueue('q').get()).status.totalCount, 3)
  assert.equal((await boss.findJobs('q')).length, 3)
})

test('a client that never matched refuses a database that the server cannot confirm', async (t) => {
  const preview = await Millpond.connect({ url: server.url })
  t.after(() => preview.close())
  // This caches the queue.
  await assert.rejects(sendTo(await cluster.createDatabase(), preview), /no Millpond schema/)
  await server.stop()
  t.after(() => server.restart())
  const send = (db) => preview.jobQueue('q').send({}, { db, requestTimeoutMs: 100 })
  await assert.rejects(commit(copy, send), { retryable: true })
  assert.deepEqual(await query(copy, 'select from millpond.intake'), [])
})

test('clients notice that the server has moved, when they read a queue or after a minute', async (t) => {
  const realNow = performance.now.bind(performance)
  let aheadMs = 0
  t.mock.method(performance, 'now', () => realNow() + aheadMs)
  const reader = await Millpond.connect({ url: server.url })
  t.after(() => reader.close())
  await reader.jobQueue('unread').ensure()
  await sendTo(cluster.url, reader)
  await server.stop()
  aheadMs += 61_000
  const connect = t.mock.method(Socket.prototype, 'connect')
  await sendTo(cluster.url, client)
  await sendTo(cluster.url, reader)
  connect.mock.resetCalls()
  await sendTo(cluster.url, reader)
  assert.equal(connect.mock.callCount(), 1, 'the next send connects only to the database')

  const moved = await copyDatabase(cluster.url, await cluster.createDatabase())
  server = await startServer({ databaseUrl: moved, args: ['--log', 'off'], listen: new URL(server.url).host })
  for (const queue of ['unread', 'q']) await assert.rejects(sendTo(cluster.url, reader, queue), /copy or branch/)
  aheadMs += 61_000
  for (const send of SENDERS) {
    await assert.rejects(commit(cluster.url, send), /copy or branch/)
    await commit(moved, send)
  }
})
