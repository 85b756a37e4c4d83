/** The second argument of a task's handler. */

import type { Calls } from '../queues/calls/types.js'
import type { Emitter, WorkContext } from '../queues/handler.js'
import type { JobQueue } from '../queues/job-queue.js'
import type { SignalSchemas, Steps, Waits } from '../wire/step-types.js'
import type { ActiveJob } from '../wire/types.js'

/** The running job, with the calls that act on it. `data` is the stored JSON, before any schema. */
export interface TaskJob<Signals extends SignalSchemas = SignalSchemas>
  extends Omit<ActiveJob, 'progress'>, Omit<WorkContext, 'parentOutputs'>, Steps, Waits<Signals>, Calls, Emitter {
  /**
   * Reads the outputs of the job's completed parents by `ref`, as in {@link WorkContext}. With a task, it returns only
   * those of that task's jobs, with their type.
   */
  readonly parentOutputs: WorkContext['parentOutputs'] &
    (<Result>(task: { queue: Pick<JobQueue<unknown, Result>, 'name' | 'result'> }) => Promise<Record<string, Result>>)
}

/** Adds the context to a job without copying either: a copy is slow, and `signal` is lazy. */
class ContextView implements ProxyHandler<ActiveJob> {
  readonly #queue: Pick<JobQueue, 'parents'>
  readonly #context: WorkContext

  constructor(queue: Pick<JobQueue, 'parents'>, context: WorkContext) {
    this.#queue = queue
    this.#context = context
  }

  get(job: ActiveJob, key: string | symbol): unknown {
    if (key === 'parentOutputs') return this.#parentOutputs.bind(this, job)
    return Reflect.get(Object.hasOwn(this.#context, key) ? this.#context : job, key)
  }

  has(job: ActiveJob, key: string | symbol): boolean {
    return key in job || key in this.#context
  }

  async #parentOutputs(job: ActiveJob, task?: { queue: { name: string } }): Promise<unknown> {
    const outputs = await this.#context.parentOutputs()
    if (task === undefined) return outputs
    for (const parent of await this.#queue.parents(job.id)) {
      if (parent.queue !== task.queue.name) delete outputs[parent.ref ?? parent.id]
    }
    return outputs
  }
}

/** @internal */
export function taskJob(queue: Pick<JobQueue, 'parents'>, job: ActiveJob, context: WorkContext): TaskJob {
  return new Proxy(job, new ContextView(queue, context)) as TaskJob
}
