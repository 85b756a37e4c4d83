/** Finds a caller on the stack. An `AsyncLocalStorage` would also match work that the caller starts but does not await. */

/** Returns the names of the functions that have called this one, or that await its callers. */
export function callerNames(): string[] {
  const settings = { stackTraceLimit: Infinity, prepareStackTrace: namesOf }
  const before = Object.keys(settings).map((name): [string, unknown] => [name, Reflect.get(Error, name)])
  // Unlike an assignment, this does not throw if `Error` is frozen.
  for (const [name, value] of Object.entries(settings)) Reflect.set(Error, name, value)
  const stack: unknown = new Error().stack
  for (const [name, value] of before) Reflect.set(Error, name, value)
  return Array.isArray(stack) ? (stack as string[]) : []
}

function namesOf(_: Error, frames: NodeJS.CallSite[]): string[] {
  return frames.map((frame) => frame.getFunctionName() ?? '')
}
