/** The `ctx` argument of the handlers. */

import type { ExecutionContext } from '../../index.js'

/** `settled` waits for the promises passed to `waitUntil`, including those that are passed while it waits. */
export function createContext(onRejection: (error: unknown) => void) {
  const pending: Promise<unknown>[] = []
  const ctx: ExecutionContext = {
    waitUntil: (promise) => void pending.push(Promise.resolve(promise).catch(onRejection)),
    passThroughOnException() {}
  }
  async function settled(): Promise<void> {
    while (pending.length > 0) await Promise.all(pending.splice(0))
  }
  return { ctx, settled }
}
