/** Types for cron and RRULE schedules. */

import type { SendOptions } from './jobs.js'

export type ScheduleKind = 'cron' | 'rrule'
export type ScheduleMissedPolicy = 'skip' | 'once'
export type SchedulePrecision = 'minute' | 'second'

export type ScheduleOptions = SendOptions & {
  /** An IANA time zone. Default `UTC`. */
  tz?: string
  /** Distinguishes the schedules of one queue. */
  key?: string
  /** Whether to send one job for occurrences that passed while no server ran. Default `skip`. */
  missed?: ScheduleMissedPolicy
  /** `second` sends a job for each occurrence of a cron expression. Default `minute`: at most one job per minute. */
  precision?: SchedulePrecision
}

export interface PreviewScheduleOptions {
  tz?: string
  /** Exclusive. Default: now. */
  from?: Date
  /** 1 to 1,000. Default 5. */
  count?: number
}

export interface Schedule {
  name: string
  key: string
  kind: ScheduleKind
  /** The cron expression or recurrence rule. */
  cron: string
  timezone: string
  data?: object
  options?: ScheduleOptions
  createdOn: Date
  updatedOn: Date
  lastJobId: string | null
}
