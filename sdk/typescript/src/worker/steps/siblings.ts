/**
 * Tells from V8's async stack traces whether a call is in one of several parallel branches. That decides no path: it only
 * makes a suspended job run once more, in case such a branch is still busy.
 */

import { fieldOf } from '../../base/stored-error.js'
import type { Call, ThenCallback } from './call.js'

const FRAMES_MAX = 100

/** Returns whether one of these calls is in a branch of `Promise.all` or the like. */
export async function hasSiblings(calls: Call[]): Promise<boolean> {
  for (const callback of calls.flatMap(({ thenCallbacks }) => thenCallbacks)) {
    if (/async Promise\.(all|any)/.test(await asyncStackOf(callback))) return true
  }
  return false
}

/** V8's async stack trace lists what awaits the running function. The probe never ends, so `callback` is not called. */
export function asyncStackOf(callback: ThenCallback): Promise<string> {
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
