// The transactions of Prisma 8 and Neon's driver. scripts/soak/orms runs this.

import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { neon } from '@neondatabase/serverless'
import { defineContract, postgres15, postgresDriver } from '@prisma/orm-postgres/contract-builder'
import prisma from '@prisma/orm-postgres/runtime'

import { Millpond } from '../../../dist/index.js'
import { startPostgres } from '../../support/postgres.mjs'
import { startServer } from '../../support/server.mjs'
import { DEADLINE_MS } from '../../support/wait.mjs'

const cluster = await startPostgres()
const server = await startServer({ databaseUrl: cluster.url })
const app = new Millpond({ url: server.url })
const task = app.task('orders')
const contract = defineContract({ models: {}, requiredCapabilities: [...postgres15, ...postgresDriver] })
const root = prisma({ contract, url: cluster.url })
const transaction = (run) => root.transaction(run, { timeout: DEADLINE_MS })

after(async () => {
  await Promise.all([root.close(), app.close()])
  await server.stop()
  await cluster.stop()
})

test('Prisma 8: a rollback enqueues nothing, and a commit one job', async () => {
  const data = { text: `it's $1 ? "é😀"` }
  const undo = (db) => task.enqueue(0, { db }).then(() => Promise.reject(new Error('undo')))
  await assert.rejects(transaction(undo), /undo/)
  const handle = await transaction(async (db) => {
    await assert.rejects(db.transaction(undo), /undo/)
    return task.enqueue(data, { db, traceContext: { a: 'b' } })
  })
  const [job, ...others] = await task.queue.fetch({ maxJobs: 9 })
  assert.deepEqual([job.data, job.traceContext, others], [data, { a: 'b' }, []])
  await transaction((db) => task.queue.complete(job, { db, output: 'done' }))
  assert.equal(await handle.result(), 'done')
})

test('Prisma 8: a batch commits, unless it fails partway', async () => {
  const jobs = Array(1001).fill(task.prepare())
  const send = (db, all) => app.sendBatch(all, { final: task.prepare(), db })
  await Promise.allSettled([transaction((db) => send(db, [...jobs, undefined]).catch(() => {}))])
  assert.equal((await task.queue.get()).status.queuedCount, 0)
  assert.equal((await (await transaction((db) => send(db, jobs))).status()).counts.total, 1001)
})

test('Prisma 8: the root client and bad options are refused by name', async () => {
  await assert.rejects(task.enqueue(1, { db: root }), { field: 'db', message: /not in a transaction/ })
  await assert.rejects(
    transaction((db) => task.enqueue(1, { db, dedupWindowMs: 1500 })),
    { field: 'dedupWindowMs' }
  )
})

test("Neon's HTTP driver is refused by name, also under Drizzle", async (t) => {
  t.mock.method(globalThis, 'fetch', () => assert.fail('the driver sent a request'))
  const sql = neon('postgres://user:password@127.0.0.1/unused')
  for (const db of [sql, { $client: sql }]) {
    await assert.rejects(task.enqueue(1, { db }), { field: 'db', message: /Neon's HTTP driver/ })
  }
})
