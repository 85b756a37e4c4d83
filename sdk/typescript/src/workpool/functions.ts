/** The functions that a work pool runs, and the `ctx` that each kind receives. */

export type FunctionKind = 'query' | 'mutation' | 'action'

/** A function's name, or a reference that `values.nameOf` resolves to one. */
export type FunctionReference = string | object

/** Runs a statement in the function's transaction and returns its rows. Values are sent as parameters. */
export interface Sql {
  <Row = Record<string, unknown>>(strings: TemplateStringsArray, ...values: unknown[]): Promise<Row[]>
  query<Row = Record<string, unknown>>(text: string, params?: unknown[]): Promise<Row[]>
}

/** Schedules mutations and actions. In a mutation, the calls take effect only if it commits. */
export interface Scheduler {
  /** Schedules a function after a delay of up to five years, and returns its ID. */
  runAfter(delayMs: number, fn: FunctionReference, args?: object): Promise<string>
  /** Schedules a function at a time within five years of now, and returns its ID. A past time means now. */
  runAt(timestamp: number | Date, fn: FunctionReference, args?: object): Promise<string>
  /** Cancels a scheduled function. Throws if it has completed. */
  cancel(id: string): Promise<void>
}

interface BaseCtx {
  /** Aborts when the task times out or loses its lease, or when a stop's grace period ends. */
  signal: AbortSignal
  runQuery(fn: FunctionReference, args?: unknown): Promise<unknown>
}

export interface QueryCtx extends BaseCtx {
  /** Needs PostgreSQL. In a query it is read-only. */
  sql: Sql
}

export interface MutationCtx extends QueryCtx {
  /** Shares this mutation's transaction. If it throws, only its own changes are undone. */
  runMutation(fn: FunctionReference, args?: unknown): Promise<unknown>
}

export interface ActionCtx extends BaseCtx {
  runMutation(fn: FunctionReference, args?: unknown): Promise<unknown>
  runAction(fn: FunctionReference, args?: unknown): Promise<unknown>
}

/** The `ctx` that a mutation or an action receives. It is a separate type so that a mock needs no scheduler. */
export type WithScheduler<Ctx extends MutationCtx | ActionCtx> = Ctx & { scheduler: Scheduler }

export interface PoolFunction {
  kind: FunctionKind
  handler(ctx: QueryCtx | MutationCtx | ActionCtx, args: unknown): unknown
}

/** Defines a function that only reads. */
export function query<Args>(handler: (ctx: QueryCtx, args: Args) => unknown): PoolFunction {
  return { kind: 'query', handler }
}

/** Defines a function whose changes commit together. A conflict reruns it, so it must have no other side effects. */
export function mutation<Args>(handler: (ctx: WithScheduler<MutationCtx>, args: Args) => unknown): PoolFunction {
  return { kind: 'mutation', handler }
}

/** Defines a function with side effects, which runs outside any transaction. */
export function action<Args>(handler: (ctx: WithScheduler<ActionCtx>, args: Args) => unknown): PoolFunction {
  return { kind: 'action', handler }
}
