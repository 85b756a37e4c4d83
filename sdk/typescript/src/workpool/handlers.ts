/** The worker handlers for the three kinds of job: tasks, notifications and failure records. */

import { setMaxListeners } from 'node:events'

import { messageOf, TerminalError } from '../base/errors.js'
import type { ActiveJob } from '../wire/types.js'
import { type Lease } from '../worker/lease.js'
import { SQL_RENEWALS_MAX, type Settlement } from '../worker/settlement.js'
import { Interrupted, type Call, type Invoker } from './invoker.js'
import type { OnCompleteArgs } from './queue.js'
import { SCHEDULER_POOL } from './scheduler.js'
import { errorOf, forLog, resultOf, storedError, taskOf, type TaskData } from './task.js'
import { deserialize, resultOutput, type Values } from './values.js'

/** How long after it was scheduled a function may be unknown only because this process runs older code. */
const DEPLOY_MS = 600_000
const UNKNOWN_FUNCTION_DELAY_MS = 1000

export class Handlers {
  readonly #invoker: Invoker
  readonly #values: Values
  readonly #log: (line: string) => void

  constructor(invoker: Invoker, values: Values, log: (line: string) => void) {
    this.#invoker = invoker
    this.#values = values
    this.#log = log
  }

  async runTask(lease: Lease<ActiveJob>, signal: AbortSignal): Promise<Settlement> {
    // Every concurrent ctx.runMutation of an action listens to the signal.
    setMaxListeners(0, signal)
    try {
      const task = taskOf(lease.job)
      const { id, queue, createTime, startTime = createTime } = lease.job
      const origin = queue === SCHEDULER_POOL.name ? { id, kind: task.kind, startTime } : undefined
      // A scheduled function has no retries, so during a rolling deploy it is left to a process that has it.
      if (origin && !this.#invoker.has(task.function) && startTime.getTime() - createTime.getTime() < DEPLOY_MS)
        return { verb: 'release', delayMs: UNKNOWN_FUNCTION_DELAY_MS }
      const fn = this.#invoker.find(task.function, task.kind)
      const call = { fn, args: () => deserialize(this.#values, task.args), signal, origin }
      const output = (result: unknown) => this.#output(result)
      if (task.kind === 'action') return { verb: 'complete', output: output(await this.#invoker.invoke(call)) }
      return await this.#commit(lease, call, output)
    } catch (error) {
      throw storedError(error)
    }
  }

  async notify(lease: Lease<ActiveJob>, signal: AbortSignal): Promise<Settlement> {
    const { job } = lease
    const { onComplete, context } = taskOf(job)
    const { source } = job
    if (!source || onComplete === undefined) throw new Error('the job is not the notification of a task')
    const args = (): Partial<OnCompleteArgs> => ({
      workId: source.id,
      ...(context !== undefined && { context: deserialize(this.#values, context) }),
      result: resultOf(this.#values, source)
    })
    try {
      return await this.#commit(lease, { fn: this.#invoker.find(onComplete, 'mutation'), args, signal })
    } catch (thrown) {
      const error = storedError(thrown)
      const subject = `queue ${source.queue}: onComplete of task ${source.id} (${forLog(onComplete)})`
      // After an abort, the notification runs again.
      if (!signal.aborted) this.#log(`${subject} failed: ${forLog(error.message)}`)
      throw error
    }
  }

  /** Logs a task's failure, and fails the record with the same line. */
  reportFailure({ job: { data, source } }: Lease<ActiveJob>): never {
    if (!source) throw new Error('the job is not the failure record of a task')
    const name = forLog(String((data as Partial<TaskData> | null)?.function ?? 'unknown'))
    const line =
      `queue ${source.queue}: task ${source.id} (${name}) failed for good ` +
      `after ${source.retryCount + 1} attempts: ${forLog(errorOf(source.output))}`
    this.#log(line)
    throw Object.assign(new Error(line), { name: 'queue:reportFailure', stack: undefined })
  }

  /** A result that cannot be stored ends the task, since a retry would repeat work that has succeeded. */
  #output(result: unknown): unknown {
    try {
      return resultOutput(this.#values, result)
    } catch (error) {
      throw new TerminalError(messageOf(error))
    }
  }

  /** Runs a mutation that completes the job when it commits. */
  async #commit(lease: Lease<ActiveJob>, call: Call, output?: (result: unknown) => unknown): Promise<Settlement> {
    const { id, queue, leaseGeneration } = lease.job
    const completion = (result: unknown) => {
      lease.beginCommit()
      return { queue, complete: { id, lease_generation: leaseGeneration, output: output?.(result) } }
    }
    for (let renewals = 0; ; renewals++) {
      try {
        await this.#invoker.invoke({ ...call, completion })
        return { verb: 'none' }
      } catch (error) {
        if (!(error instanceof Interrupted)) throw error
        const { reason, error: cause } = error.interruption
        if (reason === 'disconnected') {
          // Unless the commit went through, the lease expires and the server reruns the job, up to its limit.
          this.#log(`queue ${queue}: ${id} was interrupted: ${forLog(messageOf(cause))}`)
          return { verb: 'none' }
        }
        // After an outage, a lease is overdue in SQL until the server has extended it. A serializable transaction
        // cannot see that, so the mutation runs again.
        const held = reason === 'overdue' && renewals < SQL_RENEWALS_MAX && (await lease.renew())
        if (!held) return { verb: 'refused', uncertain: reason === 'lease_lost' }
      }
    }
  }
}
