/** Storing and listing schedules. The server fires them. */

import assert from 'node:assert'
import { hasCode, unlessMissing } from '../base/errors.js'
import type * as wire from '../wire/generated.js'
import { toJobInput } from './job-mapping.js'
import { queueId, queueName } from './names.js'
import { mayFollowPgBoss } from './old-tables.js'
import { collect } from './paging.js'
import { checkTimeZone, previewSchedule } from './preview.js'
import { isRecurrenceRule } from './recurrence-rule.js'
import type { Session } from './session.js'
import { refuseDb } from './sql.js'
import type { ConnectionOptions, ListOptions, Schedule, ScheduleOptions } from './types/index.js'
import { checkName, checkSendOptions } from './validation/jobs.js'
import { checkAfterRow, checkLimit } from './validation/lists.js'

/** The annotation that holds the caller's options, which `getSchedules()` returns as they were given. */
const OPTIONS = 'pg-boss-options'

/** With minute precision, the window that allows one job, and how far a new schedule looks back. */
const MINUTE = '60s'

export function toScheduleInput(expression: string, data: unknown, options: ScheduleOptions): wire.JobScheduleInput {
  const { key, missed, precision } = options
  assert(
    previewSchedule(expression, { tz: options.tz, count: 1 }).length > 0,
    'rrule expression has no occurrence left, so the schedule would never send a job'
  )
  checkSendOptions(options)
  if (key) checkName(key, 'Key')
  assert([undefined, null, 'skip', 'once'].includes(missed), 'missed must be one of: skip, once')
  assert([undefined, null, 'minute', 'second'].includes(precision), 'precision must be one of: minute, second')
  assert(
    precision !== 'second' || !options.singletonNextSlot,
    "singletonNextSlot is not supported with precision: 'second'"
  )
  // As in pg-boss, a recurrence rule always has minute precision.
  const bySecond = precision === 'second' && !isRecurrenceRule(expression)
  return {
    key: key ?? undefined,
    expression,
    time_zone: checkTimeZone(options.tz),
    missed: missed ?? undefined,
    ...(bySecond ? { every_occurrence: true } : { min_interval: MINUTE }),
    // As in pg-boss, every occurrence gets a new ID.
    job: toJobInput(data, { ...options, id: undefined }),
    annotations: { [OPTIONS]: JSON.stringify(options) }
  }
}

export async function schedule(
  session: Session,
  name: string,
  expression: string,
  data: unknown,
  options: ScheduleOptions
): Promise<void> {
  refuseDb('schedule', options)
  const input = toScheduleInput(expression, data, options)
  // A look-back would repeat an occurrence that pg-boss has sent, since the server has no record of it.
  const looksBack = !input.every_occurrence && !(await mayFollowPgBoss(session))
  const body = looksBack ? { ...input, look_back: MINUTE } : input
  await session.post(name, 'schedule', body, true).catch((cause) => {
    throw hasCode(cause, 'queue_not_found') ? new Error(`Queue ${name} not found`, { cause }) : cause
  })
}

export async function unschedule(
  session: Session,
  name: string,
  key: string,
  options: ConnectionOptions
): Promise<void> {
  refuseDb('unschedule', options)
  // pg-boss compares the key in SQL, where null matches nothing.
  if (key === null) return
  await unlessMissing(session.post(name, 'unschedule', { key }, true))
}

export async function getSchedules(
  session: Session,
  name?: string,
  key?: string,
  options?: ListOptions<Pick<Schedule, 'name' | 'key'>>
): Promise<Schedule[]> {
  const limit = checkLimit('getSchedules', options?.limit)
  checkAfterRow('getSchedules', options?.after, ['name', 'key'])
  const queue = name ? queueId(name) : undefined
  // A space sorts before every character of a queue name, so this orders by queue and then by key.
  const after = options?.after ? `${queueId(options.after.name)} ${options.after.key}` : ''
  const keep = (found: wire.JobSchedule): boolean =>
    `${found.queue} ${found.key}` > after && (!name || key === undefined || found.key === key)
  const read = collect<'schedules', wire.JobSchedule>(
    'schedules',
    (page) => session.connection.request('GET', '/jobSchedules', { query: { queue, ...page } }),
    { limit, keep }
  )
  return ((await unlessMissing(read)) ?? []).map(fromSchedule)
}

function fromSchedule(stored: wire.JobSchedule): Schedule {
  return {
    name: queueName(stored.queue),
    key: stored.key,
    kind: stored.kind,
    cron: stored.expression,
    timezone: stored.time_zone,
    data: (stored.job.data ?? null) as object,
    options: JSON.parse(stored.annotations[OPTIONS] ?? '{}') as ScheduleOptions,
    createdOn: new Date(stored.create_time),
    updatedOn: new Date(stored.update_time),
    lastJobId: stored.last_job_id ?? null
  }
}
