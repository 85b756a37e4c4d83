import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { collect, useClient } from './support/client.mjs'
import { beforeTimers, DEADLINE_MS, eventually } from './support/wait.mjs'

const fixture = useClient()
const UNHURRIED = { timeoutMs: 3_600_000 }

/** Runs a job that fails once, and returns when it has completed. */
async function runJob(t, name, listen) {
  const app = new Millpond({ url: fixture.server.url })
  t.after(() => app.close({ timeoutMs: 0 }))
  const options = { concurrency: 1, retryBackoff: false, retryDelayMs: 0, logFailures: false }
  app.task(name, options, (_, job) => assert.ok(job.retryCount))
  listen(app)
  const workers = await app.work({ handleSignals: false })
  await (await fixture.millpond.task(name).enqueue()).result()
  return workers
}

test("listeners hold no slot, keep a job's order, and end before a stop does", async (t) => {
  const [gate, seen] = [new EventEmitter(), []]
  const workers = await runJob(t, 'ordered', (app) => {
    app.on('retried', () => once(gate, 'open').then(() => seen.push('retried')))
    app.on('completed', () => seen.push('completed'))
  })
  const stopping = workers.stop(UNHURRIED).then(() => seen.push('stopped'))
  await eventually('the worker has left', async () => (await collect(fixture.millpond.workers('ordered'))).length === 0)
  await eventually('the listener runs', () => gate.emit('open'))
  await stopping
  assert.deepEqual(seen, ['retried', 'completed', 'stopped'])
})

test('a stop leaves a listener behind after its timeout', async (t) => {
  const workers = await runJob(t, 'stuck', (app) => app.on('completed', () => new Promise(() => {})))
  await assert.doesNotReject(beforeTimers(workers.stop({ timeoutMs: 10 }), DEADLINE_MS))
})

for (const [kind, listener] of Object.entries({
  plain: (close) => close(),
  chained: (close, read) => read().then(close),
  async: async (close, read) => read().then(close),
  nested: async function nested(close, read, depth = 20) {
    await read()
    await Promise.all([depth > 0 ? nested(close, read, depth - 1) : close()])
  }
})) {
  test(`a listener that closes its client waits for the others, but not for itself: ${kind}`, async (t) => {
    const seen = []
    const hasLeft = async () => (await collect(fixture.millpond.workers(kind))).length === 0
    await runJob(t, kind, (app) => {
      const close = () => app.close(UNHURRIED).then(() => seen.push('closed'))
      const read = () => app.jobQueue(kind).get()
      app.on('completed', () =>
        eventually('the worker has left', hasLeft)
          .then(read)
          .then(() => seen.push('other'))
      )
      app.on('completed', () => listener(close, read))
    })
    await eventually('the client is closed', () => seen.includes('closed'))
    assert.deepEqual(seen, ['other', 'closed'])
  })
}
