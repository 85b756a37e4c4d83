/** The tasks of one client, with their sends in flight and their running workers. */

import { endOfTick } from '../base/clock.js'
import { invalidField, MillpondError, refuseUnknown } from '../base/errors.js'
import type { Session } from '../worker/session.js'
import type { Worker } from '../worker/worker.js'
import type { Limit, LimitDeclaration } from './limit.js'
import { TASK_OPTIONS, type TaskOptions } from './options.js'
import { LoneKeys } from './lone-keys.js'
import { TaskQueues } from './queues.js'
import { pick } from './sending.js'
import { Task, type TaskHandler } from './task.js'
import { versionOf, type WorkflowOptions } from './workflow.js'

export class Registry {
  readonly session: Session
  readonly tasks = new Map<string, Task<never>>()
  readonly queues: TaskQueues
  readonly loneKeys: LoneKeys
  readonly running = new Set<
    { tasks: readonly Task<never>[]; coversAll: boolean; timeoutMs: number } & Pick<Worker, 'stop'>
  >()
  readonly #declaredInThisTick = new Set<string>()
  #sendCount = 0
  #postponesRefusedInput = true
  readonly #onDrained: (() => void)[] = []

  constructor(session: Session) {
    this.session = session
    this.queues = new TaskQueues(session, this.tasks)
    this.loneKeys = new LoneKeys(session.connection)
  }

  get postponesRefusedInput(): boolean {
    return this.#postponesRefusedInput
  }

  /** Makes input that a schema refuses fail its job at once, because a test has no newer worker to wait for. */
  failRefusedInput(): void {
    this.#postponesRefusedInput = false
  }

  /** A name that returns in a later tick is a reloaded module, as in a development server. In one tick, it is a clash. */
  declare(name: string, options: TaskOptions, handler?: TaskHandler<unknown, unknown>, version?: number): Task<never> {
    const task = new Task<never>(this, name, options, handler, version)
    if (this.#declaredInThisTick.has(`task ${name}`)) throw invalidField('name', name, 'a name that no other task has')
    const existing = this.tasks.get(name)
    if (handler) this.refuseLateHandler(name)
    this.#noteDeclared(`task ${name}`)
    if (existing) existing.replaceWith(task)
    else this.tasks.set(name, task)
    return existing ?? task
  }

  /** Throws if a task gets its first handler while workers run that are meant to cover every task. */
  refuseLateHandler(name: string): void {
    if (this.tasks.get(name)?.hasHandler || ![...this.running].some(({ coversAll }) => coversAll)) return
    const remedy = 'import its module first, or pass tasks to work()'
    throw new MillpondError('invalid_state', `task ${name} is declared after work(), so it would not run: ${remedy}`)
  }

  declareWorkflow(name: string, options: WorkflowOptions, handler?: TaskHandler<unknown, unknown>): Task<never> {
    refuseUnknown(options, [...TASK_OPTIONS, 'version'])
    return this.declare(name, pick(options, TASK_OPTIONS), handler, versionOf(options))
  }

  /** As for a task, a later tick replaces the declaration. Modules that agree can each declare the limit. */
  declareLimit(name: string, options: LimitDeclaration): Limit {
    const limit = this.queues.newLimit(name, options)
    const earlier = JSON.stringify(this.queues.limits.get(name)?.options)
    if (this.#declaredInThisTick.has(`limit ${name}`) && earlier !== JSON.stringify(limit.options)) {
      throw invalidField('name', name, `another name, because that limit is declared as ${earlier}`)
    }
    this.#noteDeclared(`limit ${name}`)
    this.queues.limits.set(name, limit)
    return limit
  }

  #noteDeclared(label: string): void {
    if (this.#declaredInThisTick.size === 0) void endOfTick().then(() => this.#declaredInThisTick.clear())
    this.#declaredInThisTick.add(label)
  }

  /** Runs a send, which `drain` waits for even while it is checking its input or creating its queue. */
  async sending<Result>(send: () => Promise<Result>): Promise<Result> {
    this.#sendCount += 1
    try {
      return await send()
    } finally {
      if (--this.#sendCount === 0) while (this.#onDrained.length > 0) this.#onDrained.pop()?.()
    }
  }

  async drain(): Promise<void> {
    if (this.#sendCount > 0) await new Promise<void>((resolve) => this.#onDrained.push(resolve))
  }
}
