/**
 * Keeps the server's schedules equal to the cron jobs of `crons.ts`. The server sends one task per occurrence, and
 * every host derives the same requests from the same code, so any number of hosts can do this at once.
 */

import { createHash } from 'node:crypto'

import { hasCode, messageOf, unlessMissing } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import { isOutage, isProxyPage } from '../http/retry.js'
import { list } from '../http/api.js'
import type { JobScheduleInput } from '../wire/generated.js'
import type { JobInput } from '../wire/parts.js'
import { jobQueuePath } from '../wire/paths.js'
import type { Schedule } from '../wire/types.js'
import { Session } from '../worker/session.js'
import { Pools } from '../workpool/pools.js'
import type { TaskKind } from '../workpool/queue.js'
import { SCHEDULER_POOL } from '../workpool/scheduler.js'
import { taskJobs } from '../workpool/task.js'
import { JSON_VALUES } from '../workpool/values.js'

const KEY_LENGTH_MAX = 255
const DAYS = ['sunday', 'monday', 'tuesday', 'wednesday', 'thursday', 'friday', 'saturday']

interface Interval {
  type: 'interval'
  seconds?: number
  minutes?: number
  hours?: number
}

interface Calendar {
  type: 'hourly' | 'daily' | 'weekly' | 'monthly'
  minuteUTC?: number
  hourUTC?: number
  dayOfWeek?: string
  day?: number
}

/** A schedule as Convex's `cronJobs()` records it. */
export type CronSchedule = Interval | Calendar | { type: 'cron'; cron: string }

export interface Cron {
  identifier: string
  schedule: CronSchedule
  kind: TaskKind
  fn: string
  /** In Convex's JSON form. */
  args: unknown
}

export class CronSchedules {
  readonly #connection: Connection
  readonly #pools: Pools

  constructor(connection: Connection) {
    this.#connection = connection
    this.#pools = new Pools(new Session(connection))
  }

  /**
   * Sets these cron jobs and removes all others. Returns a warning for each that the server refuses. `signal` keeps
   * code that has been replaced from undoing the changes of its successor.
   */
  async sync(crons: Cron[], signal: AbortSignal): Promise<string[]> {
    signal.throwIfAborted()
    const stale = (await unlessMissing(this.#list())) ?? new Map<string, Schedule>()
    const uid = crons.length > 0 ? await this.#pools.configure(SCHEDULER_POOL) : ''
    const warnings: string[] = []
    let proxyPage: Error | undefined
    for (const cron of crons) {
      signal.throwIfAborted()
      const key = cron.identifier.length > KEY_LENGTH_MAX ? digest(cron.identifier) : cron.identifier
      try {
        await this.#set(cron, key, uid, stale.get(key))
        stale.delete(key)
      } catch (error) {
        if (isOutage(error)) throw error
        if (isProxyPage(error)) proxyPage = error
        warnings.push(cronWarning(cron.identifier, messageOf(error)))
        // A host that may not set schedules must not remove the one that another host has set.
        if (hasCode(error, 'credential_scope') || isProxyPage(error)) stale.delete(key)
      }
    }
    for (const key of stale.keys()) {
      signal.throwIfAborted()
      await this.#pools.queue(SCHEDULER_POOL.name).unschedule(key)
    }
    // Thrown last, so that a proxy's rule against one cron does not block the others.
    if (proxyPage) throw proxyPage
    return warnings
  }

  async #list(): Promise<Map<string, Schedule>> {
    const listed = list<Schedule>(this.#connection, '/jobSchedules', 'schedules', {
      query: { queue: SCHEDULER_POOL.name }
    })
    const schedules = new Map<string, Schedule>()
    for await (const schedule of listed) if ('cron' in schedule.annotations) schedules.set(schedule.key, schedule)
    return schedules
  }

  async #set(cron: Cron, key: string, uid: string, existing: Schedule | undefined): Promise<void> {
    const { identifier, schedule, kind, fn, args } = cron
    const [task] = taskJobs(JSON_VALUES, SCHEDULER_POOL, { kind, fn, args: [args], retry: false })
    // The key skips an occurrence while the last is unfinished, so runs neither overlap nor pile up without a host.
    const job = { ...task, dedup_key: digest(identifier) }
    let expression: string
    if (schedule.type === 'interval') {
      const seconds = schedule.seconds ?? (schedule.minutes ?? (schedule.hours ?? 0) * 60) * 60
      const rule = `\nRRULE:FREQ=SECONDLY;INTERVAL=${seconds}`
      if (existing?.expression.endsWith(rule)) expression = existing.expression
      else {
        const first = await this.#runFirst(job, `${uid} ${existing?.expression} ${seconds} ${identifier}`)
        const start = new Date(first + seconds * 1000).toISOString().replace(/[-:]|\.\d+/g, '')
        expression = `DTSTART:${start}${rule}`
      }
    } else expression = schedule.type === 'cron' ? schedule.cron : calendarExpression(identifier, schedule)
    const annotations = { cron: schedule.type }
    await this.#post('schedule', {
      key,
      expression,
      missed: 'once',
      job,
      annotations
    } satisfies JobScheduleInput)
  }

  /**
   * Sends the run with which an interval begins, and returns its time. The ID comes from `seed`, so hosts that start
   * together send one task and agree on the time.
   */
  async #runFirst(job: JobInput, seed: string): Promise<number> {
    const id = digest(seed).replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, '$1-$2-8$3-8$4-$5')
    type Sent = { results: { existing_id?: string }[] }
    const { results } = await this.#post<Sent>('send', { jobs: [{ ...job, id }] })
    const sent = await this.#pools.queue(SCHEDULER_POOL.name).getJob(results[0]?.existing_id ?? id)
    return sent?.createTime.getTime() ?? Date.now()
  }

  #post<Response>(verb: string, body: object): Promise<Response> {
    const path = `${jobQueuePath(SCHEDULER_POOL.name)}:${verb}`
    return this.#connection.request('POST', path, { body, idempotent: true })
  }
}

export function cronWarning(identifier: string, reason: string): string {
  return `the cron job ${JSON.stringify(identifier)} does not run: ${reason}`
}

/** Without `minuteUTC`, the identifier selects the minute, which spreads the jobs and is the same on every host. */
function calendarExpression(identifier: string, schedule: Calendar): string {
  const { minuteUTC = parseInt(digest(identifier).slice(0, 8), 16) % 60, hourUTC, day, dayOfWeek } = schedule
  return `${minuteUTC} ${hourUTC ?? '*'} ${day ?? '*'} * ${dayOfWeek ? DAYS.indexOf(dayOfWeek) : '*'}`
}

function digest(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}
