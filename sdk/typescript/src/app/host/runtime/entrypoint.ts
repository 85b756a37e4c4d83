/** Provides `cloudflare:workers` to the bundle, and turns its default export into handlers. */

import type { ExecutionContext, ExportedHandler } from '../../index.js'
import { WORKERS_GLOBAL } from '../../workers-module.js'
import { createWaitUntil } from './context.js'

export const HANDLERS = ['fetch', 'queue', 'scheduled'] as const

type Instance = Partial<Record<string, (...args: unknown[]) => unknown>>
type EntrypointClass = (new (ctx: ExecutionContext, env: unknown) => Instance) & { prototype: Instance }

class WorkerEntrypoint {
  ctx: ExecutionContext
  env: unknown

  constructor(ctx: ExecutionContext, env: unknown) {
    this.ctx = ctx
    this.env = env
  }
}

export function provideWorkersModule(env: object): void {
  const value = { env, WorkerEntrypoint, createWaitUntil }
  Object.defineProperty(globalThis, Symbol.for(WORKERS_GLOBAL), { value })
}

/** As on Cloudflare, a class gets a new instance for each call. */
export function handlersOf(exported: unknown, env: object): ExportedHandler {
  if (typeof exported === 'object' && exported !== null) return exported
  if (typeof exported !== 'function' || !(exported.prototype instanceof WorkerEntrypoint)) {
    throw new Error(
      'its default export is not an object with fetch, queue or scheduled, or a class that extends WorkerEntrypoint'
    )
  }
  const Entrypoint = exported as EntrypointClass
  const sample = sampleOf(Entrypoint, env)
  const handlers = HANDLERS.filter((name) => typeof sample[name] === 'function').map((name) => [
    name,
    (event: unknown, _env: unknown, ctx: ExecutionContext) => new Entrypoint(ctx, env)[name]?.(event, env, ctx)
  ])
  return Object.fromEntries(handlers) as ExportedHandler
}

/** A handler can be a field, which only an instance has. A constructor that throws fails each call instead. */
function sampleOf(Entrypoint: EntrypointClass, env: object): Instance {
  try {
    return new Entrypoint({ waitUntil() {}, passThroughOnException() {} }, env)
  } catch {
    return Entrypoint.prototype
  }
}
