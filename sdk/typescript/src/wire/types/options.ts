/** The options and results of a send. */

import type { RefusalReason } from '../generated.js'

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
  /** How long a failed or cancelled job is kept instead; 0 keeps it forever, and `null` removes it. Default: `deleteAfterMs`. */
  deleteFailedAfterMs?: number | null
  /** Fail an attempt after this long without a heartbeat, 1 s to 14 days; `null` turns it off. Default: off. */
  heartbeatMs?: number | null
  /** Job queue that receives a copy of a job with no retries left; `null` removes it. Default: none. */
  deadLetter?: string | null
  /** Replaces `retryBackoff`: the delay's growth per retry in thousandths, 1,000 to 1,000,000, with ±50% jitter. */
  retryFactorPermille?: number | null
  /** Job queue that receives a copy of a job when it ends in any way; `null` removes it. Default: none. */
  onComplete?: string | null
  /** Job queue that receives a copy of a job that fails for good, is cancelled or expires; `null` removes it. Default: none. */
  onFailure?: string | null
  /** For a Python task that shares its queue: the name of the task in that copy; `null` removes it. Default: none. */
  onFailureTask?: string | null
  /** Rerun a job after a missed heartbeat without using an attempt. The tenth in a row fails. Default: false. */
  rerunLost?: boolean
  /** What each start uses of the queue's named `limit`, 0 to 10^12; `null` removes it. Default: 1. */
  cost?: number | null
}

export interface StoredJobOptions {
  retryLimit: number
  retryDelayMs: number
  retryBackoff: boolean
  retryDelayMaxMs?: number
  expireInMs: number
  retentionMs: number
  deleteAfterMs: number
  deleteFailedAfterMs?: number
  heartbeatMs?: number
  deadLetter?: string
  retryFactorPermille?: number
  onComplete?: string
  onFailure?: string
  onFailureTask?: string
  rerunLost?: boolean
  cost?: number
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

/** What happens to a job if a parent fails for good, is cancelled, or is deleted before it completes. */
export type ParentFailure = 'block' | 'cancel' | 'run'
