/** A leased job, and how its attempt ends. */

import { MillpondError } from '../base/errors.js'
import type { Verb } from '../send/batching.js'
import type { AbortReason } from '../wire/generated.js'
import type { Group, TraceContext } from '../wire/types.js'
import type { Hold } from './delays.js'

/** Keeps the lease past the job's expiry, so that the handler's timeout error is the one that is stored. */
export const GRACE_MS = 5000
/** How often a settlement in SQL is tried again after the server has confirmed the lease that SQL found overdue. */
export const SQL_RENEWALS_MAX = 3

export interface LeasedJob {
  id: string
  leaseGeneration: string
  retryCount: number
  expireInMs: number
  heartbeatMs?: number
  group?: Group
  startTime?: Date
  traceContext?: TraceContext
}

/** The steps and waits whose errors a handler has passed on. */
export interface StepFailure {
  /** The name of the first. */
  name: string | undefined
  /** Those that are not final run again. */
  numbers: number[]
  /** The first wait among them, which is all that an older server accepts. */
  wait: number | undefined
  /** Whether a retry could only replay the error. */
  isFinal: boolean
  /** Set if the attempt has ended in place of a step's repeat, which the job's retry makes up for. */
  isRefusedRepeat?: true
  /** Whether all of them have `circuitBreaker: false`. */
  skipsBreaker?: boolean
  /** Set if it has passed none on, although steps have failed that its retry will not run again. */
  caught?: { steps: string[]; remedy: string } | undefined
}

/** A try of a workflow's step after which another follows. */
export interface FailedTry {
  name: string
  tries: number
  error: unknown
  durationMs: number
  isLogged: boolean | undefined
}

export interface Settlement {
  /** `none`: the handler settled the job, or lets the lease expire. `refused`: its own completion was refused. */
  verb: Exclude<Verb, 'touch'> | 'none' | 'refused'
  output?: unknown
  /** For `fail` and `terminal`: what the handler threw. */
  reason?: unknown
  /** For `fail` and `release`: the time until the job is ready again. */
  delayMs?: number
  /** For `release`: the numbers of the sleeps and waits that suspend the job. */
  waitFor?: number[]
  /** With `waitFor`: the job also runs again after this long. */
  resumeAfterMs?: number
  stepFailure?: StepFailure
  /** What the worker holds for `delayMs`, before it sends the settlement. */
  hold?: Hold
  /** The settlement is sent once this resolves. */
  after?: Promise<unknown>
  /** Whether a completion that the handler sent itself may have been stored. */
  uncertain?: boolean
  /** For `none`: whether the handler's transaction is known to have completed the job. */
  committed?: boolean
  /** For `fail`: whether it counts for the circuit breaker. Default: the server decides. */
  outage?: boolean | undefined
  /** For `fail` and `terminal`: whether a timeout that the server does not know has aborted the handler. */
  hasTimedOut?: boolean
  /** For `fail`: whether a workflow has departed from its stored steps, so that the job waits for another release. */
  hasDeparted?: boolean
  /** For `complete`: whether the output is a `null` that readers must get, instead of no output. */
  keepsNull?: boolean
  /** For `complete`: why there is no output. */
  outputError?: string
  /** Whether this replaces a settlement whose output was refused, and has no replacement itself. */
  isLastResort?: boolean
}

export const RELEASE: Settlement = { verb: 'release' }

export function leaseLost(id: string, reason?: AbortReason): MillpondError {
  const cause = reason ? `was ${reason} while it ran` : 'expired, or was cancelled, deleted or settled elsewhere'
  return new MillpondError('lease_lost', `lost the lease of job ${id}: it ${cause}`, { value: id })
}
