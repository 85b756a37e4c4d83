// How long a worker lists a handler that never ends, on fake timers and a connection that does no I/O.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { JobQueue } from '../dist/queues/job-queue.js'
import { Session } from '../dist/worker/session.js'
import { fakeConnection, manualClock } from './support/clock.mjs'

const never = () => new Promise(() => {})

test('a handler is listed as stopping for 30 s after it has given up its slot', async () => {
  const clock = manualClock()
  const jobs = [{ id: 'j', queue: 'q', data: null, lease_generation: '1', retry_count: 0, expire_in: '900s' }]
  let stopping
  const request = async (_, path, { body }) => {
    if (path.endsWith(':fetch')) return { jobs: jobs.splice(0) }
    if (path.endsWith(':fail')) return { ids: ['j'] }
    stopping = JSON.parse(JSON.stringify(body)).queues[0].stopping
    return never()
  }
  await new JobQueue(new Session(fakeConnection(request)), 'q').work(never, { timeoutMs: 5000 })
  for (const [end, expected] of [[4000], [6000, ['j']], [34_000, ['j']], [36_000]]) {
    await clock.advance(end - clock.now())
    assert.deepEqual(stopping, expected, `after ${end} ms`)
  }
})
