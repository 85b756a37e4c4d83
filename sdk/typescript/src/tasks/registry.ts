/** The tasks of one client, with their sends in flight and their running workers. */

import { invalidField, MillpondError } from '../errors.js'
import type { Session } from '../session.js'
import type { TaskOptions } from './options.js'
import { TaskQueues } from './queues.js'
import { Task, type TaskHandler } from './task.js'
import type { TaskWorkers } from './workers.js'

export class Registry {
  readonly session: Session
  readonly tasks = new Map<string, Task<never>>()
  readonly queues: TaskQueues
  readonly running = new Set<TaskWorkers>()
  #sendCount = 0
  readonly #onDrained: (() => void)[] = []

  constructor(session: Session) {
    this.session = session
    this.queues = new TaskQueues(session, (name) => this.tasks.get(name)?.settings.queue)
  }

  declare(name: string, options: TaskOptions, handler?: TaskHandler<unknown, unknown>): Task<never> {
    const task = new Task<never>(this, name, options, handler)
    if (this.tasks.has(name)) throw invalidField('name', name, 'a name that no other task has')
    if (handler && [...this.running].some(({ coversAll }) => coversAll)) {
      const remedy = 'import its module first, or pass tasks to work()'
      throw new MillpondError('invalid_state', `task ${name} is declared after work(), so it would not run: ${remedy}`)
    }
    this.tasks.set(name, task)
    return task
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
