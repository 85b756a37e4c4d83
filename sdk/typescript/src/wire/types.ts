/** Types of the native client. Durations are milliseconds and times are `Date`s. */

import type { AttemptOutcome, JobState, Policy, RefusalReason } from './generated.js'
import type { JobWait } from './step-types.js'

export type { AttemptOutcome, JobState, Policy, RefusalReason }

/** The entries that an OpenTelemetry propagator writes, such as `traceparent`, `tracestate` and `baggage`. */
export type TraceContext = Record<string, string>

export interface Group {
  id: string
  tier?: string
}

/** Options of a job. On a queue they are defaults, copied to each job when it is sent. */
export interface JobOptions {
  /** Retries after the first attempt, 0 to 2^31 − 1. Default: 2. */
  retryLimit?: number
  /** Delay before a retry. Default: 0, or 1 s with `retryBackoff`. */
  retryDelayMs?: number
  /** Double the delay after each failure, with jitter. Default: false. */
  retryBackoff?: boolean
  /** Upper bound of the backoff; `null` removes it. Default: none. */
  retryDelayMaxMs?: number | null
  /** How long an attempt may run, 1 s to 14 days. Default: 15 minutes. */
  expireInMs?: number
  /** How long a job may wait before it is deleted, 1 s to 100 years. Default: 14 days. */
  retentionMs?: number
  /** How long a finished job is kept; 0 keeps it forever. Default: 7 days. */
  deleteAfterMs?: number
  /** Fail an attempt after this long without a heartbeat, 1 s to 14 days; `null` turns it off. Default: off. */
  heartbeatMs?: number | null
  /** Job queue that receives a copy of a job with no retries left; `null` removes it. Default: none. */
  deadLetter?: string | null
  /** Replaces `retryBackoff`: the delay's growth per retry in thousandths, 1,000 to 1,000,000, with ±50% jitter. */
  retryFactorPermille?: number | null
  /** Job queue that receives a copy of a job when it ends in any way; `null` removes it. Default: none. */
  onComplete?: string | null
  /** Rerun a job after a missed heartbeat without using an attempt. The tenth in a row fails. Default: false. */
  rerunLost?: boolean
}

export interface StoredJobOptions {
  retryLimit: number
  retryDelayMs: number
  retryBackoff: boolean
  retryDelayMaxMs?: number
  expireInMs: number
  retentionMs: number
  deleteAfterMs: number
  heartbeatMs?: number
  deadLetter?: string
  retryFactorPermille?: number
  onComplete?: string
  rerunLost?: boolean
}

export interface SendOptions extends JobOptions {
  /** A UUID that is unique in the queue. Default: a generated UUIDv7. */
  id?: string
  /** A 32-bit integer; higher runs first. Default: 0. */
  priority?: number
  /** Earliest start. Excludes `delayMs`. */
  startAt?: Date
  delayMs?: number
  /** The key that the queue's policy and `throttleMs` apply to, 1 to 1,024 bytes. */
  singletonKey?: string
  /** Accept one job per key in each window of this length, in whole seconds. */
  throttleMs?: number
  /** Put a throttled job into the next window instead of refusing it. */
  debounce?: boolean
  /**
   * A trailing debounce by `singletonKey`: start after this delay. If the key's newest queued job has never started,
   * replace its payload and options and restart its delay instead. Excludes `startAt`, `delayMs`, `throttleMs` and
   * `dedupKey`.
   */
  debounceDelayMs?: number
  /** The longest that later sends can delay a debounced job, counted from the first send. Default: no limit. */
  debounceDelayMaxMs?: number
  /** Refuse the job while an unfinished one in the queue has this key, 1 to 1,024 bytes. */
  dedupKey?: string
  /** Hold `dedupKey` for this long from the send instead, unless the job is cancelled: 1 s to 100 years. */
  dedupWindowMs?: number
  /** The key that `fair`, `groupLimit` and `groupRateLimit` count by. */
  group?: Group
  /**
   * Stored as it is, in place of the active OpenTelemetry context: up to 16 entries and 8,192 bytes, with keys of 1 to
   * 64 bytes.
   */
  traceContext?: TraceContext
}

export interface RequestTimeout {
  /** How long this call may take, including its retries. Default: the client's. */
  requestTimeoutMs?: number
}

export interface NewJob<Data> extends SendOptions {
  /** Any JSON value, up to 4 MiB. */
  data?: Data
}

/** The outcome of a send. A refusal is a result, not an error. */
export type SendResult =
  | { created: true; id: string }
  | {
      created: false
      id: string
      reason: RefusalReason
      /** The job that caused the refusal, or that took a debounced send. */ existingId?: string
    }

/**
 * A job that was sent in a transaction. The server checks keys and policies after the commit, and stores a job that
 * they refuse as cancelled.
 */
export type PendingSendResult = { id: string; created: undefined }

export type PublishResult = SendResult & { queue: string }

export interface Job<Data = unknown, Output = unknown> extends StoredJobOptions {
  id: string
  queue: string
  messageId: string
  state: JobState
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
  /** The original of a job in a dead-letter queue, or with its `state` in an `onComplete` queue. */
  source?: {
    queue: string
    id: string
    createTime: Date
    retryCount: number
    state?: JobState
    output?: unknown
    /** Why the original completed without an output. */
    outputError?: string
  }
  /** The first job in a chain of dead letters and redrives. */
  rootId?: string
  /** The job that replaced this failed one when its dead letter was redriven. It can then not be retried. */
  redrivenAs?: { queue: string; id: string }
  /** The last 10 unsuccessful attempts, oldest first. Only `getJob` returns them, and only if there are any. */
  attempts?: FailedAttempt[]
  /** Set once the job has stored steps. */
  stepCount?: number
  /** Set once the job has stored its schema's output, which is before its first step. */
  hasInput?: boolean
  /** What the idempotency keys of its steps derive from, if that is not its ID. */
  stepScope?: string
  /** Set while a sleep or a wait for a signal suspends the job. */
  waitingFor?: JobWait
  /** The last progress that any attempt reported. */
  progress?: unknown
  /** The newest 1,000 lines or 64 KiB, oldest first. Only `getJob` returns them, and only if the job has reported. */
  logs?: LogLine[]
  /** The number of lines that are missing from `logs`. */
  logsDroppedCount?: number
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

export interface JobReport {
  /** Any JSON value but `null`, up to 4,096 bytes. */
  progress?: unknown
  /** Up to 1,000 lines. The server truncates each at 4,096 bytes. */
  logs?: readonly string[]
}

export interface ResultOptions {
  /** How long to wait, up to 2^31 − 1; 0 checks once. Default: no limit. */
  timeoutMs?: number
  /** Ends the wait, but not the job. */
  signal?: AbortSignal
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

/** A client that works queues, as the server sees it. */
export interface WorkerInfo {
  id: string
  /** `HOST:PID`. */
  name: string
  host: string
  processId: number
  /**
   * `missing` if it has stopped renewing its watch, because it is blocked, disconnected or gone. `polling` if it
   * fetches without one.
   */
  state: 'connected' | 'missing' | 'polling'
  seenAt: Date
  queues: {
    queue: string
    /** Its concurrency. */
    slots: number
    /** Whether it is waiting for a job. */
    waiting: boolean
    activeCount: number
    /** The oldest 100 jobs that it holds. */
    jobs: { id: string; startedAt: Date }[]
  }[]
}

/** A serialized error. A `Worker` stores `name`, `message`, `stack` and the error's own properties. */
export interface StoredError {
  [property: string]: unknown
}

export interface ActiveJob<Data = unknown> extends Job<Data> {
  leaseGeneration: string
}

/** A job ID, or a job. A job with a `leaseGeneration` is affected only while that attempt is active. */
export type JobTarget = string | { id: string; leaseGeneration?: string }

export interface JobAddress {
  queue: string
  id: string
}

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

/** At most `max` attempts start in any window of `perMs`, across all workers. */
export interface RateLimit {
  /** 1 to 1,000,000. */
  max: number
  /** 1 s to 31 days. */
  perMs: number
  /** Whether a run after a sleep or wait counts as a start. Default: true. */
  countResumes?: boolean
}

/** The end of a hold, up to 14 days from now. */
export type HoldOptions = { delayMs: number; until?: never } | { until: Date; delayMs?: never }

export interface JobQueueChanges extends JobOptions {
  /** The limit of the whole queue; `null` removes it. Default: none. */
  rateLimit?: RateLimit | null
  /** The limit of each `group.id`; `null` removes it. Default: none. */
  groupRateLimit?: RateLimit | null
  /** Maximum active jobs across all workers, 1 or more; `null` removes it. Default: none. */
  concurrencyMax?: number | null
  /** Serve the groups in turn. Needs the `standard` policy, and an update can only repeat it. Default: false. */
  fair?: boolean
  /**
   * The jobs that a group of a fair queue starts per turn, by `group.tier`: 1 to 1,000, for up to 100 tiers. It replaces
   * all weights; `null` removes them. Default: 1 for every tier.
   */
  tierWeights?: Record<string, number> | null
  /** Number of queued jobs above which `backlogWarning` is set. Default: 10,000. */
  warningSize?: number
  annotations?: Record<string, string>
}

export interface JobQueueOptions extends JobQueueChanges {
  /** Only a task's declaration can change it later. Default: `standard`. */
  policy?: Policy
}

/** The name of an option of a job queue. */
export type JobQueueSetting = Exclude<keyof JobQueueOptions, 'annotations'>

export interface JobQueueUpdate extends JobQueueChanges {
  /** The options whose overrides are removed, so that they follow the declaration or the default again. */
  reset?: readonly JobQueueSetting[]
}

/** What the tasks of a queue have declared. */
export interface JobQueueDeclaration {
  options: Omit<JobQueueOptions, 'annotations'> & Pick<SendOptions, 'priority'>
  /** The options of each Python task that shares the queue. */
  tasks: Record<string, JobOptions & Pick<SendOptions, 'priority'>>
  /** The options that an operator has set. */
  overrides: JobQueueSetting[]
}

export interface JobQueueInfo {
  /** The full resource name. */
  name: string
  /** The queue's name. */
  id: string
  uid: string
  /** On PostgreSQL, distinguishes the server's database from its copies. It changes with a restart or a failover. */
  databaseId?: string
  createTime: Date
  updateTime: Date
  spec: StoredJobOptions & {
    policy: Policy
    fair?: boolean
    tierWeights?: Record<string, number>
    warningSize: number
    annotations: Record<string, string>
    rateLimit?: RateLimit
    groupRateLimit?: RateLimit
    concurrencyMax?: number
  }
  /** Absent unless a task has declared the queue. */
  declaration?: JobQueueDeclaration
  /** The events that the queue subscribes to. */
  events: string[]
  /** The same events, with the first and last time that the queue subscribed to each. */
  subscriptions?: { event: string; createTime: Date; updateTime: Date }[]
  status: {
    queuedCount: number
    deferredCount: number
    blockedCount: number
    readyCount: number
    activeCount: number
    completedCount: number
    cancelledCount: number
    failedCount: number
    /** The failed jobs whose dead letters were redriven. Absent on servers before 0.4.0. */
    redrivenCount?: number
    totalCount: number
    readyOldestSeconds: number
    paused: boolean
    pauseTime?: Date
    /** Set while the queue is held. */
    heldUntil?: Date
    backlogWarning: boolean
    activeKeys?: string[]
    /** Why the queue is or is not delivering. */
    why: { reason: string; detail: string; since?: Date; until?: Date }
    lastSample?: Sample
  }
}

/** The jobs of one group in a queue. */
export interface GroupStatus {
  id: string
  queuedCount: number
  readyCount: number
  activeCount: number
  /** The longest wait among its next ready jobs, if it has any and that is known. */
  readyOldestSeconds?: number
}

/** Which jobs a fetch or a worker takes. */
export interface JobFilter {
  minPriority?: number
  maxPriority?: number
  /** Maximum active jobs per `group.id` across all workers, optionally by `group.tier`. */
  groupLimit?: { default: number; tiers?: Record<string, number> }
  ignoreGroups?: string[]
}

export interface FetchOptions extends JobFilter {
  /** 1 to 1,000. Default: 1. */
  maxJobs?: number
  /** Long-poll timeout, up to 20 s. Default: 0. */
  waitMs?: number
  /** Also take jobs whose `startAt` is in the future. */
  ignoreStartAt?: boolean
  /** Extra time before the jobs expire, up to 60 s. Default: 0. */
  graceMs?: number
  /** Allow SQL transactions to settle the queue's jobs from now on. Needs PostgreSQL. */
  settledBySql?: boolean
  /** Cancels the fetch. It still returns jobs that the server had already delivered. */
  signal?: AbortSignal
}

/** A job's state, or what a `created` or `retry` job waits for: a worker, its start time or a parent. */
export type JobStateFilter = JobState | 'ready' | 'deferred' | 'blocked'

/** `oldest` and `newest` go by creation. `last_finished` lists only finished jobs, the latest to finish first. */
export type JobOrder = 'oldest' | 'newest' | 'last_finished'

export interface FindOptions {
  ids?: string[]
  singletonKey?: string
  groupId?: string
  flowId?: string
  /** Only the members of this batch. */
  batchId?: string
  states?: JobStateFilter[]
  /** Matches jobs whose data contains this value, like PostgreSQL's `@>`. */
  data?: unknown
  /** A case-insensitive substring of the JSON text of the data or output, or of a key or the group ID. */
  text?: string
  /** Only jobs created at or after this time. */
  createdAfter?: Date
  /** Only jobs created before this time. */
  createdBefore?: Date
  /** Only jobs that finished at or after this time. */
  finishedAfter?: Date
  /** Only jobs that finished before this time. */
  finishedBefore?: Date
  /** Default: `oldest`. */
  order?: JobOrder
  /** Only jobs that follow the job with this ID in the order. With `last_finished`, it must have finished. */
  after?: string
  /** Jobs per request, up to 1,000. Default: 50. */
  pageSize?: number
}

export type UpdateTarget = ({ id: string } | { singletonKey: string; match?: 'newest' | 'oldest' | 'all' }) & {
  /** Send a job if none matches. */
  upsert?: boolean
}

export interface JobChanges<Data> extends JobOptions {
  data?: Data | null
  priority?: number
  startAt?: Date
  delayMs?: number
  group?: Group | null
  /** The key of the job that an upsert by ID sends. */
  singletonKey?: string
  /** The context of the job that an upsert sends. A job that exists keeps its own. */
  traceContext?: TraceContext
}

export interface UpdateResult {
  ids: string[]
  updatedCount: number
  insertedCount: number
}

export interface RedriveOptions {
  /** Default: the queue that each job came from. */
  destination?: string
  sourceQueue?: string
  /** Matches jobs whose data contains this value. */
  data?: unknown
  createdBefore?: Date
  ids?: string[]
  /** Up to 100,000. Default: 1,000. */
  limit?: number
  /** Count the jobs without moving them. */
  validateOnly?: boolean
}

export interface RedriveResult {
  redrivenCount: number
  destinations: { queue: string; count: number; conflictCount: number }[]
  unroutableCount: number
  conflictCount: number
  /** Jobs that stay because they are suspended, wait for a FIFO key, were retried or have changed. */
  skippedCount?: number
  /** Whether it stopped at `limit`, so that more jobs may match. A server before 0.5.0 omits this and `skippedCount`. */
  limitReached?: boolean
}

/** What happens to a job if a parent fails for good, is cancelled, or is deleted before it completes. */
export type ParentFailure = 'block' | 'cancel' | 'run'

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
  /** Whether the job waits for its parents. */
  blocked: boolean
  /** When a queued job may start, if that is in the future. */
  startAt?: Date
  /** The refs of its parents. */
  dependsOn: string[]
  onParentFailure: ParentFailure
}

export interface ScheduleOptions<Data> {
  /** Distinguishes several schedules of one queue. Default: the empty string. */
  key?: string
  /** An IANA name. Default: `UTC`. */
  timeZone?: string
  /** Whether occurrences missed while no server ran send no job or one. Default: `skip`. */
  missed?: 'skip' | 'once'
  /** Send a job for each occurrence that is up to 60 s late, instead of only for the latest. Default: `false`. */
  everyOccurrence?: boolean
  /** Send at most one job in each window of this length. Default: 0. */
  minIntervalMs?: number
  /** A new schedule also fires for an occurrence this recent, up to 60 s. Default: 0. */
  lookBackMs?: number
  /** The job to send, with up to 256 KiB of data. */
  job?: Omit<NewJob<Data>, 'id' | 'traceContext' | 'debounceDelayMs' | 'debounceDelayMaxMs'>
  annotations?: Record<string, string>
}

export interface Schedule<Data = unknown> {
  queue: string
  key: string
  kind: 'cron' | 'rrule'
  expression: string
  timeZone: string
  missed: 'skip' | 'once'
  everyOccurrence?: boolean
  minIntervalMs: number
  job: NewJob<Data>
  annotations: Record<string, string>
  createTime: Date
  updateTime: Date
  /** Absent on servers before 0.3.0, as is `recent`. */
  paused?: boolean
  pauseTime?: Date
  /** Absent while the schedule is paused. */
  nextTime?: Date
  /** The last occurrence that sent a job. */
  lastTime?: Date
  lastJobId?: string
  /** The number of occurrences that sent no job. */
  skippedCount?: number
  lastSkipTime?: Date
  lastSkipReason?: SkipReason
  /** The last 10 occurrences, newest first. */
  recent?: Occurrence[]
}

export type SkipReason = 'missed' | 'policy' | 'throttled' | 'duplicate_key'

export interface Occurrence {
  time: Date
  /** `sent` until the job finishes. */
  outcome: 'sent' | 'completed' | 'failed' | 'cancelled' | 'skipped'
  jobId?: string
  skipReason?: SkipReason
}

export interface StatisticsOptions {
  from?: Date
  to?: Date
  /** 1 to 100,000. Default: 1,000. */
  limit?: number
  /** Merge samples into buckets of this length, or into at most `maxPoints` buckets. */
  bucketMs?: number
  maxPoints?: number
  /** How the counts in a bucket are merged. */
  aggregate?: 'max' | 'min' | 'avg'
  /** For example `[50, 95]`. */
  percentiles?: number[]
}

export interface Sample {
  time: Date
  queuedCount: number
  deferredCount: number
  readyCount: number
  activeCount: number
  failedCount: number
  totalCount: number
  readyOldestSeconds: number
  backlogWarning: boolean
  createdDelta: number
  completedDelta: number
  failedDelta: number
  deltaSeconds?: number
  /** Histograms of 48 bins. */
  waitBins: number[]
  runBins: number[]
  percentiles?: { p: number; waitSeconds: number | null; runSeconds: number | null }[]
}

export interface SuperviseOptions {
  /** Also write a statistics sample now. */
  sample?: boolean
  /** Only this queue. */
  queue?: string
  /** Sets how long samples are kept, 1 to 365 days. Default: 7 days. */
  statisticsRetentionMs?: number
}
