/** The second argument of a task's handler. */

import type { WorkContext } from '../handler.js'
import type { JobQueue } from '../job-queue.js'
import type { ActiveJob } from '../types.js'

/** The running job, with the calls that act on it. `data` is the stored JSON, before any schema. */
export interface TaskJob extends Omit<ActiveJob, 'progress'>, Omit<WorkContext, 'parentOutputs'> {
  /**
   * Reads the outputs of the job's completed parents by `ref`, as in {@link WorkContext}. With a task, it returns only
   * those of that task's jobs, with their type.
   */
  readonly parentOutputs: WorkContext['parentOutputs'] &
    (<Result>(task: { queue: Pick<JobQueue<unknown, Result>, 'name' | 'result'> }) => Promise<Record<string, Result>>)
}

/** `signal` stays lazy, and shares one getter, because most handlers never read it. */
class RunningJob {
  readonly #context: WorkContext

  constructor(context: WorkContext) {
    this.#context = context
  }

  get signal(): AbortSignal {
    return this.#context.signal
  }
}

/** @internal */
export function taskJob(queue: Pick<JobQueue, 'parents'>, job: ActiveJob, context: WorkContext): TaskJob {
  const { progress, log, complete } = context
  const parentOutputs = async (task?: { queue: { name: string } }) => {
    const outputs = await context.parentOutputs()
    if (task === undefined) return outputs
    for (const parent of await queue.parents(job.id)) {
      if (parent.queue !== task.queue.name) delete outputs[parent.ref ?? parent.id]
    }
    return outputs
  }
  return Object.assign(new RunningJob(context), job, { progress, log, complete, parentOutputs }) as TaskJob
}
