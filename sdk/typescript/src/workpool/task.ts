/** How a task is stored as a job, and how its state and errors are read back. */

import { messageOf, TerminalError } from '../base/errors.js'
import { toWire } from '../wire/convert.js'
import type { JobInput } from '../wire/parts.js'
import type { Job, JobState, SendOptions } from '../wire/types.js'
import type { PoolSettings } from './options.js'
import { notificationQueue } from './pools.js'
import type { NewTasks, TaskKind, TaskResult, TaskState, TaskStatus } from './queue.js'
import { NON_RETRYABLE } from './queue.js'
import { functionName, returnValueOf, serializeLimited, type Values } from './values.js'

export const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/
/** Fits into a job's output even if every character needs a six-byte escape. */
const MESSAGE_LENGTH_MAX = 160_000
const STACK_LENGTH_MAX = 8000
const LOGGED_CHARACTERS = 300
const HEARTBEAT_TIMEOUT = 'job heartbeat timeout'
const LOST = 'the task was lost: its process stopped renewing the lease'

const STATES: Record<JobState, TaskState> = {
  created: 'pending',
  retry: 'pending',
  active: 'running',
  completed: 'success',
  failed: 'failed',
  cancelled: 'canceled'
}

/** A job's payload. `args` and `context` are JSON text, so that neither the server nor `jsonb` changes them. */
export interface TaskData {
  kind: TaskKind
  function: string
  args: string
  onComplete?: string
  context?: string
}

export function taskJobs(values: Values, pool: PoolSettings, tasks: NewTasks): JobInput[] {
  const { kind, retry, onComplete, context, runAt } = tasks
  const shared = {
    kind,
    function: functionName(values, 'fn', tasks.fn),
    onComplete: onComplete === undefined ? undefined : functionName(values, 'onComplete', onComplete),
    context: context === undefined ? undefined : serializeLimited(values, 'context', context)
  }
  const options = toWire<JobInput>({
    heartbeatMs: pool.sweepMs,
    // To the server, 0 means forever.
    deleteAfterMs: pool.retentionMs === Infinity ? 0 : Math.max(pool.retentionMs, 1),
    expireInMs: tasks.timeoutMs,
    delayMs: tasks.runAfter,
    startAt: runAt !== undefined && runAt > Date.now() ? new Date(Math.ceil(runAt)) : undefined,
    rerunLost: kind === 'mutation' || undefined,
    onComplete: shared.onComplete && notificationQueue(pool.name),
    ...(retry && {
      retryLimit: retry.maxAttempts - 1,
      retryDelayMs: retry.initialBackoffMs,
      retryFactorPermille: Math.round(retry.base * 1000)
    })
  } satisfies SendOptions)
  return Array.from(tasks.args, (args = {}) => ({
    ...options,
    data: { ...shared, args: serializeLimited(values, 'args', args) } satisfies TaskData
  }))
}

/** Returns the task in a job, which any client of the job API could have sent. */
export function taskOf(job: Job): TaskData {
  const data = job.data as Partial<TaskData> | null
  const known = data?.kind === 'action' || data?.kind === 'mutation'
  if (known && typeof data.function === 'string' && typeof data.args === 'string') return data as TaskData
  throw new TerminalError('the job is not a task: enqueue tasks with the Queue class')
}

export function statusOf(values: Values, job: Job): TaskStatus {
  const started = job.state !== 'created' && job.startTime !== undefined
  const status = {
    state: STATES[job.state],
    attempts: started || job.state === 'retry' ? job.retryCount + 1 : 0
  }
  if (job.state === 'completed') return { ...status, returnValue: returnValueOf(values, job.output) }
  return job.state === 'failed' || job.state === 'retry' ? { ...status, error: errorOf(job.output) } : status
}

export function resultOf(values: Values, { state, output }: NonNullable<Job['source']>): TaskResult {
  if (state === 'completed') return { kind: 'success', returnValue: returnValueOf(values, output) }
  return state === 'cancelled' ? { kind: 'canceled' } : { kind: 'failed', error: errorOf(output) }
}

/** Returns the message in a failed job's output. The server wraps its own messages in `value`. */
export function errorOf(output: unknown): string {
  const stored = output as { message?: unknown; value?: { message?: unknown } } | undefined
  if (stored?.value?.message === HEARTBEAT_TIMEOUT) return LOST
  const message = stored?.message ?? stored?.value?.message
  return typeof message === 'string' ? message : 'the task failed without an error message'
}

/** Returns the error to store for a thrown value, without its other properties, which may hold the arguments. */
export function storedError(thrown: unknown): Error {
  const { [NON_RETRYABLE]: nonRetryable, name, message, stack } = Object(thrown) as Record<PropertyKey, unknown>
  const text = storable(typeof message === 'string' && message ? message : messageOf(thrown), MESSAGE_LENGTH_MAX)
  const error = nonRetryable || thrown instanceof TerminalError ? new TerminalError(text) : new Error(text)
  return Object.assign(error, {
    name: typeof name === 'string' ? storable(name, LOGGED_CHARACTERS) : 'Error',
    stack: typeof stack === 'string' ? storable(stack, STACK_LENGTH_MAX) : undefined
  })
}

function storable(text: string, length: number): string {
  return text.slice(0, length).replace(/\p{Surrogate}/gu, '\ufffd')
}

/** Returns the first 300 characters of a text, on one line and without terminal escapes. */
export function forLog(text: string): string {
  const start = [...text.slice(0, 2 * LOGGED_CHARACTERS)].slice(0, LOGGED_CHARACTERS).join('')
  return start.replace(/[\p{Cc}\u2028\u2029]/gu, ' ')
}
