// Sends in a transaction distinguish a copy of the server's database from that database after a restart.

import assert from 'node:assert/strict'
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
  for (const send of SENDERS) await commit(copy, (db) => assert.rejects(send(db), /copy or branch/))
  await assert.rejects(Workpool.connect({ url: server.url, databaseUrl: copy }), { field: 'databaseUrl' })
  assert.deepEqual(await query(copy, 'select from millpond.intake'), [])
})

test('sends continue through a pooler, and after the database restarts with or without the server', async () => {
  const sendAll = (url) => Promise.all(SENDERS.map((send) => commit(url, send)))
  await sendAll(await startPooler(cluster.url))
  await cluster.restart('SIGINT', 0)
  await sendAll(cluster.url)
  await server.stop()
  await cluster.restart('SIGINT', 0)
  await sendAll(cluster.url)
  await server.restart()
  assert.equal((await client.jobQueue('q').get()).status.totalCount, 3)
  assert.equal((await boss.findJobs('q')).length, 3)
})
