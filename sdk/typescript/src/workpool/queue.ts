/**
 * A named work pool. It holds no connection and reaches the runtime through `ctx`, so that a copy of this module
 * works when it is bundled with the user's code.
 */

import { invalidField } from '../base/errors.js'
import type { FunctionReference } from './functions.js'
import {
  poolSettings,
  taskSettings,
  type EnqueueOptions,
  type PoolSettings,
  type QueueOptions,
  type TaskSettings
} from './options.js'

export const RUNTIME = Symbol.for('millpond.workpool.runtime')
export const NON_RETRYABLE = Symbol.for('millpond.workpool.nonRetryable')

export type TaskKind = 'action' | 'mutation'
export type TaskState = 'pending' | 'running' | 'success' | 'failed' | 'canceled'

export interface TaskStatus {
  /** A task that waits for a retry is `pending`. */
  state: TaskState
  /** Started runs. Reruns of a mutation after a conflict or a lost lease do not count. */
  attempts: number
  /** The message of the last failure, if the task has failed or waits for a retry. */
  error?: string
  returnValue?: unknown
}

export type TaskResult =
  { kind: 'success'; returnValue: unknown } | { kind: 'failed'; error: string } | { kind: 'canceled' }

export interface OnCompleteArgs<Context = unknown> {
  workId: string
  context: Context
  result: TaskResult
}

export interface NewTasks extends TaskSettings {
  kind: TaskKind
  fn: FunctionReference
  /** One element per task. */
  args: readonly unknown[]
}

/** The operations that a `ctx` holds under {@link RUNTIME}. */
export interface Runtime {
  enqueue(pool: PoolSettings, tasks: NewTasks): Promise<string[]>
  status(pool: string, id: string): Promise<TaskStatus | null>
  cancel(pool: string, id: string): Promise<boolean>
  cancelAll(pool: string): Promise<number>
  setPaused(pool: PoolSettings, paused: boolean): Promise<void>
}

/** The argument type of a Convex function reference. */
type ArgsOf<Fn> = Fn extends { _args: infer Args } ? Args : unknown

/** Thrown by a task, fails it without using its remaining attempts. */
export class NonRetryableError extends Error {
  override readonly name: string = 'NonRetryableError'

  get [NON_RETRYABLE](): boolean {
    return true
  }
}

export class Queue {
  readonly name: string
  readonly #settings: PoolSettings

  constructor(name: string, options: QueueOptions = {}) {
    this.#settings = poolSettings(name, options)
    this.name = name
  }

  /** Enqueues an action and returns the task's ID. In a mutation, the task exists only if the mutation commits. */
  async enqueueAction<Fn extends FunctionReference>(
    ctx: object,
    fn: Fn,
    args?: ArgsOf<Fn>,
    options?: EnqueueOptions
  ): Promise<string> {
    return (await this.#enqueue(ctx, 'action', fn, [args], options))[0] as string
  }

  /** Enqueues a mutation, whose changes commit together with the task's completion. */
  async enqueueMutation<Fn extends FunctionReference>(
    ctx: object,
    fn: Fn,
    args?: ArgsOf<Fn>,
    options?: EnqueueOptions
  ): Promise<string> {
    return (await this.#enqueue(ctx, 'mutation', fn, [args], options))[0] as string
  }

  /** Enqueues one task per element of `args`. Outside a mutation, each 1,000 tasks or 16 MiB are atomic. */
  enqueueActionBatch<Fn extends FunctionReference>(
    ctx: object,
    fn: Fn,
    args: readonly ArgsOf<Fn>[],
    options?: EnqueueOptions
  ): Promise<string[]> {
    return this.#enqueue(ctx, 'action', fn, args, options)
  }

  enqueueMutationBatch<Fn extends FunctionReference>(
    ctx: object,
    fn: Fn,
    args: readonly ArgsOf<Fn>[],
    options?: EnqueueOptions
  ): Promise<string[]> {
    return this.#enqueue(ctx, 'mutation', fn, args, options)
  }

  /** Returns null if the task is unknown or its `retentionMs` has passed. */
  async status(ctx: object, id: string): Promise<TaskStatus | null> {
    return runtimeOf(ctx).status(this.name, checkId(id))
  }

  /** Cancels a pending task. A running one finishes without a retry. Returns false if there was nothing to do. */
  async cancel(ctx: object, id: string): Promise<boolean> {
    return runtimeOf(ctx).cancel(this.name, checkId(id))
  }

  /** Cancels the pending tasks, including deferred and retrying ones, and returns their number. */
  async cancelAll(ctx: object): Promise<number> {
    return runtimeOf(ctx).cancelAll(this.name)
  }

  /** Stops starting tasks. It takes effect immediately, even in a mutation that later rolls back. */
  async pause(ctx: object): Promise<void> {
    await runtimeOf(ctx).setPaused(this.#settings, true)
  }

  async resume(ctx: object): Promise<void> {
    await runtimeOf(ctx).setPaused(this.#settings, false)
  }

  async #enqueue(
    ctx: object,
    kind: TaskKind,
    fn: FunctionReference,
    args: readonly unknown[],
    options: EnqueueOptions = {}
  ): Promise<string[]> {
    if (!Array.isArray(args)) throw invalidField('typeof args', typeof args, 'an array, one element per task')
    const tasks = { ...taskSettings(this.#settings, options), kind, fn, args }
    return runtimeOf(ctx).enqueue(this.#settings, tasks)
  }
}

function runtimeOf(ctx: object): Runtime {
  const runtime = (ctx as { [RUNTIME]?: Runtime } | undefined)?.[RUNTIME]
  if (runtime) return runtime
  throw invalidField('ctx', ctx, 'the ctx of a function, or the ctx property of a Workpool')
}

function checkId(id: string): string {
  if (typeof id === 'string') return id.toLowerCase()
  throw invalidField('id', id, 'the string that an enqueue returned')
}
