/** Named limits, holds and circuit breakers. */

/** The jobs that start in any window of `perMs` cost at most `max`, across all queues that use the limit. */
export interface LimitOptions {
  /** 1 to 10^12. */
  max: number
  /** 1 s to 31 days. */
  perMs: number
  /** Whether each `group.id` has its own window. Jobs without a group share one. Default: false. */
  perGroup?: boolean
  /** Whether a run after a sleep or wait adds the job's cost again. Default: true. */
  countResumes?: boolean
}

export interface LimitInfo extends Required<LimitOptions> {
  name: string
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
