// The option `openTelemetry`, on PostgreSQL.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { propagation } from '@opentelemetry/api'
import { W3CTraceContextPropagator } from '@opentelemetry/core'
import * as adapter from 'millpond/pg-boss'

import { query, startPostgres } from '../support/postgres.mjs'
import { startServer } from '../support/server.mjs'
import { inSpan, linksOf, newTelemetry, pathsOf, registerTelemetry, spanIdOf } from '../support/telemetry.mjs'
import { eventually } from '../support/wait.mjs'
import { recordTelemetry } from './reference/telemetry.mjs'
import { HOUR, onReference, startBoss, uniqueSchema } from './support.mjs'

let postgres, server
before(async () => {
  postgres = await startPostgres()
  server = await startServer({ databaseUrl: postgres.url })
})
after(async () => {
  await server.stop()
  await postgres.stop()
})

const PROPAGATE = { propagateContext: true }
const start = (t, openTelemetry, queues, options) =>
  startBoss(t, { url: server.url, connectionString: postgres.url, openTelemetry, ...options }, queues)
const fetchOne = (boss) => eventually('a job is ready', async () => (await boss.fetch('q'))[0])

/** Each sends one job to `q`, under the name of its span. */
const SENDERS = {
  'send q': (boss, options) => boss.send('q', {}, options),
  'insert q': (boss, options) => boss.insert('q', [{}], options),
  'flow q': (boss, options) =>
    boss.flow(
      [
        { ref: 'a', name: 'q' },
        { ref: 'b', name: 'q', dependsOn: ['a'] }
      ],
      options
    ),
  'publish event': (boss, options) => boss.publish('event', {}, options)
}

test('one trace leads from the send through a retry to the completion', async (t) => {
  const { spans, ended } = registerTelemetry(t)
  const boss = await start(t, PROPAGATE)
  const tenants = []
  await inSpan('boot', () =>
    boss.work('q', async ([job]) => {
      tenants.push(propagation.getActiveBaggage().getEntry('tenant').value)
      if (job.retryCount === 0) throw new RangeError('busy')
    })
  )
  await inSpan('request', () => boss.send('q'), { tenant: 'acme' })
  await Promise.all([ended('fail q'), ended('complete q')])
  const process = 'request > send q > process q'
  const attempts = [process, `${process} ! RangeError`, `${process} > complete q`, `${process} > fail q`]
  assert.deepEqual(pathsOf(spans()), ['boot', 'request', 'request > send q', ...attempts])
  assert.deepEqual(tenants, ['acme', 'acme'])
  assert.equal(new Set(spans().map((span) => span.spanContext().traceId)).size, 2)
})

test('spans and metrics are those of pg-boss', async (t) => {
  const options = { connectionString: postgres.url, schema: uniqueSchema() }
  const actual = await recordTelemetry(adapter, { ...options, url: server.url }, t)
  await query(postgres.url, `drop schema ${options.schema} cascade`)
  assert.deepEqual(actual, await onReference('telemetry', 'recordTelemetry', options))
})

for (const [name, send] of Object.entries(SENDERS)) {
  test(`"${name}" stores its context, also with db`, async (t) => {
    const { spans } = registerTelemetry(t)
    const boss = await start(t, PROPAGATE)
    await boss.subscribe('event', 'q')
    for (const options of [{}, { db: boss.getDb() }]) {
      await send(boss, options)
      await fetchOne(boss)
      assert.deepEqual(linksOf(spans('receive q').at(-1)), [spanIdOf(spans(name).at(-1))])
    }
  })
}

test('a call with db leaves the context out if the schema predates it', async (t) => {
  registerTelemetry(t)
  const boss = await start(t, PROPAGATE)
  await boss.subscribe('event', 'q')
  const db = {
    executeSql(text, values) {
      assert.doesNotMatch(JSON.stringify(values), /trace_context/)
      return boss.getDb().executeSql(text.replace("'trace_context'", "'a_later_column'"), values)
    }
  }
  for (const send of Object.values(SENDERS)) {
    await send(boss, { db })
    await fetchOne(boss)
  }
})

test('by default there are spans but no stored context, and with enabled: false neither', async (t) => {
  const { spans, ended, collect } = registerTelemetry(t)
  const off = await start(t, { enabled: false, ...PROPAGATE })
  await off.send('q')
  await off.complete('q', await fetchOne(off))
  assert.deepEqual([spans(), await collect()], [[], {}])
  const boss = await start(t, undefined)
  await boss.send('q')
  await boss.work('q', async () => {})
  await ended('complete q')
  assert.deepEqual(pathsOf(spans()), ['process q', 'process q > complete q', 'send q'])
})

test('providers and a propagator work without being registered', async (t) => {
  const { tracerProvider, meterProvider, spans, ended, collect } = newTelemetry()
  const propagator = new W3CTraceContextPropagator()
  const boss = await start(t, { tracerProvider, meterProvider, propagator, ...PROPAGATE })
  await boss.subscribe('event', 'q')
  await boss.publish('event')
  await boss.work('q', async () => {})
  await ended('complete q')
  assert.equal(pathsOf(spans()).at(-1), 'publish event > process q > complete q')
  const [{ attributes, value }] = (await collect())['messaging.client.sent.messages'].dataPoints
  assert.deepEqual([attributes['messaging.destination.name'], value], ['q', 1])
})

test('the gauge has the counts of each queue, also for a provider that is registered later', async (t) => {
  const boss = await start(t, undefined, { 'a/1': {} }, { queueCacheIntervalSeconds: 1 })
  await boss.insert('a/1', [{}, {}, {}, { startAfter: HOUR }])
  await boss.fetch('a/1')
  const { collect } = registerTelemetry(t)
  const { dataPoints } = await eventually('the gauge is reported', async () => (await collect())['pgboss.queue.jobs'])
  const counts = Object.fromEntries(dataPoints.map(({ attributes, value }) => [attributes['pgboss.job.state'], value]))
  assert.deepEqual(counts, { deferred: 1, ready: 2, blocked: 0, active: 1, failed: 0 })
  assert.equal(dataPoints[0].attributes['messaging.destination.name'], 'a/1')
})
