/** Brings the server's schedules in line with those that tasks declare, and leaves all others alone. */

import { call, pages } from '../api.js'
import { MillpondError } from '../errors.js'
import { JobQueue } from '../job-queue.js'
import type { Session } from '../session.js'
import type { Schedule, WorkerInfo } from '../types.js'
import type { Registry } from './registry.js'
import { asJson } from './schema.js'
import type { Task } from './task.js'

/**
 * Marks a schedule with the tasks that were worked with it. Workers that share a task belong to one application, so
 * this also finds the schedule of a task that it has renamed or deleted.
 */
const ANNOTATION = 'typescript-worker-tasks'
const ANNOTATION_LENGTH_MAX = 4096

export async function setSchedules(tasks: readonly Task<never>[]): Promise<void> {
  const names = tasks.map(({ name }) => `${name} `).sort()
  const annotations = { [ANNOTATION]: names.join('').slice(0, ANNOTATION_LENGTH_MAX).replace(/ \S*$/, '') }
  for (const task of tasks) {
    if (!task.settings.schedule) continue
    const { expression, input, ...options } = task.settings.schedule
    const job = { data: asJson(input), priority: task.settings.job.priority }
    await task.check(job.data, 'schedule.input')
    await task.queue.schedule(expression, { ...options, key: task.name, job, annotations }).catch((error: unknown) => {
      if (!(error instanceof MillpondError)) throw error
      throw new MillpondError(error.code, `cannot schedule task ${task.name}: ${error.message}`, { ...error })
    })
  }
}

export async function removeOldSchedules({ session, tasks }: Registry, worked: readonly Task<never>[]): Promise<void> {
  const names = new Set(worked.map(({ name }) => name))
  const schedules = pages<'schedules', Schedule>('schedules', (pageToken) =>
    call(session.connection, 'GET', '/jobSchedules', { query: { pageToken } })
  )
  for await (const { queue, key, annotations } of schedules) {
    const owners = annotations[ANNOTATION]?.split(' ')
    if (!owners || key !== queue) continue
    const task = tasks.get(queue)
    const isOld = task ? names.has(queue) && !task.settings.schedule : owners.some((name) => names.has(name))
    // Another process of the application may declare a task that this one does not import.
    if (!isOld || (!task && (await hasWorker(session, queue)))) continue
    await new JobQueue(session, queue).unschedule(key)
    if (!task) process.emitWarning(`removed the schedule of task ${queue}, which is not declared and has no worker`)
  }
}

async function hasWorker({ connection }: Session, queue: string): Promise<boolean> {
  const { workers } = await call<{ workers: WorkerInfo[] }>(connection, 'GET', '/workers', { query: { queue } })
  return workers.length > 0
}
