/** The options of a task, and which of them belong to its jobs, its queue and its worker. */

import { TIMER_MAX_MS } from '../base/clock.js'
import { checkBoolean, checkInteger, invalidField, refuseUnknown } from '../base/errors.js'
import { checkOverlap } from '../wire/schedule-overlap.js'
import type { StandardSchema } from '../wire/schema.js'
import type { SignalSchemas } from '../wire/step-types.js'
import type * as T from '../wire/types.js'
import { classesByKey, classesOf } from '../worker/steps/checks.js'
import type { ErrorClass, ErrorClasses } from '../worker/steps/types.js'
import { CONCURRENCY_MAX, type WorkerOptions } from '../worker/options.js'
import type { CostOptions } from './cost.js'
import type { FailureSettings } from './kind.js'
import { outageFilterOf, retryFilterOf } from './retry-filter.js'
import { pick, SENDER_OPTIONS, sendSettingsOf, type SendSettings } from './sending.js'

const CONCURRENCY = 8
/** The server's largest `INTERVAL` of seconds. */
const INTERVAL_MAX_MS = 1e12

const WORKER = ['concurrency', 'timeoutMs', 'groupLimit', 'minPriority', 'maxPriority', 'ignoreGroups']
const OWN = ['errors', 'schedule', 'logFailures', 'retryOn', 'noRetryOn', 'outageOn'] as const
/** @internal */
export const IMPLEMENT_OPTIONS = [...OWN, ...WORKER]
/** @internal */
export const TASK_OPTIONS = [...SENDER_OPTIONS, ...IMPLEMENT_OPTIONS]
const SCHEDULE = ['expression', 'intervalMs', 'timeZone', 'input', 'missed', 'overlap']

export interface TaskSchedule<Input = unknown> extends Pick<
  T.ScheduleOptions<Input>,
  'timeZone' | 'missed' | 'overlap'
> {
  /** A cron expression or an RRULE. */
  expression: string
  /** The input of each job. Default: none. */
  input?: Input
  intervalMs?: never
}

export interface TaskInterval<Input = unknown> extends Pick<TaskSchedule<Input>, 'input' | 'missed' | 'overlap'> {
  /** The time between jobs, counted from the Unix epoch: 1 to 10^9 whole seconds. */
  intervalMs: number
  expression?: never
  timeZone?: never
}

/** A task that accepts `Input` or takes none, or the name of one. The index keeps `Input` from being inferred here. */
export type FailureTask<Input> =
  | {
      name: string
      prepare: ((input: [Input][Input extends unknown ? 0 : never]) => unknown) | ((input: void) => unknown)
    }
  | string
  | null

/**
 * A sender creates the task's queue with these options, and gives each job the job options. `work` also applies them to
 * a queue that exists, and restores the default of an option that is no longer declared. An operator's change stays
 * until that option's declaration changes. A queue that existed before its task gets the default heartbeat and backoff
 * if it has none.
 */
export interface TaskOptions<Input = unknown>
  extends Omit<T.JobQueueOptions, 'annotations' | 'onFailure' | keyof CostOptions>, CostOptions, T.JobFilter {
  /**
   * Checks the input's JSON at the send and before the handler, which receives the schema's output. Default: none.
   *
   * A worker keeps snoozing a refused job until ten minutes after the first refusal, or after the send if its key lacks
   * `events:read`. It reports `input_refused` at most once a minute per task.
   */
  schema?: StandardSchema
  /** The schema of each signal. The task's handles and waits check the data, and refuse other names. Default: any. */
  signals?: SignalSchemas
  /**
   * The classes that a step's stored error keeps, beside the standard ones and those of the task's other options. An
   * object stores them by key, which survives a minifier. The others are stored by name.
   */
  errors?: ErrorClass | readonly ErrorClass[] | Readonly<Record<string, ErrorClass>>
  /** A cron expression, an RRULE or an interval, on which the server sends jobs once `work` has run. Default: none. */
  schedule?: string | TaskSchedule<Input> | TaskInterval<Input>
  /** The task that runs with the same input and `job.failure` when a job fails for good, is cancelled or expires. Default: none. */
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- `task` checks the input, so that this type stays covariant.
  onFailure?: FailureTask<any>
  /** Maximum handler calls in flight for this task in each process, 1 to 10,000. Default: 8. */
  concurrency?: number
  /** Abort the handler and fail the attempt after this long. Default and upper bound: the job's `expireInMs`. */
  timeoutMs?: number
  /** Whether each failed attempt logs a line. Default: true. */
  logFailures?: boolean
  /** A 32-bit integer; higher runs first. Default: 0. */
  priority?: number
  /**
   * Delays each job from `enqueue` or `prepare` that has no `delayMs`, `startAt` or `debounceDelayMs` of its own, 0 to
   * 100 years. It does not apply to retries, schedules, `onFailure` or the sends of job queues. Default: 0.
   */
  delayMs?: number
  /** Retries after the first attempt, 0 to 2^31 − 1. Default: 3. */
  retryLimit?: number
  /**
   * The errors that are retried; any other fails the job. An `AggregateError` also matches by any of its members.
   * `TerminalError`, `RetryAfterError` and `SnoozeError` keep their meaning. It tests the error that leaves the
   * middleware, or the `MillpondError` of a timeout. Default: all.
   */
  retryOn?: ErrorClass | readonly ErrorClass[]
  /** The errors that fail the job without a retry, even if they match `retryOn`. Default: none. */
  noRetryOn?: ErrorClass | readonly ErrorClass[]
  /**
   * The errors that mean an outage, matched as for `retryOn`. Only they count for `circuitBreaker`, which it needs. They
   * use no retry until `maxOpenMs` after the job's first, even if other jobs succeed. Default: any error that five jobs
   * have in a row.
   */
  outageOn?: ErrorClass | readonly ErrorClass[]
  /** Delay before the first retry. Default: 1 s. */
  retryDelayMs?: number
  /** Double the delay after each failure, with jitter. Default: true. */
  retryBackoff?: boolean
  /** Upper bound of the backoff; `null` removes it. Default: 1 hour, or `retryDelayMs` if that is longer. */
  retryDelayMaxMs?: number | null
  /** How soon a dead worker's attempt fails, 1 s to 14 days; `null` turns it off. Default: 30 s. */
  heartbeatMs?: number | null
}

/** The options that only a task's workers use. */
export type ImplementOptions<Input = unknown> = Pick<
  TaskOptions<Input>,
  (typeof OWN)[number] | 'concurrency' | 'timeoutMs' | keyof T.JobFilter
>

/** A task's options by their use. */
export interface Settings extends SendSettings, FailureSettings {
  errors: ErrorClass[]
  errorsByKey: ErrorClasses | undefined
  schedule: TaskSchedule | undefined
  worker: WorkerOptions
}

/** Checks what can be checked without the server. */
export function settingsOf(options: TaskOptions): Settings {
  refuseUnknown(options, TASK_OPTIONS)
  const {
    errors,
    schedule,
    retryOn,
    noRetryOn,
    outageOn,
    logFailures = true,
    concurrency = CONCURRENCY,
    ...rest
  } = options
  checkBoolean('logFailures', logFailures)
  checkInteger('concurrency', concurrency, 1, CONCURRENCY_MAX)
  if (rest.timeoutMs !== undefined) checkInteger('timeoutMs', rest.timeoutMs, 1, TIMER_MAX_MS)
  if (outageOn !== undefined && !rest.circuitBreaker)
    throw invalidField('circuitBreaker', rest.circuitBreaker, 'true or its settings, because the task has outageOn')
  const errorsByKey = classesByKey(errors)
  const listed = errorsByKey ? [...errorsByKey.values()] : errors
  return {
    ...sendSettingsOf(rest),
    errorsByKey,
    errors: Object.entries({ errors: listed, retryOn, noRetryOn, outageOn }).flatMap(
      ([field, given]) => classesOf(field, given) ?? []
    ),
    schedule: schedule === undefined ? undefined : scheduleOf(schedule),
    logFailures,
    mayRetry: retryFilterOf(retryOn, noRetryOn),
    isOutage: outageFilterOf(outageOn),
    worker: { ...pick(rest, WORKER), concurrency }
  }
}

function scheduleOf(given: string | TaskSchedule | TaskInterval): TaskSchedule {
  if (typeof given === 'string') return { expression: given }
  if (typeof given?.expression !== 'string' && given?.intervalMs === undefined) {
    throw invalidField('schedule', given, 'a cron expression, an RRULE or an object with expression or intervalMs')
  }
  refuseUnknown(given, SCHEDULE)
  checkOverlap('schedule.overlap', given.overlap)
  if (given.intervalMs === undefined) return given
  const { intervalMs, ...rest } = given
  for (const field of ['expression', 'timeZone'] as const) {
    if (rest[field] !== undefined) throw invalidField(`schedule.${field}`, rest[field], 'none with intervalMs')
  }
  const seconds = checkInteger('schedule.intervalMs', intervalMs, 1000, INTERVAL_MAX_MS) / 1000
  if (!Number.isInteger(seconds)) throw invalidField('schedule.intervalMs', intervalMs, 'a multiple of 1000')
  const [frequency, unit] = seconds % 60 ? ['SECONDLY', 1] : seconds % 3600 ? ['MINUTELY', 60] : ['HOURLY', 3600]
  return { ...rest, expression: `FREQ=${frequency};INTERVAL=${seconds / unit}` }
}
