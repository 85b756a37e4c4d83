/** Binds Node's clock, timers and random IDs at load, so that an application's fakes do not affect the SDK. */

import { randomUUID } from 'node:crypto'
import { performance } from 'node:perf_hooks'
import * as timers from 'node:timers'

import { useRandomUuids } from './ids.js'
import { useClock } from './timers.js'

export * from './timers.js'
export const { setImmediate } = timers

useRandomUuids(randomUUID)
useClock({ now: () => performance.now(), setTimeout: timers.setTimeout, clearTimeout: timers.clearTimeout })

const nextTick = process.nextTick.bind(process)

/** Resolves after all pending promise callbacks, which may add calls, and before any I/O or timer. */
export function endOfTick(): Promise<void> {
  return new Promise((resolve) => void Promise.resolve().then(() => nextTick(resolve)))
}

/** Calls an application's listener outside the caller's stack, so that one that throws cannot end a worker. */
export function defer(listener: () => void): void {
  nextTick(listener)
}

let probed: { setImmediate: unknown; fake: boolean } | undefined

/** Returns whether the global timers are a test's fakes. A tracing library's wrapper still returns Node's handle. */
export function globalTimersAreFake(): boolean {
  if (probed?.setImmediate !== globalThis.setImmediate) {
    const handle: unknown = globalThis.setImmediate(() => {})
    globalThis.clearImmediate(handle as NodeJS.Immediate)
    const fake = (Object(handle) as object).constructor?.name !== 'Immediate'
    probed = { setImmediate: globalThis.setImmediate, fake }
  }
  return probed.fake
}
