/**
 * Keeps the server's schedules in line with those that tasks declare, and leaves all others alone. Two releases run
 * together in a rolling deploy, so a schedule names the worker that set it, and stays while that worker is connected.
 */

import { clearTimeout, now, setTimeout } from '../base/clock.js'
import { MillpondError } from '../base/errors.js'
import { call, list, toArray } from '../http/api.js'
import { sendWithFallback } from '../send/newer-fields.js'
import { rethrowWithClientField, toWire } from '../wire/convert.js'
import type { JobInput } from '../wire/parts.js'
import { jobQueuePath } from '../wire/paths.js'
import { asJson } from '../wire/schema.js'
import type { Schedule, WorkerInfo } from '../wire/types.js'
import type { Registry } from './registry.js'
import { pick, withDeclared } from './sending.js'
import type { Task } from './task.js'

/**
 * Marks a schedule with the tasks that were worked with it. Workers that share a task belong to one application, so
 * this also finds the schedule of a task that it has renamed or deleted.
 */
const TASKS_ANNOTATION = 'typescript-worker-tasks'
const SETTER_ANNOTATION = 'typescript-worker-id'
const ANNOTATION_LENGTH_MAX = 4096
const CHECK_INTERVAL_MS = 5000
/** Gives another worker that declares a schedule the time to take it over. */
const CHECKS_BEFORE_REMOVAL = 3
const LOOK_BACK_MAX_MS = 60_000

export class TaskSchedules {
  readonly #registry: Registry
  readonly #tasks: readonly Task<never>[]
  readonly #names: Set<string>
  readonly #workerId: string
  /** The declared schedules as the server last had them. */
  readonly #seen = new Map<string, { at: number; paused?: boolean; isLost?: boolean; setter?: string }>()
  /**
   * The schedules that were undeclared at the start, with the number of consecutive checks that found them unused.
   * An entry outlasts the removal, because an old worker can set its schedule again.
   */
  readonly #leftovers = new Map<string, number>()
  readonly #stopping = new AbortController()
  readonly #request = { signal: this.#stopping.signal, idempotent: true, untraced: true }
  #timer: NodeJS.Timeout | undefined

  constructor(registry: Registry, tasks: readonly Task<never>[]) {
    this.#registry = registry
    this.#tasks = tasks
    this.#names = new Set(tasks.map(({ name }) => name))
    this.#workerId = registry.session.watchers.fetcher.worker.id
  }

  /** Sets the schedule of a task, if it declares one. */
  async set(task: Task<never>, { lookBackMs = 0, pause = false } = {}): Promise<void> {
    if (!task.settings.schedule) return
    const { input, ...options } = task.settings.schedule
    const job = { ...withDeclared(pick(task.settings.job, ['priority'])), data: asJson(input) }
    await task.checkAndPrice(job, 'schedule.input')
    const names = `${[...this.#names].sort().join(' ')} `.slice(0, ANNOTATION_LENGTH_MAX).replace(/ \S*$/, '')
    const annotations = { [TASKS_ANNOTATION]: names, [SETTER_ANNOTATION]: this.#workerId }
    try {
      const { paused } = await this.#schedule(task.name, { ...options, job, annotations, lookBackMs })
      if (pause) await this.#post(task.name, 'pauseSchedule')
      this.#seen.set(task.name, { at: now(), paused: pause || paused })
    } catch (error) {
      if (!(error instanceof MillpondError)) throw error
      throw new MillpondError(error.code, `cannot schedule task ${task.name}: ${error.message}`, { ...error })
    }
  }

  /** Removes the undeclared schedules that no other worker uses, and leaves the rest to the checks. */
  async removeUndeclared(): Promise<void> {
    let workers: WorkerInfo[] | undefined
    for (const schedule of (await this.#schedules()).values()) {
      if (!this.#isUndeclared(schedule)) continue
      this.#leftovers.set(schedule.queue, 0)
      if (!this.#isUsed(schedule, (workers ??= await this.#workers()))) await this.#remove(schedule.queue)
    }
  }

  /** Runs checks until `stop`. They fail silently, because the workers report an outage. */
  watch(): void {
    if (this.#stopping.signal.aborted || this.#seen.size + this.#leftovers.size === 0) return
    const again = () => this.watch()
    this.#timer = setTimeout(() => void this.check().then(again, again), CHECK_INTERVAL_MS).unref()
  }

  stop(): void {
    clearTimeout(this.#timer)
    this.#stopping.abort()
  }

  async check(): Promise<void> {
    // In this order, a worker that has just set a schedule has more time to be listed.
    const schedules = await this.#schedules()
    const workers = (await this.#workers()).filter(isAlive)
    const connected = new Set(workers.filter(({ state }) => state === 'connected').map(({ id }) => id))
    // A list without this worker, as after a restart of the server, says nothing about the others.
    const isListed = connected.has(this.#workerId)
    for (const task of this.#tasks) {
      const schedule = schedules.get(task.name)
      const isOrphan = isListed && !connected.has(schedule?.annotations[SETTER_ANNOTATION] ?? '')
      // A schedule that the server refuses must not hold up the others.
      await this.#keep(task, schedule, isOrphan).catch(() => {})
    }
    for (const [name, count] of this.#leftovers) {
      const schedule = schedules.get(name)
      const isUnused = isListed && schedule && this.#isUndeclared(schedule) && !this.#isUsed(schedule, workers)
      const isDue = isUnused && count + 1 >= CHECKS_BEFORE_REMOVAL
      if (isDue) await this.#remove(name)
      this.#leftovers.set(name, isUnused && !isDue ? count + 1 : 0)
    }
  }

  async #keep(task: Task<never>, schedule: Schedule | undefined, isOrphan: boolean): Promise<void> {
    const seen = this.#seen.get(task.name)
    if (!seen) return
    // This stays set until the pause is restored too.
    seen.isLost ||= !schedule
    if (seen.isLost) {
      const lookBackMs = Math.min(Math.ceil(now() - seen.at), LOOK_BACK_MAX_MS)
      return this.set(task, seen.paused ? { pause: true } : { lookBackMs })
    }
    const setter = schedule?.annotations[SETTER_ANNOTATION] ?? ''
    this.#seen.set(task.name, { at: now(), paused: schedule?.paused, setter })
    // A starting worker sets its schedules before it connects, so a new setter has until the next check.
    if (isOrphan && setter === seen.setter) await this.set(task)
  }

  #isUndeclared({ queue, annotations }: Schedule): boolean {
    const owners = annotations[TASKS_ANNOTATION]?.split(' ')
    if (!owners) return false
    const task = this.#registry.tasks.get(queue)
    return task ? this.#names.has(queue) && !task.settings.schedule : owners.some((name) => this.#names.has(name))
  }

  #isUsed({ queue, annotations }: Schedule, workers: WorkerInfo[]): boolean {
    const setter = workers.find(({ id }) => id === annotations[SETTER_ANNOTATION] && id !== this.#workerId)
    if (setter && isAlive(setter)) return true
    // Another process of the application may declare a task that this one does not import.
    return !this.#registry.tasks.has(queue) && workers.some(({ queues }) => queues.some((each) => each.queue === queue))
  }

  async #remove(name: string): Promise<void> {
    await this.#post(name, 'unschedule')
    if (this.#registry.tasks.has(name)) return
    process.emitWarning(`removed the schedule of task ${name}, which is not declared and has no worker`)
  }

  /** Returns the schedules that can be those of tasks, by name. */
  async #schedules(): Promise<Map<string, Schedule>> {
    const all = await this.#list<Schedule>('schedules', '/jobSchedules')
    return new Map(all.filter(({ key, queue }) => key === queue).map((schedule) => [schedule.queue, schedule]))
  }

  /** Returns no workers if an older server or a proxy refuses the request. */
  #workers(): Promise<WorkerInfo[]> {
    return this.#list<WorkerInfo>('workers', '/workers').catch((error: unknown) => {
      if (error instanceof MillpondError && (error.status === 403 || error.status === 404)) return []
      throw error
    })
  }

  #list<Item>(key: string, path: string): Promise<Item[]> {
    return toArray(list(this.#registry.session.connection, path, key, this.#request))
  }

  #schedule(name: string, options: object): Promise<{ paused?: boolean }> {
    const { connection } = this.#registry.session
    const path = `${jobQueuePath(name)}:schedule`
    const { job, ...fields } = toWire<{ job: JobInput }>({ ...options, key: name })
    return sendWithFallback<{ paused?: boolean }>(connection, (adapt) =>
      connection.request('POST', path, { ...this.#request, body: { ...fields, job: adapt(job) } })
    ).catch(rethrowWithClientField)
  }

  #post(name: string, verb: string): Promise<Schedule> {
    const request = { ...this.#request, body: { key: name } }
    return call(this.#registry.session.connection, 'POST', `${jobQueuePath(name)}:${verb}`, request)
  }
}

/** A worker whose handler blocks the event loop is `missing`, but keeps its job. */
function isAlive({ state, queues }: WorkerInfo): boolean {
  return state === 'connected' || queues.some(({ activeCount }) => activeCount > 0)
}
