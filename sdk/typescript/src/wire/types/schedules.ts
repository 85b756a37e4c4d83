/** Schedules and their occurrences. */

import type { NewJob } from './options.js'

export interface ScheduleOptions<Data> {
  /** Distinguishes several schedules of one queue. Default: the empty string. */
  key?: string
  /** An IANA name. Default: `UTC`. */
  timeZone?: string
  /** Whether occurrences missed while no server ran send no job or one. Default: `skip`. */
  missed?: 'skip' | 'once'
  /**
   * With `skip`, an occurrence sends no job while the previous one's is unfinished, even if it is suspended. The job then
   * has the `dedupKey` `schedule:KEY`, and so cannot have its own. Default: `allow`.
   */
  overlap?: 'allow' | 'skip'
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
