// Telemetry that throws, in the native client and the pg-boss adapter.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { registered } from '../dist/tracing/api.js'
import { startBoss } from './pg-boss/support.mjs'
import { untilState, useClient } from './support/client.mjs'
import { registerTelemetry } from './support/telemetry.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const warnings = []
process.on('warning', ({ message }) => message.includes('broken telemetry') && warnings.push(message))

function fail() {
  throw new Error('broken telemetry')
}
const allMethods = (method) => new Proxy({}, { get: () => method })
const broken = allMethods(fail)

// A span processor throws from `startSpan` or from a span's `end`.
for (const [name, fault] of Object.entries({
  provider: { trace: broken, metrics: broken },
  'tracer or meter': { trace: allMethods(() => broken), metrics: allMethods(() => broken) },
  span: { trace: { getTracer: () => allMethods(() => broken) } },
  instrument: { metrics: { getMeter: () => allMethods(() => broken) } },
  propagator: { propagation: broken },
  'extracted context': { propagation: allMethods(() => broken) },
  'context manager': { context: broken },
  'context manager that has run its callback': { context: { active() {}, with: (_, run) => fail(run()) } }
})) {
  test(`a throwing ${name} changes no outcome, and the process warns once`, async (t) => {
    registerTelemetry(t)
    const working = Object.fromEntries(Object.keys(fault).map((api) => [api, registered()[api]]))
    Object.assign(registered(), fault)
    try {
      await runJobs(t)
    } finally {
      Object.assign(registered(), working)
    }
    assert.equal(warnings.length, 1)
  })
}

async function runJobs(t) {
  let calls = 0
  async function failFirst() {
    if (++calls % 2) throw new Error('first attempt')
  }
  const queue = await fixture.newQueue()
  const options = { traceContext: { key: 'value' } }
  await queue.send({}, options)
  await queue.complete(await queue.fetch())
  const { id } = await queue.send({}, options)
  const worker = await queue.work(failFirst, { onError: assert.ifError })
  assert.equal((await untilState(queue, id, 'completed')).retryCount, 1)
  await worker.stop()
  const { totalCount, completedCount } = (await queue.get()).status
  assert.deepEqual([totalCount, completedCount, calls], [2, 2, 2])

  const boss = await startBoss(t, { url: fixture.server.url, openTelemetry: { propagateContext: true } })
  await boss.subscribe('event', 'q')
  await boss.publish('event')
  await boss.complete('q', (await boss.fetch('q'))[0].id)
  const sent = await boss.send('q')
  await boss.work('q', async () => void calls++)
  await eventually('the job is completed', async () => (await boss.getJobById('q', sent)).state === 'completed')
  await boss.stop()
  assert.equal(calls, 3)
}
