/** Imports queues, subscriptions and schedules. Those that the application has created keep their settings. */

import { messageOf, unless } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import { queueId, queuePath } from '../pg-boss/names.js'
import { collect } from '../pg-boss/paging.js'
import { toQueueInput } from '../pg-boss/queues.js'
import { toScheduleInput } from '../pg-boss/schedules.js'
import type { Queue } from '../pg-boss/types/index.js'
import type * as wire from '../wire/generated.js'
import type { Outcome, Report } from './report.js'
import { settingsOf, type QueueRow, type ScheduleRow, type Source } from './source.js'

export async function importDefinitions(source: Source, connection: Connection, report: Report): Promise<void> {
  await importQueues(await source.queues(), connection, report)
  for (const { name, event } of await source.subscriptions()) {
    await report.import('subscription', [`${name} ${JSON.stringify(event)}`], async () => {
      if ((await connection.request<wire.JobQueue>('GET', queuePath(name))).events.includes(event)) return 'present'
      await connection.request('POST', `${queuePath(name)}:subscribe`, { body: { event }, idempotent: true })
      return 'imported'
    })
  }
  const existing = await collect<'schedules', wire.JobSchedule>('schedules', (query) =>
    connection.request('GET', '/jobSchedules', { query })
  )
  const present = new Set(existing.map(({ queue, key }) => `${queue} ${key}`))
  for (const row of await source.schedules()) {
    await report.import('schedule', [`${row.name} ${JSON.stringify(row.key)}`], () =>
      present.has(`${queueId(row.name)} ${row.key}`) ? 'present' : createSchedule(connection, row)
    )
  }
  await report.save()
}

/** Creates each queue after its dead-letter queue, so that an interrupted import leaves no queue without its link. */
async function importQueues(rows: QueueRow[], connection: Connection, report: Report): Promise<void> {
  const pending = new Map(rows.map((row) => [row.name, row]))
  const cyclic: QueueRow[] = []
  const visit = async (name: string | null, path: string[]): Promise<void> => {
    const row = name === null ? undefined : pending.get(name)
    if (row === undefined) return
    pending.delete(row.name)
    await visit(row.dead_letter, [...path, row.name])
    const closesCycle = row.dead_letter !== null && path.includes(row.dead_letter)
    await report.import('queue', [row.name], async () => {
      const created = await createQueue(connection, closesCycle ? { ...row, dead_letter: null } : row)
      // Also a queue that the application has created, or its workers would run the jobs that the pause held back.
      if (row.paused_on) {
        await connection.request('POST', `/queues/${queueId(row.name)}:pause`, { body: {}, idempotent: true })
      }
      if (!created) return 'present'
      if (closesCycle) cyclic.push(row)
      return 'imported'
    })
  }
  for (const { name } of rows) await visit(name, [])
  for (const { name, dead_letter } of cyclic) {
    await connection.request('PATCH', queuePath(name), {
      body: { dead_letter: queueId(dead_letter!) },
      idempotent: true
    })
  }
}

/** Returns false if the queue exists. */
async function createQueue(connection: Connection, row: QueueRow): Promise<boolean> {
  const options = {
    ...settingsOf(row),
    policy: row.policy,
    retentionSeconds: row.retention_seconds,
    warningQueueSize: row.warning_queued,
    partition: row.partition,
    notify: row.notify
  }
  const request = { query: { queue_id: queueId(row.name) }, body: toQueueInput(options as Omit<Queue, 'name'>) }
  return (await unless(['queue_already_exists'], connection.request('POST', '/jobQueues', request))) !== undefined
}

/** Sets no `look_back`: pg-boss may already have sent the job for the current minute. */
async function createSchedule(connection: Connection, row: ScheduleRow): Promise<Outcome> {
  let body: wire.JobScheduleInput
  try {
    body = { ...toScheduleInput(row.cron, row.data, row.options ?? {}), key: row.key, time_zone: row.timezone ?? 'UTC' }
  } catch (error) {
    return { skipped: messageOf(error) }
  }
  await connection.request('POST', `${queuePath(row.name)}:schedule`, { body, idempotent: true })
  return 'imported'
}
