/** What a workflow adds to a task: its options, its job's type, and the handles that its steps can return. */

import { checkInteger, invalidField } from '../base/errors.js'
import { JobBatch } from '../queues/job-batches/handle.js'
import type { BatchReport, TaskSender } from '../queues/job-batches/types.js'
import { JobQueue } from '../queues/job-queue.js'
import type { Restored } from '../wire/restored.js'
import type { SignalSchemas, StepContext, WorkflowStepOptions } from '../wire/step-types.js'
import type { ErrorClass, Handles } from '../worker/steps/types.js'
import { JobHandle, type Sent } from './handle.js'
import type { TaskJob } from './job.js'
import type { TaskOptions } from './options.js'

const VERSION_MAX = 2 ** 31 - 1
/** Under these, a newer job could take the place of one that waits for a step's retry. */
const REFUSED_POLICIES = ['short', 'stately']

export interface WorkflowOptions<Input = unknown> extends Omit<TaskOptions<Input>, 'errors'> {
  /**
   * The version of the code, 1 to 2^31 − 1. A job keeps the one that stored its first step, as `job.version`, and no
   * worker with a lower one gets it. Default: 1.
   */
  version?: number
  /**
   * The classes that a step's error keeps, beside the standard ones. They are stored by key, so keep each key while jobs
   * are waiting. Any other error becomes a `StepError` with the same fields. Default: none.
   */
  errors?: Readonly<Record<string, ErrorClass>>
}

/** The running job of a workflow. */
export interface WorkflowJob<Signals extends SignalSchemas = SignalSchemas> extends Omit<
  TaskJob<Signals>,
  'step' | 'sleep' | 'waitForSignal'
> {
  /** The workflow's `version` when the job stored its first step, or else the current one. */
  readonly version: number
  /** Calls `run` as below, and stores only that it has run. */
  step(
    this: void,
    name: string,
    run: (step: StepContext) => unknown,
    options: WorkflowStepOptions & { discardResult: true }
  ): Promise<void>
  /**
   * Calls `run` until it succeeds or has no retries left, and stores the outcome. Every run of the job gets that outcome
   * as it was stored. A result can have up to 1 MiB, and one that cannot be restored fails the job. Use each name once.
   */
  step<Result>(
    this: void,
    name: string,
    run: (step: StepContext) => Result,
    options?: WorkflowStepOptions
  ): Promise<Restored<Awaited<Result>, JobHandle<unknown, never> | JobBatch>>
}

/** It runs from the top after each suspension and retry, so its effects and decisions belong inside steps. */
export type WorkflowHandler<Input, Output, Signals extends SignalSchemas = SignalSchemas> = (
  input: Input,
  job: WorkflowJob<Signals>
) => Output | Promise<Output>

/** @internal Checks what a workflow asks of a task's options, and returns its version. */
export function versionOf({ version = 1, errors, policy }: TaskOptions & Pick<WorkflowOptions, 'version'>): number {
  if (typeof errors === 'function' || Array.isArray(errors))
    throw invalidField('errors', errors, 'an object of error classes by key, such as { Declined }')
  if (policy && REFUSED_POLICIES.includes(policy))
    throw invalidField('policy', policy, 'another policy, because a newer job could replace one that waits')
  return checkInteger('version', version, 1, VERSION_MAX)
}

type StoredHandle = (Sent & { queue: string }) | (BatchReport & { id: string; queue?: undefined })

/** @internal */
export function handlesOf({ session, tasks }: TaskSender): Handles {
  return {
    describe(value): StoredHandle | undefined {
      if (value instanceof JobBatch) return { id: value.id, skippedCount: value.skippedCount, skipped: value.skipped }
      if (!(value instanceof JobHandle)) return undefined
      return { queue: value.queue, id: value.id, created: value.created, reason: value.reason }
    },
    restore(json) {
      const stored = json as StoredHandle
      if (stored.queue === undefined) return new JobBatch(session, stored.id, { report: stored })
      const settings = tasks.get(stored.queue)?.settings
      return new JobHandle(session.connection, new JobQueue(session, stored.queue), stored, settings)
    }
  }
}
