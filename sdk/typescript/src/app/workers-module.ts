/** The source of `cloudflare:workers` in a bundle. It re-exports what `host/runtime/entrypoint.ts` provides. */

/** The key of the runtime's global, in the symbol registry. Stored bundles contain it, so it cannot change. */
export const WORKERS_GLOBAL = 'millpond.workers'

/** The classes after `WorkerEntrypoint` can be extended, so that code which declares one still loads. */
export const WORKERS_MODULE = `
const runtime = globalThis[Symbol.for('${WORKERS_GLOBAL}')]
if (!runtime) throw new Error('cloudflare:workers needs a newer version of millpond on the host')
export const env = runtime.env
export const waitUntil = /* @__PURE__ */ runtime.createWaitUntil()
export const WorkerEntrypoint = runtime.WorkerEntrypoint
export class RpcTarget {}
export class DurableObject { constructor(ctx, env) { this.ctx = ctx; this.env = env } }
export class WorkflowEntrypoint { constructor(ctx, env) { this.ctx = ctx; this.env = env } }
`
