/**
 * `ctx.scheduler`. A scheduled function is a task of a built-in pool, so it commits with the calling mutation as any
 * enqueue does, and has the guarantees of a task without `retry`.
 */

import { invalidField, isObject, unlessMissing } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import { toWire } from '../wire/convert.js'
import type { CommitStep, JobInput } from '../wire/parts.js'
import type { FunctionReference, Scheduler } from './functions.js'
import { DAY_MS, LEASE_MAX_MS, type PoolSettings } from './options.js'
import { notificationQueue, type Pools } from './pools.js'
import type { Runtime, TaskKind } from './queue.js'
import { taskOf, UUID } from './task.js'

/** Runs the scheduled functions and the cron jobs. No `Queue` can have a `~` in its name. */
export const SCHEDULER_POOL: PoolSettings = {
  name: 'workpool~scheduled',
  maxParallelism: 256,
  retry: false,
  sweepMs: 30_000,
  retentionMs: 7 * DAY_MS
}
/** Convex's limit of five years, in either direction. */
const HORIZON_MS = 5 * 366 * DAY_MS
/** The progress of a running action that has been cancelled. */
const CANCELED = 'canceled'
/** The queue of the cancellation records. It is created with the pool, whose tasks have no notifications. */
const RECORD_QUEUE = notificationQueue(SCHEDULER_POOL.name)
/** The options of a record, which no worker may fetch, and which must outlast the longest attempt. */
const RECORD = toWire<JobInput>({ delayMs: DAY_MS, deleteAfterMs: LEASE_MAX_MS })

/** The scheduled function that a call belongs to, directly or through `runMutation` and `runAction`. */
export interface Origin {
  id: string
  kind: TaskKind
  /** The start of the attempt, on the server's clock. */
  startTime: Date
}

type SchedulerRuntime = Pick<Runtime, 'enqueue' | 'status' | 'cancel'>

export interface SchedulerParts {
  runtime: SchedulerRuntime
  origin: Origin | undefined
  /** Throws unless the reference names a mutation or an action. */
  kindOf: (fn: FunctionReference) => TaskKind
}

/** Each method reaches the runtime before it first waits, so a mutation also commits the calls that it does not await. */
export function createScheduler({ runtime, origin, kindOf }: SchedulerParts): Scheduler {
  async function schedule(when: { runAfter: number } | { runAt: number }, fn: FunctionReference, args: unknown = {}) {
    if (!isObject(args) || Array.isArray(args))
      throw new TypeError('the arguments of a scheduled function must be an object')
    const tasks = { ...when, kind: kindOf(fn), fn, args: [args], retry: false as const }
    return (await runtime.enqueue(SCHEDULER_POOL, tasks))[0] as string
  }
  return {
    async runAfter(delayMs, fn, args) {
      if (typeof delayMs !== 'number' || !(delayMs >= 0 && delayMs <= HORIZON_MS))
        throw invalidField('delayMs', delayMs, 'a number of milliseconds, from 0 to five years', HORIZON_MS)
      return schedule({ runAfter: delayMs }, fn, args)
    },
    async runAt(timestamp, fn, args) {
      const runAt = timestamp instanceof Date ? timestamp.getTime() : timestamp
      if (typeof runAt !== 'number' || !(Math.abs(runAt - Date.now()) <= HORIZON_MS))
        throw invalidField('timestamp', runAt, 'a Date or milliseconds since 1970, within five years of now')
      return schedule({ runAt }, fn, args)
    },
    async cancel(given) {
      const id = typeof given === 'string' ? given.toLowerCase() : ''
      if (!UUID.test(id)) throw invalidField('id', given, 'the string that runAfter or runAt returned')
      if (origin?.kind === 'mutation' && origin.id === id)
        throw new Error('ScheduledFunctionCancelingItself: a scheduled mutation cannot cancel itself; return instead')
      const { name } = SCHEDULER_POOL
      const [canceled, status] = await Promise.all([runtime.cancel(name, id), runtime.status(name, id)])
      if (!canceled && (status?.state === 'success' || status?.state === 'failed'))
        throw new Error(`cannot cancel the scheduled function ${id}: it has already completed`)
    }
  }
}

/** Returns the runtime behind an action's scheduler, which adds the rules for functions that are running. */
export function actionSchedulerRuntime(runtime: Runtime, pools: Pools, origin: Origin | undefined): SchedulerRuntime {
  return {
    status: (pool, id) => runtime.status(pool, id),
    enqueue: async (pool, tasks) => ((await isCanceled(pools, origin)) ? [newJobId()] : runtime.enqueue(pool, tasks)),
    async cancel(pool, id) {
      const canceled = await runtime.cancel(pool, id)
      await interrupt(pools, id)
      return canceled
    }
  }
}

/** Removes the functions that a mutation has scheduled, if the action that called it has been cancelled. */
export async function dropIfCanceled(pools: Pools, origin: Origin | undefined, steps: CommitStep[]): Promise<void> {
  const schedules = (step: CommitStep) => step.queue === SCHEDULER_POOL.name && step.send !== undefined
  if (!steps.some(schedules) || !(await isCanceled(pools, origin))) return
  for (const step of steps.splice(0)) if (!schedules(step)) steps.push(step)
}

/**
 * Adds a record of each cancellation to a mutation's steps: a cancelled job with the function's ID. The server does
 * not show that an active job has been cancelled, and this process can die before `interruptCanceled`, so a running
 * function looks for its record before it commits or schedules anything.
 */
export function recordCancellations(steps: CommitStep[]): void {
  for (const id of canceledIds(steps))
    steps.push({ queue: RECORD_QUEUE, send: { ...RECORD, id } }, { queue: RECORD_QUEUE, cancel: id })
}

/** Ends the lease of a scheduled mutation that has a cancellation record, so that its commit is refused. */
export async function interruptIfRecorded(pools: Pools, origin: Origin): Promise<void> {
  if (await hasRecord(pools, origin)) await interrupt(pools, origin.id)
}

/** Interrupts the running functions that committed steps have cancelled. A failure cannot undo the commit. */
export async function interruptCanceled(pools: Pools, steps: readonly CommitStep[]): Promise<void> {
  await Promise.allSettled(canceledIds(steps).map((id) => interrupt(pools, id)))
}

function canceledIds(steps: readonly CommitStep[]): string[] {
  return steps.flatMap(({ queue, cancel }) => (queue === SCHEDULER_POOL.name && cancel ? [cancel] : []))
}

/**
 * A pool's cancellation lets a running task finish. A scheduled mutation must roll back instead, so it loses its
 * lease. An action must keep its lease, so it is marked, and reads the mark before it schedules anything.
 */
async function interrupt(pools: Pools, id: string): Promise<void> {
  const queue = pools.queue(SCHEDULER_POOL.name)
  const job = await unlessMissing(queue.getJob(id))
  if (job?.state !== 'active' || job.leaseGeneration === undefined) return
  if (taskOf(job).kind === 'mutation') await queue.cancelJobs(id)
  else await queue.report({ id, leaseGeneration: job.leaseGeneration }, { progress: CANCELED })
}

async function isCanceled(pools: Pools, origin: Origin | undefined): Promise<boolean> {
  if (origin?.kind !== 'action') return false
  const job = await unlessMissing(pools.queue(SCHEDULER_POOL.name).getJob(origin.id))
  return job?.progress === CANCELED || job?.state === 'cancelled' || hasRecord(pools, origin)
}

/** Ignores a record from before the attempt, because an operator can resume a cancelled job. */
async function hasRecord(pools: Pools, { id, startTime }: Origin): Promise<boolean> {
  const record = await unlessMissing(pools.queue(RECORD_QUEUE).getJob(id))
  return record?.finishTime !== undefined && record.finishTime >= startTime
}
