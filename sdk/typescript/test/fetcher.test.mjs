// The timeouts of fetches, on a connection that does no I/O.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MillpondError } from '../dist/base/errors.js'
import { Server } from '../dist/http/server.js'
import { Fetcher } from '../dist/worker/fetcher.js'
import { eventually } from './support/wait.mjs'

const job = (fields) => ({ id: 'a', expire_in: '900s', ...fields })

/**
 * Stops the clock. `fetch(...tries)` returns the timeout of each try. A try is `{ jobs, takesMs }`, or `'hangs'`,
 * which moves the clock to its deadline, or `'old'`, which an older server refuses.
 */
function onStoppedClock(t) {
  let time = 0
  t.mock.method(performance, 'now', () => time)
  let tries, timeouts
  const server = new Server()
  const fetcher = new Fetcher({
    server,
    deadline: () => time + 30_000,
    async request(_, path, { deadline }) {
      if (!path.endsWith(':fetch')) return {}
      timeouts.push(deadline - time)
      const next = tries.shift()
      if (next === 'old') throw new MillpondError('unknown_field', 'unknown field', { field: 'worker' })
      time = next === 'hangs' ? deadline : time + (next.takesMs ?? 0)
      if (next !== 'hangs') return { jobs: next.jobs ?? [] }
      throw new MillpondError('connection_lost', 'timed out', { retryable: true, effect: 'unknown' })
    }
  })
  const measure =
    (call) =>
    async (...given) => {
      ;[tries, timeouts] = [given, []]
      await call()
      return timeouts
    }
  return {
    server,
    fetch: measure(() => fetcher.fetch('q', { grace: '5s' })),
    fetchOther: measure(() => fetcher.fetch('other', {})),
    completeAndFetch: measure(() => fetcher.completeAndFetch('q', [], {}))
  }
}

test("a fetch times out after half of its queue's shortest lease", async (t) => {
  const { fetch, fetchOther, completeAndFetch } = onStoppedClock(t)
  assert.deepEqual(await fetch({ jobs: [job()] }), [5000])
  assert.deepEqual(await fetch({ jobs: [job({ expire_in: '2s' })] }), [5000])
  assert.deepEqual(await fetch({ jobs: [job({ heartbeat: '3s' }), job()] }), [3500])
  assert.deepEqual(await fetch({}), [1500])
  assert.deepEqual(await completeAndFetch({}), [1500])
  assert.deepEqual(await fetchOther({}), [5000])
})

test('the timeout of a fetch grows on a slow link, and shrinks again', async (t) => {
  const { fetch } = onStoppedClock(t)
  await fetch({ jobs: [job({ heartbeat: '1s' })] })
  assert.deepEqual(await fetch('hangs', 'hangs', { takesMs: 1200 }), [500, 1000, 2000])
  assert.deepEqual(await fetch({}), [3600])
  assert.deepEqual(await fetch({}), [500])
})

test('a fetch that cannot be abandoned keeps the long timeout', async (t) => {
  const { server, fetch } = onStoppedClock(t)
  await fetch({ jobs: [job({ heartbeat: '1s' })] })
  server.noteLacking('fetch_number')
  assert.deepEqual(await fetch({}), [5000])
})

test('a fetch that is repeated for an older server gets the long timeout', async (t) => {
  const { fetch } = onStoppedClock(t)
  await fetch({ jobs: [job({ heartbeat: '1s' })] })
  assert.deepEqual(await fetch('old', {}), [500, 5000])
})

test('the next call has twice the timeout that a fetch has reached', async (t) => {
  const { fetch, completeAndFetch } = onStoppedClock(t)
  await fetch({ jobs: [job({ heartbeat: '3s' })] })
  await assert.rejects(completeAndFetch('hangs'), { code: 'connection_lost' })
  assert.deepEqual(await fetch({}), [3000])
})

test("a first fetch that hangs is abandoned by the queue's heartbeat", async () => {
  const calls = []
  // This connection ignores deadlines, so only the queue's heartbeat can end the first fetch.
  const server = new Server()
  const fetcher = new Fetcher({
    server,
    deadline: () => Infinity,
    async request(method, path, { body }) {
      calls.push([method, path, ...(body?.fetch_numbers ?? [])].join(' '))
      if (method === 'GET') return { spec: { expire_in: '900s', heartbeat: '1s' } }
      return calls.length === 1 ? new Promise(() => {}) : { jobs: [job()] }
    }
  })
  const fetching = fetcher.fetch('q', {})
  await eventually('the fetch is repeated', () => calls.length === 4)
  assert.equal((await fetching).jobs.length, 1)
  assert.deepEqual(calls, [
    'POST /jobQueues/q:fetch',
    'GET /jobQueues/q',
    'POST /workers:abandon 1',
    'POST /jobQueues/q:fetch'
  ])
})
