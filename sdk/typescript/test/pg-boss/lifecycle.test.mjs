// Starting, stopping, and the features that the adapter refuses.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { fromPglite, getConstructionPlans, PgBoss, systemClock, TestClock } from 'millpond/pg-boss'

import { startServer, temporaryDirectory } from '../support/server.mjs'
import { jobIn, startBoss, useServer } from './support.mjs'

const start = useServer()

test('dataDir runs a server that keeps its jobs between starts', async (t) => {
  const boss = await startBoss(t, { dataDir: temporaryDirectory() })
  const id = await boss.send('q')
  await boss.stop()
  await boss.start()
  await boss.work('q', async () => {})
  await jobIn(boss, 'q', id, 'completed')
  await assert.rejects(
    boss.work('q', { transactional: true }, async () => {}),
    /require the server's PostgreSQL/
  )
})

test('stop finishes the calls in flight and refuses later ones', async (t) => {
  const boss = await start(t)
  let stops = 0
  boss.on('stopped', () => stops++)
  const [id] = await Promise.all([boss.send('q'), boss.stop(), boss.stop()])
  assert.equal(stops, 1)
  await assert.rejects(boss.send('q'), /not opened/)
  await assert.rejects(
    boss.work('q', async () => {}),
    /stopped/
  )
  await boss.start()
  await jobIn(boss, 'q', id, 'created')
})

test('start retries until the server is up, and a worker outlives a restart', async (t) => {
  const server = await startServer()
  await server.stop()
  const boss = new PgBoss({ url: server.url })
  t.after(() => boss.stop().then(() => server.stop()))
  await assert.rejects(boss.start(), { code: 'unreachable' })
  const warned = once(boss, 'warning')
  const starting = boss.start({ attempts: 100 })
  assert.equal((await warned)[0].data.type, 'start_retry')
  await server.restart()
  await starting

  await boss.createQueue('q')
  await boss.on('error', () => {}).work('q', async () => {})
  await jobIn(boss, 'q', await boss.send('q'), 'completed')
  await server.restart()
  await jobIn(boss, 'q', await boss.send('q'), 'completed')
})

test('stop cancels the retries of start', async () => {
  const server = await startServer()
  await server.stop()
  const boss = new PgBoss({ url: server.url })
  const warned = once(boss, 'warning')
  const starting = assert.rejects(boss.start({ attempts: 100 }), { code: 'unreachable' })
  await warned
  await Promise.all([boss.stop(), starting])
})

test('configurations that an attached server cannot use fail at once with the remedy', async () => {
  const db = { executeSql: async () => ({ rows: [] }) }
  await assert.rejects(new PgBoss({ db }).start({ attempts: 100 }), /also pass connectionString/)
  const versions = { cockroachdb: 'CockroachDB CCL v24.1.0', yugabytedb: 'PostgreSQL 15.2-YB-2.25.0.0-b0 on x86_64' }
  for (const [backend, version] of Object.entries(versions)) {
    const other = { executeSql: async () => ({ rows: [{ version }] }) }
    const boss = new PgBoss({ backend, db: other, host: temporaryDirectory() })
    await assert.rejects(boss.start(), new RegExp(`does not run on backend ${backend}`))
  }
})

test('options for missing features emit warnings', async (t) => {
  const boss = new PgBoss({
    url: start.url,
    registerInstance: true,
    openTelemetry: { enabled: true },
    clock: systemClock
  })
  t.after(() => boss.stop())
  const options = []
  await boss.on('warning', ({ data }) => options.push(data.option)).start()
  assert.deepEqual(options, ['registerInstance'])
})

test("features that need pg-boss's tables or clock are refused by name", async (t) => {
  const boss = await start(t)
  assert.throws(() => new TestClock(), /TestClock is not supported/)
  assert.throws(() => new PgBoss({ clock: { ...systemClock } }), /clock is not supported/)
  assert.throws(() => getConstructionPlans(), /getConstructionPlans\(\) is not supported/)
  assert.throws(() => fromPglite({}), /Use the dataDir option/)
  await assert.rejects(boss.getInstances(), /getInstances\(\) is not supported/)
  await assert.rejects(boss.detectSchemaDrift(), /detectSchemaDrift\(\) is not supported/)
  assert.deepEqual(
    [await boss.getBamEntries(), await boss.getReindexCommands(), await boss.isInstalled()],
    [[], [], true]
  )
})

test('cronWorkerIntervalSeconds emits one deprecation warning', (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {})
  for (const cronWorkerIntervalSeconds of [1, 2]) new PgBoss({ cronWorkerIntervalSeconds })
  assert.deepEqual(
    mock.calls.map((call) => call.arguments.slice(1)),
    [['DeprecationWarning', 'PGBOSS_DEP_CRON_WORKER_INTERVAL']]
  )
})
