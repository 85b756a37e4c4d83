/** The operations of `Queue`: immediate in an action, buffered in a mutation, and read-only in a query. */

import { unlessMissing } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import { call } from '../http/api.js'
import type { CommitStep } from '../wire/parts.js'
import type { Session } from '../worker/session.js'
import type { PoolSettings } from './options.js'
import type { Pools } from './pools.js'
import { NonRetryableError, type NewTasks, type Runtime, type TaskStatus } from './queue.js'
import type { Scope } from './scope.js'
import { statusOf, taskJobs, UUID } from './task.js'
import type { Values } from './values.js'

export class ActionRuntime implements Runtime {
  readonly values: Values
  readonly pools: Pools
  readonly #session: Session

  constructor(session: Session, pools: Pools, values: Values) {
    this.#session = session
    this.pools = pools
    this.values = values
  }

  async enqueue(pool: PoolSettings, tasks: NewTasks): Promise<string[]> {
    const [first, ...others] = taskJobs(this.values, pool, tasks)
    await this.pools.configure(pool)
    if (!first) return []
    const { batcher } = this.#session
    if (others.length === 0) return [(await batcher.send(pool.name, first)).id]
    return (await batcher.sendAll(pool.name, [first, ...others])).map((result) => result.id)
  }

  async status(pool: string, id: string): Promise<TaskStatus | null> {
    const job = UUID.test(id) ? await unlessMissing(this.pools.queue(pool).getJob(id)) : undefined
    return job ? statusOf(this.values, job) : null
  }

  async cancel(pool: string, id: string): Promise<boolean> {
    if (!UUID.test(id) || !(await this.pools.find(pool))) return false
    return (await this.pools.queue(pool).cancelJobs(id, { finishActive: true })).length > 0
  }

  async cancelAll(pool: string): Promise<number> {
    // Reading the queue also makes the server apply the tasks that were committed in SQL.
    if (!(await this.pools.find(pool))) return 0
    const request = { body: { steps: [{ queue: pool, cancelAll: true }] } }
    const { connection } = this.#session
    return (await call<{ affectedCounts: [number] }>(connection, 'POST', '/jobs:commit', request)).affectedCounts[0]
  }

  async setPaused(pool: PoolSettings, paused: boolean): Promise<void> {
    await this.pools.configure(pool)
    await this.pools.queue(pool.name)[paused ? 'pause' : 'resume']()
  }
}

/** Results combine the server's current state with the mutation's own steps. */
export class MutationRuntime implements Runtime {
  readonly #server: ActionRuntime
  readonly #scope: Scope
  readonly #steps: CommitStep[]

  constructor(server: ActionRuntime, scope: Scope) {
    this.#server = server
    this.#scope = scope
    this.#steps = scope.transaction.steps
  }

  enqueue(pool: PoolSettings, tasks: NewTasks): Promise<string[]> {
    const jobs = taskJobs(this.#server.values, pool, tasks).map((job) => ({ ...job, id: newJobId() }))
    return this.#inTurn(async () => {
      await this.#scope.transaction.configure(pool)
      for (const send of jobs) this.#steps.push({ queue: pool.name, send })
      return jobs.map((job) => job.id)
    })
  }

  status(pool: string, id: string): Promise<TaskStatus | null> {
    return this.#inTurn(() => this.#status(pool, id))
  }

  cancel(pool: string, id: string): Promise<boolean> {
    return this.#inTurn(async () => {
      if (this.#steps.some((step) => step.queue === pool && step.cancel === id)) return false
      const state = (await this.#status(pool, id))?.state
      if ((state !== 'pending' && state !== 'running') || !(await this.#server.pools.find(pool))) return false
      this.#steps.push({ queue: pool, cancel: id })
      return true
    })
  }

  cancelAll(pool: string): Promise<number> {
    return this.#inTurn(async () => {
      const queue = await this.#server.pools.find(pool)
      if (!queue) return 0
      const steps = this.#steps.filter((step) => step.queue === pool)
      const previous = steps.findLastIndex((step) => step.cancel_all)
      const own = new Set<string | null | undefined>()
      let stored = previous < 0 ? queue.status.queuedCount : 0
      for (const { send, cancel } of steps.slice(previous + 1)) {
        if (send) own.add(send.id)
        if (typeof cancel !== 'string' || own.delete(cancel) || stored === 0) continue
        if ((await this.#server.status(pool, cancel))?.state === 'pending') stored -= 1
      }
      this.#steps.push({ queue: pool, cancel_all: true })
      return stored + own.size
    })
  }

  setPaused(pool: PoolSettings, paused: boolean): Promise<void> {
    return this.#inTurn(() => this.#server.setPaused(pool, paused))
  }

  #inTurn<T>(operation: () => Promise<T>): Promise<T> {
    return this.#scope.inTurn(() => this.#scope.transaction.watch(operation))
  }

  async #status(pool: string, id: string): Promise<TaskStatus | null> {
    const sent = this.#steps.findIndex((step) => step.queue === pool && step.send?.id === id)
    const status = sent < 0 ? await this.#server.status(pool, id) : ({ state: 'pending', attempts: 0 } as const)
    if (status?.state !== 'pending') return status
    const cancelled = this.#steps.some(
      (step, index) => index > sent && step.queue === pool && (step.cancel === id || step.cancel_all)
    )
    return cancelled ? { state: 'canceled', attempts: status.attempts } : status
  }
}

export function queryRuntime(runtime: Runtime): Runtime {
  const refuse = (verb: string) => () => {
    throw new NonRetryableError(`a query cannot ${verb}; use a mutation or an action`)
  }
  return {
    status: (pool, id) => runtime.status(pool, id),
    enqueue: refuse('enqueue tasks'),
    cancel: refuse('cancel tasks'),
    cancelAll: refuse('cancel tasks'),
    setPaused: refuse('pause or resume a queue')
  }
}
