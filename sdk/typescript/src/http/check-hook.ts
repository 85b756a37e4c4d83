/** Lets `millpond/edge`, which cannot import `AsyncLocalStorage`, find the check of waiting jobs that has called it. */

interface Check {
  record(queue: string, job: { id?: string }): { created: true; id: string }
  intercept<Response>(method: string, path: string): Promise<Response> | undefined
}

type Lookup = () => Check | undefined

/** It is global, because a bundle can have its own copy of the edge client. */
const LOOKUP = Symbol.for('millpond.check')

/** @internal */
export function setCheckLookup(lookup: Lookup): void {
  Reflect.set(globalThis, LOOKUP, lookup)
}

/** @internal */
export function enclosingCheck(): Check | undefined {
  return (Reflect.get(globalThis, LOOKUP) as Lookup | undefined)?.()
}
