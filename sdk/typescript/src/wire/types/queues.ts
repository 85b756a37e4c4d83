/** The settings, status and workers of a job queue. */

import type { Policy } from '../generated.js'
import type { BreakerStatus, CircuitBreakerOptions, HeldGroup } from './limits.js'
import type { JobOptions, SendOptions, StoredJobOptions } from './options.js'
import type { Sample } from './statistics.js'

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
  /** The name of a limit that exists, which other queues can share; `null` removes it. Default: none. */
  limit?: string | null
  /** Stop delivery while jobs keep failing with the same kind of error, without using their retries. Default: off. */
  circuitBreaker?: boolean | CircuitBreakerOptions | null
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
    limit?: string
    circuitBreaker?: Required<CircuitBreakerOptions>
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
    /** The deferred jobs that wait for a signal or a call. Absent if there are none. */
    waitingCount?: number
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
    /** Set while its named limit is held. */
    limitHeldUntil?: Date
    /** The first 100 held groups. Absent if there are none. */
    heldGroups?: HeldGroup[]
    /** Absent if all are closed. */
    breakers?: BreakerStatus[]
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
