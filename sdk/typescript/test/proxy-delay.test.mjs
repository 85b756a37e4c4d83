// How long a proxy's 429 delays a worker, on fake timers and a connection that does no I/O.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MillpondError } from '../dist/base/errors.js'
import { Watchers } from '../dist/worker/watcher.js'
import { fakeConnection, manualClock } from './support/clock.mjs'

for (const [verb, start] of Object.entries({
  fetch: (watchers) => watchers.fetcher.fetch('q', {}),
  watch: (watchers) => watchers.add('q', 1, () => ({})).announce()
})) {
  for (const [retryAfterMs, pauseMs] of [[2000, 2000], [3_600_000, 5000]]) {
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
