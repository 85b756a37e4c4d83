/** Conversion between pg-boss's job options and records and the bodies of the HTTP API. */

import { serializeError } from 'serialize-error'
import { isError, storedError } from '../base/stored-error.js'
import type * as wire from '../wire/generated.js'
import type { JobInput, JobSettings } from '../wire/parts.js'
import { queueId, queueName } from './names.js'
import { duration, startFields } from './start-after.js'
import type { Job, JobWithMetadata, SendOptions, UpdateQueueOptions } from './types/index.js'
import { checkId } from './validation/jobs.js'

type Settings = Omit<UpdateQueueOptions, 'notify' | 'warningQueueSize'>

/** The lease generation of each active job that the application was given. pg-boss's jobs have no field for it. */
export const generations = new WeakMap<object, string>()

const toDuration = (value: number | null | undefined): string | undefined =>
  value === undefined || value === null ? undefined : duration(value)
const toSeconds = (value: string | undefined): number | null => (value === undefined ? null : parseFloat(value))
const toDate = (value: string | undefined): Date | null => (value === undefined ? null : new Date(value))

/** Converts the settings that queues and jobs share. `null` means "not set", as it does when creating either. */
export function toSettings(options: Settings): JobSettings {
  return {
    retry_limit: options.retryLimit ?? undefined,
    retry_delay: toDuration(options.retryDelay),
    retry_backoff: options.retryBackoff ?? undefined,
    retry_delay_max: toDuration(options.retryDelayMax),
    expire_in: toDuration(options.expireInSeconds),
    retention: toDuration(options.retentionSeconds),
    delete_after: toDuration(options.deleteAfterSeconds),
    heartbeat: toDuration(options.heartbeatSeconds),
    dead_letter: options.deadLetter ? queueId(options.deadLetter) : undefined
  }
}

/** Converts settings for an update, where `null` clears a setting. */
export function toChangedSettings(options: Settings): JobSettings {
  const settings = toSettings(options)
  if (options.retryDelayMax === null) settings.retry_delay_max = null
  if (options.heartbeatSeconds === null) settings.heartbeat = null
  if (options.deadLetter === null) settings.dead_letter = null
  return settings
}

export function toJobInput(data: unknown, options: SendOptions): JobInput {
  const { id, singletonKey, singletonSeconds, group } = options
  const job: JobInput = toSettings(options)
  job.id = id === undefined || id === null ? undefined : checkId(id)
  job.data = data ?? undefined
  job.priority = options.priority ?? undefined
  // pg-boss stores a numeric key as text.
  job.singleton_key = String(singletonKey ?? '') || undefined
  job.throttle = toDuration(singletonSeconds)
  job.debounce = singletonSeconds && options.singletonNextSlot ? true : undefined
  job.group = group ? { id: group.id, tier: group.tier } : undefined
  return Object.assign(job, startFields(options.startAfter))
}

/** Converts a result or an error to the stored output: always an object, without cycles. */
export function toOutput(value: unknown): object | undefined {
  if (value === undefined || value === null || typeof value === 'function') return undefined
  return isError(value) ? storedError(value) : serializeError(boxed(value))
}

/** Converts what a handler threw. Unlike a result, it is redacted even if it is not an `Error`. */
export function toFailureOutput(thrown: unknown): object | undefined {
  return thrown === undefined || thrown === null || typeof thrown === 'function'
    ? undefined
    : storedError(boxed(thrown))
}

function boxed(value: unknown): unknown {
  return typeof value === 'object' && !Array.isArray(value) ? value : { value }
}

export function fromSettings(stored: wire.Job | wire.JobQueueSpec) {
  return {
    retryLimit: stored.retry_limit,
    retryDelay: parseFloat(stored.retry_delay),
    retryBackoff: stored.retry_backoff,
    retryDelayMax: toSeconds(stored.retry_delay_max),
    expireInSeconds: parseFloat(stored.expire_in),
    deleteAfterSeconds: parseFloat(stored.delete_after),
    heartbeatSeconds: toSeconds(stored.heartbeat),
    deadLetter: stored.dead_letter === undefined ? null : queueName(stored.dead_letter)
  }
}

/** Converts a job. As in pg-boss, `signal` is in the type but is set only for handlers. */
export function fromFetchedJob<T>(name: string, job: wire.FetchedJob): Job<T> {
  const converted = {
    id: job.id,
    name,
    data: job.data,
    retryCount: job.retry_count,
    expireInSeconds: parseFloat(job.expire_in),
    heartbeatSeconds: toSeconds(job.heartbeat),
    groupId: job.group?.id ?? null,
    groupTier: job.group?.tier ?? null
  } as Job<T>
  if (job.lease_generation !== undefined) generations.set(converted, job.lease_generation)
  return converted
}

/** Converts a job with its metadata. As in pg-boss, unset fields are `null` even where the type omits that. */
export function fromJob<T>(name: string, job: wire.Job): JobWithMetadata<T> {
  const { source } = job
  return Object.assign(fromFetchedJob<T>(name, job), fromSettings(job), {
    policy: job.policy,
    state: job.state,
    priority: job.priority,
    singletonKey: job.singleton_key ?? null,
    singletonOn: toDate(job.throttle_time),
    createdOn: new Date(job.create_time),
    startAfter: new Date(job.start_at),
    startedOn: toDate(job.start_time),
    heartbeatOn: toDate(job.heartbeat_time),
    completedOn: toDate(job.finish_time),
    keepUntil: new Date(job.keep_until),
    blocked: job.blocked,
    blocking: job.blocking,
    pendingDependencies: job.pending_dependencies,
    output: job.output ?? null,
    sourceName: source ? queueName(source.queue) : null,
    sourceId: source?.id ?? null,
    sourceRootId: job.root_id ?? null,
    sourceCreatedOn: toDate(source?.create_time),
    sourceRetryCount: source?.retry_count ?? null,
    sourceOutput: source?.output ?? null
  }) as JobWithMetadata<T>
}
