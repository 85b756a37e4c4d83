/** A stored job and its parts. */

import type { AttemptOutcome, JobState, JobStatus, Policy } from '../generated.js'
import type { JobWait } from '../step-types.js'
import type { Group, ParentFailure, StoredJobOptions, TraceContext } from './options.js'

export interface Job<Data = unknown, Output = unknown> extends StoredJobOptions {
  id: string
  queue: string
  messageId: string
  /** The name in its payload if a worker has declared that for its queue, or else `queue`. Absent on servers before 0.6.0. */
  task?: string
  state: JobState
  /** The state, or for a queued job what it waits for. Absent on servers before 0.6.0. */
  status?: JobStatus
  policy: Policy
  /** `null` if the job was sent without data. */
  data: Data
  priority: number
  /** 0 in the first attempt. */
  retryCount: number
  /** Identifies the attempt while the job is active. */
  leaseGeneration?: string
  /** The name of the worker that holds an active job, if it identified itself. */
  worker?: string
  group?: Group
  singletonKey?: string
  throttleTime?: Date
  dedupKey?: string
  /** The end of the job's `dedupWindowMs`. */
  dedupUntil?: Date
  createTime: Date
  startAt: Date
  keepUntil: Date
  startTime?: Date
  heartbeatTime?: Date
  finishTime?: Date
  /** Whether the job waits for its parents in a flow, or for the members of its batch. */
  blocked: boolean
  /** Whether the job has children in a flow. */
  blocking: boolean
  pendingDependencies: number
  /** The job's flow, and its name in that flow. */
  flowId?: string
  ref?: string
  /** The batch of which the job is a member or the final job. */
  batchId?: string
  /** The members of that batch, if this is its final job. */
  batchCounts?: MemberCounts
  /** Absent if it is `block`. */
  onParentFailure?: ParentFailure
  /** The context that the job was sent with. */
  traceContext?: TraceContext
  /** The result of a completed job, or the error of the last failed attempt. */
  output?: Output | StoredError
  /** Why a completed job has no output: its handler returned one that could not be stored. */
  outputError?: string
  /** The original of a job in a dead-letter queue, or with its `state` in an `onComplete` or `onFailure` queue. */
  source?: {
    queue: string
    id: string
    createTime: Date
    retryCount: number
    state?: JobState
    /** Set only in an `onFailure` queue. */
    reason?: JobFailure['reason']
    output?: unknown
    /** Why the original completed without an output. */
    outputError?: string
    /** Set in an `onFailure` queue if the original has stored its schema's output. */
    hasInput?: boolean
  }
  /** The job whose call created this one. */
  caller?: JobCaller
  /** The first job in a chain of dead letters and redrives. */
  rootId?: string
  /** The job that replaced this failed one when its dead letter was redriven. It can then not be retried. */
  redrivenAs?: { queue: string; id: string }
  /** The last 10 unsuccessful attempts, oldest first. Only `getJob` returns them, and only if there are any. */
  attempts?: FailedAttempt[]
  /** Set once the job has stored steps. */
  stepCount?: number
  /** Set once the job has stored its schema's output, which is before its first step or, with `onFailure`, its handler. */
  hasInput?: boolean
  /** Set once a workflow has stored a step. */
  workflow?: WorkflowVersion
  /** Its `retryLimit` before steps or manual retries raised it, if they have. */
  originalRetryLimit?: number
  /** The first five mistakes that the worker of a task has noticed in its steps. */
  warnings?: string[]
  /** What the idempotency keys of its steps derive from, if that is not its ID. */
  stepScope?: string
  /** Set once a retry with `fromStep` or `input` has discarded steps. */
  repaired?: boolean
  /** The last 10 retries with `fromStep` or `input`, oldest first. Only `getJob` returns them, and only if there are any. */
  repairs?: JobRepair[]
  /** Set while a sleep, a wait for a signal or a call suspends the job. */
  waitingFor?: JobWait
  /** Up to 20 steps that an active job has been running for a second or more. */
  runningSteps?: { name: string; occurrence: number; startTime: Date }[]
  /** Set once the job has emitted chunks. */
  chunkCount?: number
  /** The last progress that any attempt reported. */
  progress?: unknown
  /** The newest 1,000 lines or 64 KiB, oldest first. Only `getJob` returns them, and only if the job has reported. */
  logs?: LogLine[]
  /** The number of lines that are missing from `logs`. */
  logsDroppedCount?: number
}

export interface WorkflowVersion {
  name: string
  version: number
}

/** A retry from a step, or with a corrected input. */
export interface JobRepair {
  time: Date
  fromStep?: string
  /** The number of steps, sleeps, waits and calls that it discarded. */
  discardedCount: number
  inputChanged: boolean
}

export interface JobCaller extends JobAddress {
  /** The name of the call. */
  name: string
  /** The number of the child's ancestors, 1 to 100. */
  depth: number
}

/** The job for which an `onFailure` job was sent. */
export interface JobFailure extends JobAddress {
  /** `expired` if its retention ended. A timeout or a lost lease counts as `failed`. */
  reason: 'failed' | 'cancelled' | 'expired'
  /** Its stored error. After a cancellation or an expiry, any stored output is the `cause`. */
  error: StoredError & { message: string }
}

/** The members of a batch, by outcome. */
export interface MemberCounts {
  /** The sum of the other counts, except `skipped`. */
  total: number
  /** Queued or active. */
  pending: number
  completed: number
  failed: number
  cancelled: number
  /** Deleted or expired while pending. */
  deleted: number
  /** The jobs that an ID, a key or a policy kept from becoming members. Absent if there are none. */
  skipped?: number
}

export interface LogLine {
  /** When the server received the line. */
  time: Date
  attempt: number
  text: string
}

export interface FailedAttempt {
  number: number
  /** The queue in which the attempt was made. */
  queue: string
  outcome: AttemptOutcome
  startTime: Date
  endTime: Date
  /** A summary on the first line, then any detail such as a stack. */
  error?: string
  /** The step or wait whose error failed the attempt. */
  step?: string
  /** The worker that made the attempt, as `HOST:PID`. */
  worker?: string
}

/** A serialized error. A `Worker` stores `name`, `message`, `stack` and the error's own properties. */
export interface StoredError {
  [property: string]: unknown
}

export interface ActiveJob<Data = unknown> extends Job<Data> {
  leaseGeneration: string
  /** Set if this run continues an attempt, after a suspension or a stop between steps. */
  resumed?: boolean
}

export interface JobAddress {
  queue: string
  id: string
}
