/** Types for queues and their statistics. */

export type QueuePolicy =
  'standard' | 'short' | 'singleton' | 'stately' | 'exclusive' | 'key_strict_fifo' | (string & {})

/** Settings that a job copies from its queue when it is sent, unless the send overrides them. */
export interface QueueOptions {
  /** How long an attempt may run: 1 to 1,209,600 (14 days). Default 900. */
  expireInSeconds?: number
  /** How long a job may wait, from its start time and again from each retry: at least 1. Default 14 days. */
  retentionSeconds?: number
  /** How long a finished job is kept; 0 keeps it forever. Default 7 days. */
  deleteAfterSeconds?: number
  /** Default 2. */
  retryLimit?: number
  /** Seconds before a retry. Default 0. With `retryBackoff`, 0 counts as 1. */
  retryDelay?: number
  /** Doubles the delay after each failure, with jitter. */
  retryBackoff?: boolean
  /** The longest backoff in seconds. Needs `retryBackoff`. */
  retryDelayMax?: number
  /** Fails an attempt that sends no heartbeat for this long: at least 10. Off by default. */
  heartbeatSeconds?: number
}

export interface Queue extends QueueOptions {
  name: string
  /** Default `standard`. Cannot be changed. */
  policy?: QueuePolicy
  /** Stored and returned, but has no effect on storage. */
  partition?: boolean
  deadLetter?: string
  /** The number of waiting jobs above which a `warning` is emitted. Default: the instance's setting. */
  warningQueueSize?: number
  /** With `useListenNotify`, lets workers that have a polling interval start new jobs at once. */
  notify?: boolean
}

type Clearable = 'deadLetter' | 'retryDelayMax' | 'heartbeatSeconds'

export type UpdateQueueOptions = Omit<Queue, 'name' | 'partition' | 'policy' | Clearable> & {
  [Key in Clearable]?: Queue[Key] | null
}

export interface QueueCounts {
  queuedCount: number
  deferredCount: number
  readyCount: number
  activeCount: number
  failedCount: number
  totalCount: number
}

/** What the server measured between two samples. */
export interface QueueInterval<Delta> {
  createdDelta: Delta
  completedDelta: Delta
  failedDelta: Delta
  deltaSeconds: number | null
  deltaOn: Date | null
  waitBins: number[] | null
  runBins: number[] | null
  readyOldestSeconds: number | null
}

export interface QueueResult extends Queue, QueueCounts, QueueInterval<number> {
  blockedCount: number
  singletonsActive: string[] | null
  /** Always `job`, the view in the instance's schema. */
  table: string
  paused: boolean
  pausedOn: Date | null
  createdOn: Date
  updatedOn: Date
}

export interface Subscription {
  event: string
  /** The queue that receives a job when the event is published. */
  name: string
  createdOn: Date
  /** When `subscribe()` was last called for it. */
  updatedOn: Date
}

export interface QueueStats extends QueueCounts, QueueInterval<number | null> {
  name: string
  percentiles?: QueueStatsPercentile[]
  capturedOn: Date
}

export interface QueueStatsPercentile {
  p: number
  waitSeconds: number | null
  runSeconds: number | null
}

export interface QueueStatsOptions {
  from?: Date
  to?: Date
  /** 1 to 100,000 samples or buckets. Default 1,000. */
  limit?: number
  /** Merges samples into epoch-aligned buckets of this width. */
  bucketSeconds?: number
  /** Derives the bucket width from the time range, unless `bucketSeconds` is set. */
  maxDataPoints?: number
  /** How counts are merged in a bucket. Default `max`. */
  aggregate?: 'max' | 'min' | 'avg'
  /** Percents from 1 to 100. */
  percentiles?: number[]
  /** Not needed: counts are always current. */
  force?: boolean
}

export interface ListOptions<After = string> {
  /** 1 to 100,000. Default 1,000. */
  limit?: number
  /** The last entry of the previous page. */
  after?: After
}
