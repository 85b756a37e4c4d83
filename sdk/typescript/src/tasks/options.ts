/** The options of a task, and which of them belong to its jobs, its queue and its worker. */

import { TIMER_MAX_MS } from '../clock.js'
import { toWire } from '../convert.js'
import { checkInteger, invalidField, refuseUnknown } from '../errors.js'
import type * as T from '../types.js'
import { CONCURRENCY_MAX, type WorkerOptions } from '../worker.js'
import type { StandardSchema } from './schema.js'

const CONCURRENCY = 8
const DAY_MS = 86_400_000

const JOB_DEFAULTS: Required<T.JobOptions> = {
  retryLimit: 3,
  retryDelayMs: 1000,
  retryBackoff: true,
  retryDelayMaxMs: 3_600_000,
  retryFactorPermille: null,
  heartbeatMs: 30_000,
  expireInMs: 900_000,
  retentionMs: 14 * DAY_MS,
  deleteAfterMs: 7 * DAY_MS,
  deadLetter: null,
  onComplete: null,
  rerunLost: false
}

/** What a task's queue has for an option that the task does not declare. */
export const QUEUE_DEFAULTS: Required<Omit<T.JobQueueChanges, 'annotations'>> = {
  ...JOB_DEFAULTS,
  rateLimit: null,
  groupRateLimit: null,
  concurrencyMax: null,
  warningSize: 10_000
}

const JOB = [...Object.keys(JOB_DEFAULTS), 'priority']
const QUEUE = [...Object.keys(QUEUE_DEFAULTS), 'policy']
const WORKER = ['concurrency', 'timeoutMs', 'groupLimit', 'minPriority', 'maxPriority', 'ignoreGroups']
const OPTIONS = [...new Set(['schema', 'schedule', 'logFailures', ...WORKER, ...JOB, ...QUEUE])]
const SCHEDULE = ['expression', 'timeZone', 'input', 'missed']

export interface TaskSchedule<Input = unknown> extends Pick<T.ScheduleOptions<Input>, 'timeZone' | 'missed'> {
  /** A cron expression or an RRULE. */
  expression: string
  /** The input of each job. Default: none. */
  input?: Input
}

/**
 * A sender creates the task's queue with these options, and gives each job the job options. `work` also applies them
 * to a queue that exists, and restores the default of an option that is no longer declared.
 */
export interface TaskOptions<Input = unknown> extends Omit<T.JobQueueOptions, 'annotations'>, T.JobFilter {
  /** Checks the input's JSON at the send and before the handler, which receives the schema's output. Default: none. */
  schema?: StandardSchema
  /** A cron expression or an RRULE, on which the server sends jobs once `work` has run. Default: none. */
  schedule?: string | TaskSchedule<Input>
  /** Maximum handler calls in flight for this task in each process, 1 to 10,000. Default: 8. */
  concurrency?: number
  /** Abort the handler and fail the attempt after this long. Default and upper bound: the job's `expireInMs`. */
  timeoutMs?: number
  /** Whether each failed attempt logs a line. Default: true. */
  logFailures?: boolean
  /** A 32-bit integer; higher runs first. Default: 0. */
  priority?: number
  /** Retries after the first attempt, 0 to 2^31 − 1. Default: 3. */
  retryLimit?: number
  /** Delay before the first retry. Default: 1 s. */
  retryDelayMs?: number
  /** Double the delay after each failure, with jitter. Default: true. */
  retryBackoff?: boolean
  /** Upper bound of the backoff; `null` removes it. Default: 1 hour. */
  retryDelayMaxMs?: number | null
  /** How soon a dead worker's attempt fails, 1 s to 14 days; `null` turns it off. Default: 30 s. */
  heartbeatMs?: number | null
}

/** A task's options by their use. */
export interface Settings {
  schema: StandardSchema | undefined
  schedule: TaskSchedule | undefined
  logFailures: boolean
  job: T.SendOptions
  queue: T.JobQueueOptions
  worker: WorkerOptions
}

/** Checks what can be checked without the server. */
export function settingsOf(options: TaskOptions): Settings {
  refuseUnknown(options, OPTIONS)
  const { schema, schedule: given, logFailures = true, concurrency = CONCURRENCY, ...rest } = options
  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function') {
    throw invalidField('schema', schema, 'a Standard Schema, such as one of zod, Valibot or ArkType')
  }
  if (typeof logFailures !== 'boolean') throw invalidField('logFailures', logFailures, 'a boolean')
  checkInteger('concurrency', concurrency, 1, CONCURRENCY_MAX)
  if (rest.timeoutMs !== undefined) checkInteger('timeoutMs', rest.timeoutMs, 1, TIMER_MAX_MS)
  toWire(rest)
  const schedule = typeof given === 'string' ? { expression: given } : given
  if (schedule !== undefined) {
    if (typeof schedule?.expression !== 'string') {
      throw invalidField('schedule', given, 'a cron expression, an RRULE or an object with an expression')
    }
    refuseUnknown(schedule, SCHEDULE)
  }
  const pick = (names: string[]) =>
    Object.fromEntries(Object.entries(rest).filter(([name, value]) => value !== undefined && names.includes(name)))
  return { schema, schedule, logFailures, job: pick(JOB), queue: pick(QUEUE), worker: { ...pick(WORKER), concurrency } }
}
