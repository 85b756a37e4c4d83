/** Calls functions by name: builds their `ctx`, and runs mutations and queries in transactions. */

import { sleep } from '../base/clock.js'
import { withAbsent } from './absent.js'
import type {
  ActionCtx,
  FunctionKind,
  FunctionReference,
  MutationCtx,
  PoolFunction,
  WithScheduler
} from './functions.js'
import { NonRetryableError, RUNTIME, type TaskKind } from './queue.js'
import { MutationRuntime, queryRuntime, type ActionRuntime } from './runtime.js'
import {
  actionSchedulerRuntime,
  createScheduler,
  dropIfCanceled,
  interruptCanceled,
  interruptIfRecorded,
  recordCancellations,
  type Origin
} from './scheduler.js'
import { Scope } from './scope.js'
import { Transaction, type Completion, type Interruption, type Stores } from './transaction.js'
import { deserialize, functionName, serialize } from './values.js'

/** Reruns after conflicts of a call that has a caller waiting. A task reruns for as long as it holds its lease. */
const RERUNS_MAX = 100
const RERUN_DELAY_MAX_MS = 500
const KINDS = { query: 'a query', mutation: 'a mutation', action: 'an action' }

/** A task's mutation did not commit, or may not have, and must run again without using an attempt. */
export class Interrupted extends Error {
  constructor(readonly interruption: Interruption) {
    super(interruption.reason)
  }
}

export interface Call {
  fn: PoolFunction
  /** Returns a new copy for each run. */
  args: () => unknown
  signal: AbortSignal
  origin?: Origin
  /** Returns the step that completes the mutation's task. */
  completion?: (result: unknown) => Completion
}

export class Invoker {
  readonly #functions: Map<string, PoolFunction>
  readonly #stores: Stores
  readonly #runtime: ActionRuntime

  constructor(functions: Map<string, PoolFunction>, stores: Stores, runtime: ActionRuntime) {
    this.#functions = functions
    this.#stores = stores
    this.#runtime = runtime
  }

  has(name: string): boolean {
    return this.#functions.has(name)
  }

  find(name: string, kind?: FunctionKind): PoolFunction {
    const fn = this.#functions.get(name)
    if (!fn) throw new Error(`the function ${name} does not exist; it may have been renamed or removed`)
    if (kind && fn.kind !== kind) throw new Error(`the function ${name} is ${KINDS[fn.kind]}, expected ${KINDS[kind]}`)
    return fn
  }

  /** Resolves a reference, and copies the arguments so that the function cannot change its caller's. */
  prepare(reference: FunctionReference, args: unknown, signal: AbortSignal, kind?: FunctionKind): Call {
    const { values } = this.#runtime
    const fn = this.find(functionName(values, 'fn', reference), kind)
    const text = serialize(values, 'args', args === undefined ? {} : args)
    return { fn, args: () => deserialize(values, text), signal }
  }

  async invoke(call: Call): Promise<unknown> {
    if (call.fn.kind === 'action') return call.fn.handler(this.actionCtx(call.signal, call.origin), call.args())
    for (let reruns = 0; ; reruns++) {
      const transaction = new Transaction(this.#stores, call.fn.kind === 'query')
      try {
        return await this.#transact(transaction, call)
      } catch (error) {
        const { interruption } = transaction
        if (!interruption) throw error
        const rerun = interruption.reason === 'conflict' || interruption.reason === 'stale'
        if (call.completion && !rerun) throw new Interrupted(interruption)
        if (!call.completion && (!rerun || reruns === RERUNS_MAX)) throw interruption.error
        if (interruption.reason === 'stale') await this.#stores.database?.verify()
        else await sleep(Math.random() * Math.min(2 ** (reruns + 1), RERUN_DELAY_MAX_MS))
      }
    }
  }

  actionCtx(signal: AbortSignal, origin?: Origin): WithScheduler<ActionCtx> {
    const run = (kind: FunctionKind) => async (fn: FunctionReference, args?: unknown) =>
      this.invoke({ ...this.prepare(fn, args, signal, kind), origin })
    const runtime = actionSchedulerRuntime(this.#runtime, this.#stores.pools, origin)
    const refuseSql = () => {
      throw new NonRetryableError('an action has no ctx.sql; call ctx.runQuery or ctx.runMutation')
    }
    return withAbsent({
      [RUNTIME]: this.#runtime,
      signal,
      scheduler: createScheduler({ runtime, origin, kindOf: this.#taskKind }),
      sql: Object.assign(refuseSql, { query: refuseSql }),
      runQuery: run('query'),
      runMutation: run('mutation'),
      runAction: run('action')
    })
  }

  readonly #taskKind = (reference: FunctionReference): TaskKind => {
    const name = functionName(this.#runtime.values, 'fn', reference)
    const { kind } = this.find(name)
    if (kind !== 'query') return kind
    throw new NonRetryableError(`the function ${name} is a query, expected a mutation or an action`)
  }

  async #transact(transaction: Transaction, call: Call): Promise<unknown> {
    const { signal, origin } = call
    signal.throwIfAborted()
    // The function cannot be interrupted, but its locks and its connection are freed.
    const abort = () => void transaction.end()
    signal.addEventListener('abort', abort)
    try {
      const result = await new Scope(transaction, call.fn.kind === 'query').run((scope) => this.#enter(scope, call))
      const { pools } = this.#stores
      if (origin?.kind === 'action') await transaction.watch(() => dropIfCanceled(pools, origin, transaction.steps))
      else if (origin) await transaction.throughOutage(() => interruptIfRecorded(pools, origin), signal)
      recordCancellations(transaction.steps)
      await transaction.commit(signal, call.completion?.(result))
      await interruptCanceled(pools, transaction.steps)
      return result
    } finally {
      signal.removeEventListener('abort', abort)
      await transaction.end()
    }
  }

  /** Nested calls share the transaction, so a function never waits for a second connection. */
  #enter(scope: Scope, { fn, args, signal, origin }: Call): unknown {
    const run = (kind: FunctionKind) => async (reference: FunctionReference, nestedArgs?: unknown) => {
      if (kind !== 'query' && kind !== fn.kind)
        throw new NonRetryableError(`${KINDS[fn.kind]} cannot run ${KINDS[kind]}`)
      const call = { ...this.prepare(reference, nestedArgs, signal, kind), origin }
      return scope.nest(kind === 'query', (nested) => this.#enter(nested, call))
    }
    const writable = new MutationRuntime(this.#runtime, scope)
    const runtime = fn.kind === 'query' ? queryRuntime(writable) : writable
    const ctx: WithScheduler<MutationCtx> = withAbsent({
      [RUNTIME]: runtime,
      signal,
      scheduler: createScheduler({ runtime, origin, kindOf: this.#taskKind }),
      sql: scope.sql,
      runQuery: run('query'),
      runMutation: run('mutation'),
      runAction: run('action')
    })
    return fn.handler(ctx, args())
  }
}
