// Tests of timers need no server and no wait: a clock that moves only when asked, and a connection without I/O.

import { setImmediate } from 'node:timers/promises'

import { useClock } from '../../dist/base/clock.js'
import { Server } from '../../dist/http/server.js'

/** Replaces the SDK's clock for the rest of the process. It starts at 0. */
export function manualClock() {
  let time = 0
  const timers = new Set()
  const clock = {
    now: () => time,
    setTimeout(callback, delayMs) {
      const timer = { at: time + delayMs, callback, unref: () => timer }
      timers.add(timer)
      return timer
    },
    clearTimeout: (timer) => timers.delete(timer),
    /** Returns the time until the next timer. */
    idleMs: () => Math.min(...[...timers].map(({ at }) => at - time)),
    fireNext() {
      const [next] = [...timers].sort((a, b) => a.at - b.at)
      if (!next) return
      time = next.at
      timers.delete(next)
      next.callback()
    },
    /** Fires each timer at its own time, and lets promises settle in between. */
    async advance(durationMs) {
      const end = time + durationMs
      for (;;) {
        await setImmediate()
        if (time + clock.idleMs() > end) break
        clock.fireNext()
      }
      time = end
    }
  }
  useClock(clock)
  return clock
}

export function fakeConnection(request) {
  return { peer: {}, server: new Server(), deadline: () => Infinity, request }
}
