/** Guesses from V8's async stack traces whether a call is in one of several parallel branches. */

import { fieldOf } from '../../../base/stored-error.js'
import type { Call, ThenCallback } from '../call.js'
import type { StepRunner } from '../runner.js'

const FRAMES_MAX = 100

/** Returns whether one of these calls is in a branch of `Promise.all` or the like. */
export async function hasSiblings(calls: Call[]): Promise<boolean> {
  for (const callback of calls.flatMap(({ thenCallbacks }) => thenCallbacks)) {
    if (/async Promise\.(all|any)/.test(await asyncStackOf(callback))) return true
  }
  return false
}

/** Warns if a step is retried while the handler may be compensating for the failure of its `Promise.all`. */
export async function warnIfCompensated({ failed, journal }: StepRunner, call: Call): Promise<void> {
  if (!failed.some((each) => each.hasReaction && !call.stemsFrom(each))) return
  const stacks = await Promise.all(call.thenCallbacks.map(asyncStackOf))
  // A stack ends at `Promise.all` once that has rejected, because nothing awaits it any more.
  if (stacks.length === 0 || !stacks.every((stack) => /async Promise\.all \(index \d+\)$/.test(stack))) return
  const remedy = 'before you compensate, await all branches with Promise.allSettled'
  journal.warn(`${call.label} is retried although its Promise.all has rejected; ${remedy}`)
}

/** V8's async stack trace lists what awaits the running function. The probe never ends, so `callback` is not called. */
function asyncStackOf(callback: ThenCallback): Promise<string> {
  return new Promise((resolve) => {
    const probe = async (): Promise<never> => {
      await Promise.resolve()
      const { stackTraceLimit } = Error
      Reflect.set(Error, 'stackTraceLimit', FRAMES_MAX)
      const error = new Error()
      Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
      resolve(String(fieldOf(error, 'stack')))
      return new Promise(() => {})
    }
    void probe().then(callback)
  })
}
