// How a call treats a gateway's failures, on fake timers and a transport that does no I/O.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { HttpConnection } from '../dist/http/http-connection.js'
import { manualClock } from './support/clock.mjs'

/** Returns the outcome of a call with a timeout of 30 s and the second of each try, in an outage of `outageMs`. */
async function callThrough({ status, retryAfter, outageMs = 1 }, options = { idempotent: true }) {
  const clock = manualClock()
  const seconds = []
  const page = { status, headers: new Map(retryAfter && [['retry-after', retryAfter]]), body: '<html>' }
  const send = async () => {
    seconds.push(Math.floor(clock.now() / 1000))
    return clock.now() < outageMs ? page : { status: 200, body: '{}' }
  }
  const calling = new HttpConnection({ send }, '', {}).request('POST', '/x', options)
  const [[{ reason }]] = await Promise.all([Promise.allSettled([calling]), clock.advance(31_000)])
  return { error: reason, seconds }
}

for (const status of [502, 503, 504, 520, 521, 522, 523, 524, 525, 526, 530]) {
  test(`a call is repeated after a ${status} only if that is safe`, async () => {
    assert.deepEqual(await callThrough({ status }), { error: undefined, seconds: [0, 0] })
    const { error, seconds } = await callThrough({ status, retryAfter: '2' }, {})
    assert.deepEqual([error.retryable, error.effect, error.retryAfterMs, seconds], [true, 'unknown', 2000, [0]])
  })
}

test('no call is repeated after another error page, whatever its Retry-After', async () => {
  for (const status of [500, 501, 505, 519, 531]) {
    const { error, seconds } = await callThrough({ status, retryAfter: '2' })
    assert.deepEqual([error.retryable, error.effect, error.retryAfterMs, seconds], [false, 'unknown', undefined, [0]])
  }
})

test("a call waits for a 503's Retry-After, in seconds or as a date", async (t) => {
  t.mock.method(Date, 'now', () => 0)
  for (const [retryAfter, second] of [
    ['20', 20],
    [new Date(9000).toUTCString(), 9],
    [new Date(-9000).toUTCString(), 0],
    ['soon', 0]
  ]) {
    assert.deepEqual(await callThrough({ status: 503, retryAfter }), { error: undefined, seconds: [0, second] })
  }
})

test("a Retry-After beyond the timeout slows a call's tries, but does not end them", async () => {
  const page = { status: 503, retryAfter: '3600' }
  assert.deepEqual(await callThrough({ ...page, outageMs: 20_000 }), { error: undefined, seconds: [0, 15, 22] })
  const { error, seconds } = await callThrough({ ...page, outageMs: Infinity })
  assert.deepEqual([error.status, error.retryAfterMs], [503, 60_000])
  assert.ok(seconds.length < 10, String(seconds))
})
