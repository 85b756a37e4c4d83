/** The inputs and the status of a batch. */

import type { InTransaction } from '../../transactions/index.js'
import type { StandardSchema } from '../../wire/schema.js'
import type { SignalSchemas } from '../../wire/step-types.js'
import type {
  JobAddress,
  JobState,
  MemberCounts,
  NewJob,
  ParentFailure,
  RefusalReason,
  RequestTimeout,
  SendOptions
} from '../../wire/types.js'
import type { Session } from '../../worker/session.js'

/** @internal What a task needs from its client in order to send. */
export interface TaskSender {
  readonly session: Session
  readonly tasks: ReadonlyMap<
    string,
    {
      hasHandler: boolean
      settings: { schema: StandardSchema | undefined; signals: SignalSchemas | undefined }
      run(input: never, job: object): Promise<unknown>
    }
  >
  readonly queues: {
    sendTo<Result>(names: string[], send: () => Promise<Result>): Promise<Result>
    excessCost(task: string): number | undefined
  }
  readonly loneKeys: {
    noteSent(
      queue: string,
      jobs: readonly SendOptions[],
      call: InTransaction & RequestTimeout
    ): Promise<void> | undefined
  }
  refuseLateHandler(task: string): void
  sending<Result>(send: () => Promise<Result>): Promise<Result>
}

/** A `PreparedJob`, whose module adds `queue`. Naming `JobQueue` here would be circular, since its handlers get batches. */
// eslint-disable-next-line @typescript-eslint/no-unused-vars
export interface TaskMember<Result = unknown> {
  /** @internal */
  readonly task: { registry: TaskSender; checkAndPrice(job: NewJob<unknown>, field: string): Promise<void> | undefined }
  /** @internal */
  readonly job: NewJob<unknown>
  /** @internal */
  readonly queueNames: string[]
}

/** A job from `task.prepare`, or one for a job queue that exists. */
export type BatchJob<Result = unknown> = TaskMember<Result> | (NewJob<unknown> & { queue: string })

/** Any number of jobs. They are read as they are sent, so they need not fit in memory. */
export type BatchJobs = Iterable<BatchJob> | AsyncIterable<BatchJob>

export interface JobBatchOptions<Result = unknown> extends InTransaction {
  /** The job that is released once, when the batch is sealed and no member is pending. */
  final: BatchJob<Result>
  /** Shown in lists and the dashboard. It need not be unique. Default: none. */
  name?: string
  /** What happens to the final job if a member does not complete. Default: `run`. */
  onParentFailure?: ParentFailure
}

/** A job that was offered to a batch and did not become a member, so the final job does not wait for it. */
export interface SkippedJob {
  /** Its position among the jobs of the call. */
  index: number
  queue: string
  reason: RefusalReason
  /** The job that has its ID or key. */
  existingId?: string
}

export interface BatchReport {
  skippedCount: number
  /** The first 1,000. */
  skipped: SkippedJob[]
}

export interface JobBatchStatus {
  id: string
  name?: string
  /** `open` until it is sealed, and then `running` while a member is pending. */
  state: 'open' | 'running' | 'finished' | 'cancelled'
  createTime: Date
  /** When it was last sealed or cancelled, or its counts changed. */
  updateTime: Date
  onParentFailure: ParentFailure
  counts: MemberCounts
  finalJob: JobAddress & { state: JobState; blocked: boolean }
}
