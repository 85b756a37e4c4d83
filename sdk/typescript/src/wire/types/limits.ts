/** Named limits, holds and circuit breakers. */

/** The most active jobs across all queues that use a limit. A suspended job, or one that waits for a retry, does not count. */
export interface LimitConcurrency {
  /** Maximum active jobs, 1 to 1,000,000. Default: no limit. */
  concurrency?: number
  /** Maximum active jobs of each `group.id`, 1 to 1,000,000. Jobs without a group do not count. Default: no limit. */
  groupConcurrency?: number
}

/** The jobs that start in any window of `perMs` cost at most `max`, across all queues that use the limit. */
export interface LimitRate {
  /** 1 to 10^12. */
  max: number
  /** 1 s to 31 days. */
  perMs: number
  /** Whether each `group.id` has its own window. Jobs without a group share one. Default: false. */
  perGroup?: boolean
  /** Whether a run after a sleep or wait adds the job's cost again. Default: true. */
  countResumes?: boolean
}

/** A limit with a rate, and optionally a concurrency. */
export interface LimitOptions extends LimitRate, LimitConcurrency {}

/** A limit without a rate. */
export type ConcurrencyLimitOptions = LimitConcurrency &
  ({ concurrency: number } | { groupConcurrency: number }) & { [Name in keyof LimitRate]?: undefined }

/** A limit's options with their defaults. One without a rate has the largest: a `max` of 10^12 per second. */
export interface LimitSettings extends Required<LimitRate>, LimitConcurrency {}

export interface LimitInfo extends LimitSettings {
  name: string
  /** With `concurrency` or `groupConcurrency`, the jobs that hold a place. */
  active?: number
  /** The queues that use it. */
  queues: string[]
  /** The cost in the current window, or with `perGroup` in the fullest one. */
  used: number
  /** With `perGroup`, the groups that have used the most. */
  groups?: { id: string; used: number }[]
  /** Set while all of its queues are held. */
  heldUntil?: Date
  heldGroups?: HeldGroup[]
}

export interface HeldGroup {
  id: string
  until: Date
}

/** What a hold applies to, in place of the queue. The fields exclude each other. */
export interface HoldScope {
  /** One group, in every queue of the limit if that is `perGroup`. */
  groupId?: string
  /** All queues that use this queue's limit. */
  limit?: true
}

export interface CircuitBreakerOptions {
  /** How many different jobs must fail with the same error and no success between, 2 to 100. Default: 5. */
  failures?: number
  /** After this long, jobs run and use their retries again: 1 s to 14 days. Default: 1 hour. */
  maxOpenMs?: number
}

/** A circuit breaker that is not closed. */
export interface BreakerStatus {
  /** Absent if it covers the whole queue. */
  groupId?: string
  state: 'open' | 'recovering' | 'expired'
  /** The error that opened it. */
  error: string
  openTime: Date
  nextProbeTime?: Date
}
