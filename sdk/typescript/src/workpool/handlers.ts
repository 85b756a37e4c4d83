/** The worker handlers for the three kinds of job: tasks, notifications and failure records. */

import { setMaxListeners } from 'node:events'

import { NO_SETTLEMENT, TerminalError } from '../attempt.js'
import { messageOf } from '../errors.js'
import type { ActiveJob } from '../types.js'
import { Interrupted, type Call, type Invoker } from './invoker.js'
import type { OnCompleteArgs } from './queue.js'
import { errorOf, forLog, resultOf, storedError, taskOf, type TaskData } from './task.js'
import { deserialize, resultOutput, type Values } from './values.js'

export class Handlers {
  readonly #invoker: Invoker
  readonly #values: Values
  readonly #log: (line: string) => void

  constructor(invoker: Invoker, values: Values, log: (line: string) => void) {
    this.#invoker = invoker
    this.#values = values
    this.#log = log
  }

  async runTask(job: ActiveJob, signal: AbortSignal): Promise<unknown> {
    // Every concurrent ctx.runMutation of an action listens to the signal.
    setMaxListeners(0, signal)
    try {
      const task = taskOf(job)
      const fn = this.#invoker.find(task.function, task.kind)
      const call = { fn, args: () => deserialize(this.#values, task.args), signal }
      const output = (result: unknown) => this.#output(result)
      if (task.kind === 'action') return output(await this.#invoker.invoke(call))
      return await this.#commit(job, call, output)
    } catch (error) {
      throw storedError(error)
    }
  }

  async notify(job: ActiveJob, signal: AbortSignal): Promise<unknown> {
    const { onComplete, context } = taskOf(job)
    const { source } = job
    if (!source || onComplete === undefined) throw new Error('the job is not the notification of a task')
    const args = (): Partial<OnCompleteArgs> => ({
      workId: source.id,
      ...(context !== undefined && { context: deserialize(this.#values, context) }),
      result: resultOf(this.#values, source)
    })
    try {
      return await this.#commit(job, { fn: this.#invoker.find(onComplete, 'mutation'), args, signal })
    } catch (thrown) {
      const error = storedError(thrown)
      const subject = `queue ${source.queue}: onComplete of task ${source.id} (${forLog(onComplete)})`
      // After an abort, the notification runs again.
      if (!signal.aborted) this.#log(`${subject} failed: ${forLog(error.message)}`)
      throw error
    }
  }

  /** Logs a task's failure, and fails the record with the same line. */
  reportFailure({ data, source }: ActiveJob): never {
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

  /** Runs a mutation that completes `job` when it commits. */
  async #commit(job: ActiveJob, call: Call, output?: (result: unknown) => unknown): Promise<symbol> {
    const { id, queue, leaseGeneration } = job
    const completion = (result: unknown) => ({
      queue,
      complete: { id, lease_generation: leaseGeneration, output: output?.(result) }
    })
    try {
      await this.#invoker.invoke({ ...call, completion })
    } catch (error) {
      if (!(error instanceof Interrupted)) throw error
      // Unless the commit went through, the lease expires and the server reruns the job, up to its limit.
      const { reason, error: cause } = error.interruption
      if (reason === 'disconnected')
        this.#log(`queue ${queue}: ${id} was interrupted: ${forLog(messageOf(cause))}`)
    }
    return NO_SETTLEMENT
  }
}
