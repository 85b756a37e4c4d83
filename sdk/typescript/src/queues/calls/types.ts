/** The signatures of `job.call` and `job.callAll`. */

import type { CallOptions } from '../../wire/step-types.js'
import type { CallError } from '../../worker/steps/errors.js'
import type { BatchJob, TaskMember } from '../job-batches/types.js'

/** A task and a job's handle also have a `queue`, and are easy to pass by mistake. */
type Child = BatchJob & { enqueue?: never; result?: never }

type ResultOf<Job> = Job extends TaskMember<infer Result> ? Result : unknown

export type CallOutcome<Result> = { status: 'fulfilled'; value: Result } | { status: 'rejected'; reason: CallError }

/** The results of a list of children, each with its own type, or with `Settled` their outcomes. */
export type CallResults<Jobs extends readonly BatchJob[], Settled extends boolean = false> = Settled extends true
  ? { -readonly [Index in keyof Jobs]: CallOutcome<ResultOf<Jobs[Index]>> }
  : { -readonly [Index in keyof Jobs]: ResultOf<Jobs[Index]> }

/** Runs other jobs as children. Each is created once, and the job is suspended while it waits, as for a signal. */
export interface Calls {
  /**
   * Returns the child's result, or throws `CallError` if it ends in any other way. Its `cause` is the child's stored
   * error, with the six innermost causes. An error of send middleware fails only the attempt. A `.then` or `.catch`
   * counts as awaiting the call.
   */
  call<Job extends Child>(this: void, name: string, job: Job, options?: CallOptions): Promise<ResultOf<Job>>
  /**
   * Waits until all of up to 1,000,000 children have ended. Returns their results in order, or throws the `CallError` of
   * the first that did not complete. With `settled`, it returns each outcome as `Promise.allSettled` does.
   */
  callAll<const Jobs extends readonly Child[], Settled extends boolean = false>(
    this: void,
    name: string,
    jobs: Jobs,
    options?: CallOptions & { settled?: Settled }
  ): Promise<CallResults<Jobs, Settled>>
}
