// How long a proxy's 429 delays a worker, on fake timers and a connection that does no I/O.

import assert from 'node:assert/strict'
import { syncBuiltinESMExports } from 'node:module'
import { mock, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'

// The SDK binds its timers when it is loaded.
mock.timers.enable({ apis: ['setTimeout'] })
syncBuiltinESMExports()
const { MillpondError } = await import('../dist/base/errors.js')
const { Watchers } = await import('../dist/worker/watcher.js')

const STEP_MS = 100

for (const [verb, start] of Object.entries({
  fetch: (watchers) => watchers.fetcher.fetch('q', {}),
  watch: (watchers) => watchers.add('q', 1, () => ({})).announce()
})) {
  for (const [retryAfterMs, pauseMs] of [[2000, 2000], [3_600_000, 5000]]) {
    test(`a ${verb} is repeated after ${pauseMs} ms if a proxy asks for ${retryAfterMs} ms`, async (t) => {
      let time = 0
      t.mock.method(performance, 'now', () => time)
      const sentAt = []
      const request = async (_, path) => {
        if (!path.endsWith(`:${verb}`) || sentAt.push(time) > 1) return new Promise(() => {})
        throw new MillpondError('unexpected_response', 'slow down', { status: 429, retryable: true, retryAfterMs })
      }
      start(new Watchers({ deadline: () => Infinity, request }))
      for (await setImmediate(); time < 10_000; await setImmediate()) {
        time += STEP_MS
        mock.timers.tick(STEP_MS)
      }
      // A timer is set 1 ms late, so it fires in the next step.
      assert.deepEqual(sentAt, [0, pauseMs + STEP_MS])
    })
  }
}
