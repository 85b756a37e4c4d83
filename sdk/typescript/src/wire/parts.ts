/** Names for the parts of JSON bodies that the OpenAPI document does not name. */

import type * as wire from './generated.js'

/** A job to send. */
export type JobInput = wire.JobSendInput['jobs'][number]

export type FlowJobInput = wire.JobFlowInput['jobs'][number]

/** The part of a job that holds its trace context. */
export type Traceable = Pick<JobInput, 'trace_context'>

/** The outcome of sending a job to a known queue. */
export type SendOutcome = Omit<wire.SentJob, 'queue'>

/** The options of a job that have defaults on its queue. */
export type JobSettings = Pick<JobInput, keyof JobInput & keyof wire.JobQueueInput>

/** A job to settle. With `lease_generation` or `retry_count`, it must be active in that attempt. */
export type JobReference = wire.JobCompleteInput['jobs'][number] & wire.JobFailInput['jobs'][number]

/** A step of `jobs:commit`. It has exactly one field besides `queue`. */
export type CommitStep = wire.JobCommitInput['steps'][number]

export type WorkerIdentity = wire.WorkerWatchInput['worker']

/** Which jobs a watch waits for. The queue of an app has the host's `version` in place of filters. */
export type WatchFilter = Omit<wire.WorkerWatchInput['queues'][number], 'queue' | 'slots' | 'max_jobs' | 'stopping'>

/** The filters that a fetch and a watch share. */
export type JobFilter = Pick<WatchFilter, keyof WatchFilter & keyof wire.JobFetchInput>
