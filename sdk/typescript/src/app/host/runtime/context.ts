/** The `ctx` argument of the handlers. */

import { AsyncLocalStorage } from 'node:async_hooks'

import type { ExecutionContext } from '../../index.js'
import { describeError } from '../thread/describe.js'

/** Set only for an app that imports `waitUntil`, because tracking the context slows every promise. */
let current: AsyncLocalStorage<ExecutionContext> | undefined

/** Returns the `waitUntil` of `cloudflare:workers`, which extends the handler call that it is used in. */
export function createWaitUntil(): ExecutionContext['waitUntil'] {
  current ??= new AsyncLocalStorage()
  const storage = current
  return (promise) => storage.getStore()?.waitUntil(promise)
}

/**
 * `enter` calls a handler in the context. `settled` waits for the promises passed to `waitUntil`, including those
 * that are passed while it waits.
 */
export function createContext(onRejection: (error: unknown) => void) {
  const pending: Promise<unknown>[] = []
  const ctx: ExecutionContext = {
    waitUntil: (promise) => void pending.push(Promise.resolve(promise).catch(onRejection)),
    passThroughOnException() {}
  }
  async function settled(): Promise<void> {
    while (pending.length > 0) await Promise.all(pending.splice(0))
  }
  const enter = <Result>(handler: () => Result): Result => (current ? current.run(ctx, handler) : handler())
  return { ctx, settled, enter }
}

/** Runs a handler and its `waitUntil` promises. Returns the reason if it threw or one of them rejected. */
export async function runHandler(handler: (ctx: ExecutionContext) => unknown): Promise<string | undefined> {
  let failure: string | undefined
  const { ctx, settled, enter } = createContext((error) => (failure ??= `waitUntil: ${describeError(error)}`))
  try {
    await enter(() => handler(ctx))
  } catch (error) {
    failure = describeError(error)
  }
  await settled()
  return failure
}
