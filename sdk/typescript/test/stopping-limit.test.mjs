// How long a worker lists a handler that never ends, on fake timers and a connection that does no I/O.

import assert from 'node:assert/strict'
import { syncBuiltinESMExports } from 'node:module'
import { mock, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'

// The SDK binds its timers when it is loaded.
mock.timers.enable({ apis: ['setTimeout'] })
syncBuiltinESMExports()
const { Session } = await import('../dist/worker/session.js')
const { Worker } = await import('../dist/worker/worker.js')

const STEP_MS = 100
const never = () => new Promise(() => {})

test('a handler is listed as stopping for 30 s after it has given up its slot', async (t) => {
  let time = 0
  t.mock.method(performance, 'now', () => time)
  const jobs = [{ id: 'j', queue: 'q', data: null, lease_generation: '1', retry_count: 0, expire_in: '900s' }]
  let stopping
  const request = async (_, path, { body }) => {
    if (path.endsWith(':fetch')) return { jobs: jobs.splice(0) }
    if (path.endsWith(':fail')) return { ids: ['j'] }
    stopping = JSON.parse(JSON.stringify(body)).queues[0].stopping
    return never()
  }
  await Worker.forJobs(new Session({ server: {}, deadline: () => Infinity, request }), 'q', never, { timeoutMs: 5000 })
  for (const [end, expected] of [[4000], [6000, ['j']], [34_000, ['j']], [36_000]]) {
    for (await setImmediate(); time < end; await setImmediate()) {
      time += STEP_MS
      mock.timers.tick(STEP_MS)
    }
    assert.deepEqual(stopping, expected, `after ${end} ms`)
  }
})
