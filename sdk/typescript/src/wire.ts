/** JSON bodies of the HTTP job API. */

/** The maximum jobs in one request. */
export const JOBS_PER_REQUEST = 1000
/** The maximum size of one request body. */
export const BYTES_PER_REQUEST = 16 * 1024 * 1024
/** The longest wait of a fetch or a watch. */
export const LONG_POLL_MS = 20_000
export const LONG_POLL = `${LONG_POLL_MS / 1000}s`
/** The maximum steps in one `jobs:commit`. */
export const STEPS_PER_COMMIT = 10_000

/** Seconds with up to three decimals, such as `"30s"` or `"1.5s"`. */
export type Duration = string
/** An RFC 3339 timestamp. */
export type Time = string

export type Policy = 'standard' | 'short' | 'singleton' | 'stately' | 'exclusive' | 'key_strict_fifo'
export type JobState = 'created' | 'retry' | 'active' | 'completed' | 'cancelled' | 'failed'
export type RefusalReason = 'duplicate_id' | 'policy' | 'throttled' | 'duplicate_key'
export type AttemptOutcome = 'failed' | 'lease_expired' | 'damaged'
/** The entries that an OpenTelemetry propagator writes, such as `traceparent`, `tracestate` and `baggage`. */
export type TraceContext = Record<string, string>

/** Options of a job, or their defaults on a queue. `null` clears a setting. */
export interface Options {
  retry_limit?: number
  retry_delay?: Duration
  retry_backoff?: boolean
  retry_delay_max?: Duration | null
  expire_in?: Duration
  retention?: Duration
  delete_after?: Duration
  heartbeat?: Duration | null
  dead_letter?: string | null
  retry_factor_permille?: number | null
  on_complete?: string | null
  rerun_lost?: boolean
}

/** Options as the server returns them. */
export interface StoredOptions {
  retry_limit: number
  retry_delay: Duration
  retry_backoff: boolean
  retry_delay_max?: Duration
  expire_in: Duration
  retention: Duration
  delete_after: Duration
  heartbeat?: Duration
  dead_letter?: string
  retry_factor_permille?: number
  on_complete?: string
  rerun_lost?: boolean
}

export interface Group {
  id: string
  tier?: string
}

export interface JobInput extends Options {
  id?: string
  data?: unknown
  priority?: number
  start_at?: Time
  delay?: Duration
  singleton_key?: string
  throttle?: Duration
  debounce?: boolean
  dedup_key?: string
  dedup_window?: Duration
  trace_context?: TraceContext
  group?: Group
}

/** A job as a fetch without `include_metadata` returns it. */
export interface FetchedJob {
  id: string
  queue: string
  state: JobState
  data: unknown
  priority: number
  retry_count: number
  expire_in: Duration
  heartbeat?: Duration
  group?: Group
  lease_generation?: string
  trace_context?: TraceContext
}

export interface JobSource {
  queue: string
  id: string
  create_time: Time
  retry_count: number
  state?: JobState
  output?: unknown
  output_error?: string
}

export interface Job extends FetchedJob, StoredOptions {
  message_id: string
  policy: Policy
  singleton_key?: string
  throttle_time?: Time
  create_time: Time
  start_at: Time
  keep_until: Time
  start_time?: Time
  heartbeat_time?: Time
  finish_time?: Time
  blocked: boolean
  blocking: boolean
  pending_dependencies: number
  output?: unknown
  output_error?: string
  source?: JobSource
  root_id?: string
  attempts?: FailedAttempt[]
}

export interface FailedAttempt {
  number: number
  queue: string
  outcome: AttemptOutcome
  start_time: Time
  end_time: Time
  error?: string
  worker?: string
}

export interface QueueInput extends Options {
  policy?: Policy
  warning_size?: number
  annotations?: Record<string, string>
}

export interface QueueStatus {
  queued_count: number
  deferred_count: number
  blocked_count: number
  ready_count: number
  active_count: number
  completed_count: number
  cancelled_count: number
  failed_count: number
  total_count: number
  ready_oldest_seconds: number
  paused: boolean
  pause_time?: Time
  backlog_warning: boolean
  active_keys?: string[]
  why: { reason: string; detail: string; since?: Time; until?: Time }
  last_sample?: Sample
}

export interface JobQueue {
  name: string
  id: string
  uid: string
  create_time: Time
  update_time: Time
  spec: StoredOptions & { policy: Policy; warning_size: number; annotations: Record<string, string> }
  events: string[]
  subscriptions?: { event: string; create_time: Time; update_time: Time }[]
  status: QueueStatus
}

export interface Sample {
  time: Time
  queued_count: number
  deferred_count: number
  ready_count: number
  active_count: number
  failed_count: number
  total_count: number
  ready_oldest_seconds: number
  backlog_warning: boolean
  created_delta: number
  completed_delta: number
  failed_delta: number
  delta_seconds?: number
  wait_bins: number[]
  run_bins: number[]
  percentiles?: { p: number; wait_seconds: number | null; run_seconds: number | null }[]
}

export interface ScheduleInput {
  key?: string
  expression: string
  time_zone?: string
  missed?: 'skip' | 'once'
  every_occurrence?: boolean
  min_interval?: Duration
  look_back?: Duration
  job?: Omit<JobInput, 'id' | 'trace_context'>
  annotations?: Record<string, string>
}

export interface Schedule {
  queue: string
  key: string
  kind: 'cron' | 'rrule'
  expression: string
  time_zone: string
  missed: 'skip' | 'once'
  min_interval: Duration
  job: JobInput
  annotations: Record<string, string>
  create_time: Time
  update_time: Time
  next_time?: Time
  last_time?: Time
  last_job_id?: string
}

export interface SendResult {
  id: string
  created: boolean
  reason?: RefusalReason
  existing_id?: string
}

export interface PublishResult extends SendResult {
  queue: string
}

/** Which jobs a fetch takes, or a watch waits for. */
export interface JobFilter {
  ignore_start_at?: boolean
  min_priority?: number
  max_priority?: number
  group_limit?: { default: number; tiers?: Record<string, number> }
  ignore_groups?: string[]
}

export interface FetchRequest extends JobFilter {
  max_jobs?: number
  wait?: Duration
  include_metadata?: boolean
  grace?: Duration
  settled_by_sql?: boolean
}

/** The queue of an app has the host's `version` in place of filters. */
export type WatchFilter = JobFilter & { version?: number }

export interface WorkerIdentity {
  id: string
  host: string
  process_id: number
}

/** The notice that a call has ended a lease of this worker. */
export interface Cancellation {
  queue: string
  id: string
  lease_generation: string
  /** Servers before 0.4.0 omit it, and report only `cancelled`. */
  reason?: 'cancelled' | 'deleted' | 'failed' | 'released'
}

export interface WatchResponse {
  ready: number[]
  cancelled?: (Cancellation & { number: number })[]
}

export type SettleVerb = 'complete' | 'fail' | 'touch' | 'cancel' | 'resume' | 'retry' | 'delete' | 'release'

/** A job to settle. With `lease_generation` or `retry_count`, it must be active in that attempt. */
export interface JobReference {
  id: string
  lease_generation?: string
  retry_count?: number
  output?: unknown
  /** For a completion, in place of `output`: why the job has none. */
  output_error?: string
  delay?: Duration
}

export interface SettleRequest {
  jobs: JobReference[]
  output?: unknown
  include_queued?: boolean
  terminal?: boolean
}

export interface SettleResponse {
  ids: string[]
}

/** A step of `jobs:commit`. It has exactly one field besides `queue`. */
export interface CommitStep {
  queue: string
  send?: JobInput
  cancel?: string
  cancel_all?: true
  complete?: JobReference
}

export interface UpdateRequest {
  id?: string
  singleton_key?: string
  match?: 'newest' | 'oldest' | 'all'
  upsert?: boolean
  job: Omit<JobInput, 'id' | 'throttle' | 'debounce' | 'dedup_key' | 'dedup_window' | 'group'> & {
    group?: Group | null
  }
}

export interface UpdateResponse {
  ids: string[]
  updated_count: number
  inserted_count: number
}

export interface FindRequest {
  ids?: string[]
  singleton_key?: string
  states?: JobState[]
  data?: unknown
  page_size?: number
  page_token?: string
  after?: string
}

export interface RedriveRequest {
  destination?: string
  source_queue?: string
  data?: unknown
  created_before?: Time
  ids?: string[]
  limit?: number
  validate_only?: boolean
}

export interface RedriveResponse {
  redriven_count: number
  destinations: { queue: string; count: number; conflict_count: number }[]
  unroutable_count: number
  conflict_count: number
}

export interface FlowJob extends JobInput {
  ref: string
  queue: string
  depends_on?: string[]
}

export interface SuperviseRequest {
  sample?: boolean
  queue?: string
  statistics_retention?: Duration
}

/** A page whose items are in the field `Key`. The last page has an empty token. */
export type Page<Key extends string, Item> = Record<Key, Item[]> & { next_page_token?: string }

export interface Problem {
  code: string
  detail?: string
  field?: string
  value?: string
  limit?: string
  retryable?: boolean
  effect?: string
  retry_after_ms?: number
}
