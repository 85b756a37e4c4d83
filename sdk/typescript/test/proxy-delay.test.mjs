// How long a proxy's refusal delays a worker, on fake timers and a connection that does no I/O.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MillpondError } from '../dist/base/errors.js'
import { reachesServer } from '../dist/http/connection.js'
import { persist } from '../dist/http/retry.js'
import { Watchers } from '../dist/worker/watcher.js'
import { fakeConnection, manualClock } from './support/clock.mjs'

for (const [verb, start] of Object.entries({
  fetch: (watchers) => watchers.fetcher.fetch('q', {}),
  watch: (watchers) => watchers.add('q', 1, () => ({})).announce()
})) {
  for (const [retryAfterMs, pauseMs] of [
    [2000, 2000],
    [3_600_000, 5000]
  ]) {
    test(`a ${verb} is repeated after ${pauseMs} ms if a proxy asks for ${retryAfterMs} ms`, async () => {
      const clock = manualClock()
      const sentAt = []
      const request = async (_, path) => {
        if (!path.endsWith(`:${verb}`) || sentAt.push(clock.now()) > 1) return new Promise(() => {})
        throw new MillpondError('unexpected_response', 'slow down', { status: 429, retryable: true, retryAfterMs })
      }
      start(new Watchers(fakeConnection(request)))
      await clock.advance(10_000)
      // A timer is set 1 ms late.
      assert.deepEqual(sentAt, [0, pauseMs + 1])
    })
  }
}

for (const [code, pauseMs] of [
  ['unexpected_response', 5000],
  ['not_found', 60_000]
]) {
  test(`a watch is tried again ${pauseMs} ms after a 404 with the code ${code}`, async () => {
    const clock = manualClock()
    let count = 0
    const request = () => Promise.reject(new MillpondError(code, `try ${++count}`, { status: 404 }))
    new Watchers(fakeConnection(request)).add('q', 1, () => ({})).announce()
    await clock.advance(pauseMs - 100)
    assert.equal(count, 1)
    await clock.advance(200)
    assert.equal(count, 2)
  })
}

test('a worker fetches once a second under its name while a proxy refuses its watches', async () => {
  const clock = manualClock()
  const numbers = []
  const request = async (_, path, { json }) => {
    if (path.endsWith(':watch')) throw new MillpondError('unexpected_response', 'a page', { status: 404 })
    numbers.push(JSON.parse(json).fetch_number)
    return { jobs: [] }
  }
  const watch = new Watchers(fakeConnection(request)).add('q', 1, () => ({}))
  watch.onCancelled = () => {}
  watch.announce()
  const work = async () => {
    while (numbers.length < 100 && (await watch.wait(1))) await watch.fetcher.fetch('q', {})
  }
  void work()
  await clock.advance(6500)
  assert.deepEqual(numbers, [1, 2, 3, 4, 5, 6, 7])
})

test("the 30 s of a proxy's rule start again after an outage, also for a key that may not read", async () => {
  const clock = manualClock()
  const page = new MillpondError('unexpected_response', 'a page', { status: 404 })
  const refusal = new MillpondError('credential_scope', 'no reads', { status: 403 })
  const connection = fakeConnection(() =>
    Promise.reject(clock.now() > 20_000 && clock.now() < 600_000 ? page : refusal)
  )
  let givenUpAt
  const persisting = persist(() => Promise.reject(page), { othersPass: () => reachesServer(connection) })
  persisting.catch(() => (givenUpAt = clock.now()))
  await clock.advance(631_000)
  assert.ok(givenUpAt >= 630_000, String(givenUpAt))
})

test('a stop waits at most 5 s to abandon a fetch behind a proxy that returns 404', async () => {
  const clock = manualClock()
  const page = new MillpondError('unexpected_response', 'a page', { status: 404, effect: 'unknown' })
  const { fetcher } = new Watchers(fakeConnection(() => Promise.reject(page)))
  await assert.rejects(fetcher.fetch('q', {}), page)
  let drainedAt
  void fetcher.drain().then(() => (drainedAt = clock.now()))
  await clock.advance(6000)
  assert.ok(drainedAt >= 5000, String(drainedAt))
})
