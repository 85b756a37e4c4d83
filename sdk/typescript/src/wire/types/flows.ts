/** Jobs that depend on each other. */

import type { JobState, JobStatus } from '../generated.js'
import type { JobWait } from '../step-types.js'
import type { JobAddress } from './jobs.js'
import type { NewJob, ParentFailure } from './options.js'

/** A parent or a child of a job in a flow. */
export interface Relative extends JobAddress {
  /** Absent if the flow was sent before version 0.3.0. */
  ref?: string
  /** Absent on servers before 0.3.0. */
  state?: JobState
  /** With `includeOutputs`: the result of a completed job, or the error of its last failed attempt. */
  output?: unknown
  /** With `includeOutputs`: why the output of a completed job could not be stored. */
  outputError?: string
}

export interface RelativesOptions {
  /** Default: false. */
  includeOutputs?: boolean
}

export interface FlowJob extends NewJob<unknown> {
  /** The job's name within the flow. */
  ref: string
  queue: string
  /** The refs of the jobs that must complete first. */
  dependsOn?: string[]
  /** Needs `dependsOn`. Default: `block`, until the parent is retried and completes. */
  onParentFailure?: ParentFailure
}

export interface SentFlow<Ref extends string = string> {
  /** The ID to pass to `getFlow`. Servers before 0.3.0 return none. */
  flowId: string
  /** The IDs of the jobs by `ref`. */
  ids: Record<Ref, string>
}

/** A flow that was sent in a transaction. It gets its ID after the commit: read `flowId` from one of its jobs. */
export interface PendingFlow<Ref extends string = string> {
  flowId: undefined
  /** The IDs of the jobs by `ref`. */
  ids: Record<Ref, string>
}

export interface Flow {
  id: string
  /** The jobs that are still stored, in creation order. */
  jobs: FlowMember[]
}

export interface FlowMember extends JobAddress {
  ref: string
  state: JobState
  /** Absent on servers before 0.6.0. */
  status?: JobStatus
  /** Whether the job waits for its parents. */
  blocked: boolean
  /** When a queued job may start, if that is in the future. */
  startAt?: Date
  /** Set while the job is suspended. */
  waitingFor?: JobWait
  /** The refs of its parents. */
  dependsOn: string[]
  onParentFailure: ParentFailure
}
