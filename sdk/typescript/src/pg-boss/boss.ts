/** The `PgBoss` class: pg-boss's method signatures, each delegating to the module that implements it. */
/* eslint-disable @typescript-eslint/require-await -- invalid arguments must reject, not throw */

import assert from 'node:assert'
import { EventEmitter } from 'node:events'
import { states } from './constants.js'
import { fetch } from './fetch.js'
import { Lifecycle } from './lifecycle.js'
import { queueName } from './names.js'
import { previewSchedule } from './preview.js'
import * as queues from './queues.js'
import { findJobs, getJobById, getRelatives } from './read.js'
import { previewRedrive, redrive } from './redrive.js'
import { getSchedules, schedule, unschedule } from './schedules.js'
import { flow, insert, publish, send, update } from './send.js'
import { settle, type Method } from './settle.js'
import { Spy, type JobSpyInterface } from './spy.js'
import { getQueueStats } from './statistics.js'
import { getSubscriptions, subscribe, unsubscribe } from './subscriptions.js'
import { runDueWork, supervise } from './supervise.js'
import type * as types from './types/index.js'
import { unsupported } from './unsupported.js'
import { checkConfig } from './validation/config.js'
import { checkName, readSendRequest, readUpdateRequest } from './validation/jobs.js'
import { getWarnings } from './warnings.js'
import { readDrainRequest } from './work/drain.js'
import { STOPPED } from './work/workers.js'

/** The schema version of pg-boss 12.40.0, whose API this class has. */
const SCHEMA_VERSION = 48

type Data = object | null
type RelativesOptions = types.ConnectionOptions & types.ListOptions<types.DependencyRef>

export class PgBoss extends EventEmitter<types.PgBossEventMap> {
  readonly #lifecycle: Lifecycle
  #supervising = 0

  constructor(options: string | types.ConstructorOptions) {
    super()
    this.#lifecycle = new Lifecycle(checkConfig(options), this)
  }

  // Lifecycle

  /** Connects to the server, starting an attached one if necessary, and creates the environment. */
  async start(options: types.StartOptions = {}): Promise<this> {
    await this.#lifecycle.start(options)
    return this
  }

  /** Stops the workers, fails the jobs whose handlers do not finish in time, and disconnects. */
  async stop(options: types.StopOptions = {}): Promise<void> {
    await this.#lifecycle.stop(options)
  }

  /** Returns the application's database: the `db` option, or a pool made from the connection options. */
  getDb(): types.Db {
    const { db } = this.#lifecycle.host
    assert(db, 'getDb() requires PostgreSQL connection options or a db adapter')
    return db
  }

  // Queues

  /** Creates a queue, or does nothing if it exists. */
  async createQueue(name: string, options: Omit<types.Queue, 'name'> = {}): Promise<void> {
    name ||= (options as types.Queue).name
    return this.#lifecycle.call(name, (session) => queues.createQueue(session, name, options))
  }

  /** Changes the given settings for jobs that are sent from now on. */
  updateQueue(name: string, options: types.UpdateQueueOptions = {}): Promise<void> {
    return this.#lifecycle.call(name, (session) => queues.updateQueue(session, name, options))
  }

  /** Deletes a queue with its jobs, schedules and subscriptions. */
  deleteQueue(name: string): Promise<void> {
    return this.#lifecycle.call(name, (session) => queues.deleteQueue(session, name))
  }

  /** Stops all fetches from a queue, in every instance. Sends continue, and active jobs can finish. */
  pauseQueue(name: string): Promise<void> {
    return this.#lifecycle.call(name, (session) => queues.setPaused(session, name, true))
  }

  async resumeQueue(name: string): Promise<void> {
    await this.#lifecycle.call(name, (session) => queues.setPaused(session, name, false))
    this.#lifecycle.workers?.notifyQueue(name)
  }

  getQueue(name: string): Promise<types.QueueResult | null> {
    return this.#lifecycle.call(name, (session) => queues.getQueue(session, name))
  }

  getQueues(names?: string[], options?: types.ListOptions): Promise<types.QueueResult[]> {
    return this.#lifecycle.call(undefined, (session) => queues.getQueues(session, names, options))
  }

  /** Returns the current counts, or with `persistQueueStats` the history, newest first. */
  getQueueStats(name: string, options: types.QueueStatsOptions = {}): Promise<types.QueueStats[]> {
    return this.#lifecycle.call(name, (session) => getQueueStats(session, name, options))
  }

  /** Returns the keys of a `key_strict_fifo` queue that a failed job blocks. */
  getBlockedKeys(name: string, options: types.ListOptions = {}): Promise<string[]> {
    return this.#lifecycle.call(name, (session) => queues.getBlockedKeys(session, name, options))
  }

  // Sending

  /** Returns the job's ID, or `null` if the queue's policy, a throttle or a duplicate ID refused it. */
  send(request: types.Request): Promise<string | null>
  send(name: string, data?: Data, options?: types.SendOptions): Promise<string | null>
  async send(...args: unknown[]): Promise<string | null> {
    const request = readSendRequest(args)
    return this.#lifecycle.call(request.name, (session) => send(session, request))
  }

  sendAfter(
    name: string,
    data: Data,
    options: types.SendOptions | null,
    after: Date | string | number
  ): Promise<string | null> {
    return this.send(name, data, { ...options, startAfter: after })
  }

  sendThrottled(
    name: string,
    data: Data,
    options: types.SendOptions | null,
    seconds: number,
    key?: string
  ): Promise<string | null> {
    return this.send(name, data, { ...options, singletonSeconds: seconds, singletonKey: key, singletonNextSlot: false })
  }

  sendDebounced(
    name: string,
    data: Data,
    options: types.SendOptions | null,
    seconds: number,
    key?: string
  ): Promise<string | null> {
    return this.send(name, data, { ...options, singletonSeconds: seconds, singletonKey: key, singletonNextSlot: true })
  }

  /** Sends many jobs, skipping those that are refused. Each 1,000 jobs are stored atomically. */
  insert(name: string, jobs: types.JobInsert[], options: types.InsertOptions = {}): Promise<string[] | null> {
    return this.#lifecycle.call(name, (session) => insert(session, name, jobs, options))
  }

  /** Atomically sends up to 1,000 jobs that depend on each other, and returns their IDs by `ref`. */
  flow(jobs: types.FlowJob[], options: types.ConnectionOptions = {}): Promise<Record<string, string>> {
    return this.#lifecycle.call(undefined, (session) => flow(session, jobs, options))
  }

  /** Changes waiting jobs, selected by `id` or by `singletonKey`. */
  update(request: types.UpdateRequest): Promise<types.UpdateResponse>
  update(name: string, data: Data | undefined, options?: types.UpdateOptions): Promise<types.UpdateResponse>
  async update(...args: unknown[]): Promise<types.UpdateResponse> {
    const request = readUpdateRequest('update', args)
    const { jobs, updated } = await this.#lifecycle.call(request.name, (session) => update(session, 'update', request))
    return { jobs, updated }
  }

  /** Changes waiting jobs like `update()`, and sends a job if none matches. */
  upsert(request: types.UpdateRequest): Promise<types.UpsertResponse>
  upsert(name: string, data: Data | undefined, options?: types.UpdateOptions): Promise<types.UpsertResponse>
  async upsert(...args: unknown[]): Promise<types.UpsertResponse> {
    const request = readUpdateRequest('upsert', args)
    return this.#lifecycle.call(request.name, (session) => update(session, 'upsert', request))
  }

  // Publish and subscribe

  subscribe(event: string, name: string): Promise<void> {
    return this.#lifecycle.call(name, (session) => subscribe(session, event, name))
  }

  unsubscribe(event: string, name: string): Promise<void> {
    return this.#lifecycle.call(name, (session) => unsubscribe(session, event, name))
  }

  /** Returns the subscriptions to one event or to all, sorted by event and queue. */
  getSubscriptions(
    event?: string,
    options?: types.ListOptions<Pick<types.Subscription, 'event' | 'name'>>
  ): Promise<types.Subscription[]> {
    return this.#lifecycle.call(undefined, (session) => getSubscriptions(session, event, options))
  }

  /** Atomically sends a job to every queue that subscribes to the event. */
  publish(event: string, data?: object, options?: types.SendOptions): Promise<void> {
    return this.#lifecycle.call(undefined, (session) => publish(session, event, data, options ?? {}))
  }

  // Reading

  getJobById<T>(name: string, id: string, options?: types.ConnectionOptions): Promise<types.JobWithMetadata<T> | null> {
    return this.#lifecycle.call(name, (session) => getJobById<T>(session, name, id, options))
  }

  /** Returns the matching jobs in creation order. */
  findJobs<T>(name: string, options: types.FindJobsOptions = {}): Promise<types.JobWithMetadata<T>[]> {
    return this.#lifecycle.call(name, (session) => findJobs<T>(session, name, options))
  }

  getDependencies(name: string, id: string, options: RelativesOptions = {}): Promise<types.DependencyRef[]> {
    return this.#lifecycle.call(name, (session) => getRelatives(session, 'getDependencies', name, id, options))
  }

  getDependents(name: string, id: string, options: RelativesOptions = {}): Promise<types.DependencyRef[]> {
    return this.#lifecycle.call(name, (session) => getRelatives(session, 'getDependents', name, id, options))
  }

  // Fetching and settling

  /** Starts the next jobs by priority and creation order, and returns them in that order. */
  fetch<T>(name: string, options: types.FetchOptions & { includeMetadata: true }): Promise<types.JobWithMetadata<T>[]>
  fetch<T>(name: string, options?: types.FetchOptions): Promise<types.Job<T>[]>
  fetch<T>(name: string, options: types.FetchOptions = {}): Promise<types.Job<T>[]> {
    return this.#lifecycle.call(name, (session) => fetch<T>(session, name, options))
  }

  complete(
    name: string,
    id: types.JobTargets,
    data?: Data,
    options?: types.CompleteOptions
  ): Promise<types.CommandResponse> {
    return this.#settle('complete', name, id, data, options)
  }

  fail(
    name: string,
    id: types.JobTargets,
    data?: unknown,
    options?: types.ConnectionOptions
  ): Promise<types.CommandResponse> {
    return this.#settle('fail', name, id, data, { db: options?.db })
  }

  /** Sends a heartbeat for active jobs. */
  touch(name: string, id: types.JobTargets, options?: types.ConnectionOptions): Promise<types.CommandResponse> {
    return this.#settle('touch', name, id, null, options)
  }

  cancel(name: string, id: types.JobTargets, options?: types.ConnectionOptions): Promise<types.CommandResponse> {
    return this.#settle('cancel', name, id, null, options)
  }

  /** Returns cancelled jobs to the queue. */
  resume(name: string, id: string | string[], options?: types.ConnectionOptions): Promise<types.CommandResponse> {
    return this.#settle('resume', name, id, null, options)
  }

  /** Gives failed jobs one more attempt. */
  retry(name: string, id: string | string[], options?: types.ConnectionOptions): Promise<types.CommandResponse> {
    return this.#settle('retry', name, id, null, options)
  }

  deleteJob(name: string, id: types.JobTargets, options?: types.ConnectionOptions): Promise<types.CommandResponse> {
    return this.#settle('deleteJob', name, id, null, options)
  }

  async #settle(
    method: Method,
    name: string,
    id: types.JobTargets,
    data: unknown,
    options: types.CompleteOptions = {}
  ): Promise<types.CommandResponse> {
    checkName(name)
    return this.#lifecycle.call(name, (session) => settle(session, method, name, id, data, options))
  }

  // Bulk operations

  deleteQueuedJobs(name: string): Promise<number> {
    return this.#lifecycle.call(name, (session) => queues.purge(session, name, ['created', 'retry']))
  }

  deleteStoredJobs(name: string): Promise<number> {
    return this.#lifecycle.call(name, (session) => queues.purge(session, name, ['completed', 'cancelled', 'failed']))
  }

  /** Deletes the jobs of one queue and returns their number, or those of all queues and returns `null`. */
  deleteAllJobs(name?: string): Promise<number | null> {
    return this.#lifecycle.call(name, async (session) => {
      if (name) return queues.purge(session, name, Object.values(states))
      for (const { id } of await queues.listQueues(session))
        await queues.purge(session, queueName(id), Object.values(states))
      return null
    })
  }

  /** Moves jobs from a dead-letter queue back to where they failed, and returns their number. */
  redrive(name: string, options: types.RedriveOptions = {}): Promise<number> {
    return this.#lifecycle.call(name, (session) => redrive(session, name, options))
  }

  previewRedrive(name: string, options: types.RedrivePreviewOptions = {}): Promise<types.RedrivePreview> {
    return this.#lifecycle.call(name, (session) => previewRedrive(session, name, options))
  }

  // Workers

  /** Starts a worker and returns its ID. A handler completes its jobs by returning and fails them by throwing. */
  work<ReqData, ResData = unknown>(name: string, handler: types.WorkHandler<ReqData, ResData>): Promise<string>
  work<ReqData, ResData = unknown, const Options extends types.WorkOptions = types.WorkOptions>(
    name: string,
    options: Options,
    handler: types.WorkHandlerFor<Options, ReqData, ResData>
  ): Promise<string>
  async work(name: string, ...args: unknown[]): Promise<string> {
    const { workers } = this.#lifecycle
    if (!workers || workers.stopped) throw new Error(STOPPED)
    return workers.work(name, args)
  }

  async offWork(name: string, options: types.OffWorkOptions = { wait: true }): Promise<void> {
    assert(name, 'queue name is required')
    assert(typeof name === 'string', 'queue name must be a string')
    await this.#lifecycle.workers?.offWork(name, options)
  }

  /** Makes a worker that has a polling interval fetch now. */
  notifyWorker(workerId: string): void {
    this.#lifecycle.workers?.notify(workerId)
  }

  /** Runs this instance's workers, of one queue or all, without pauses until none of them finds a job that is ready. */
  drain(options?: types.DrainOptions): Promise<types.DrainResult>
  drain(name: string, options?: types.DrainOptions): Promise<types.DrainResult>
  async drain(...args: unknown[]): Promise<types.DrainResult> {
    const request = readDrainRequest(args)
    return this.#lifecycle.workers?.drain(request) ?? { processed: 0, failed: 0, timedOut: false }
  }

  getWipData(options?: { includeInternal?: boolean }): types.WipData[]
  getWipData(): types.WipData[] {
    return this.#lifecycle.workers?.wip() ?? []
  }

  // Schedules

  /** Creates or replaces the schedule with this queue and `key`, from a cron expression or a recurrence rule. */
  schedule(name: string, cron: string, data?: Data, options: types.ScheduleOptions = {}): Promise<void> {
    return this.#lifecycle.call(name, (session) => schedule(session, name, cron, data, options))
  }

  unschedule(name: string, key = '', options: types.ConnectionOptions = {}): Promise<void> {
    return this.#lifecycle.call(name, (session) => unschedule(session, name, key, options))
  }

  getSchedules(
    name?: string,
    key?: string,
    options?: types.ListOptions<Pick<types.Schedule, 'name' | 'key'>>
  ): Promise<types.Schedule[]> {
    return this.#lifecycle.call(name, (session) => getSchedules(session, name, key, options))
  }

  async getSchedule(name: string, key = ''): Promise<types.Schedule | null> {
    checkName(name)
    return (await this.getSchedules(name, key))[0] ?? null
  }

  /** Returns the next occurrences of an expression. It needs no server. */
  previewSchedule(cron: string, options?: types.PreviewScheduleOptions): Date[] {
    return previewSchedule(cron, options)
  }

  // Supervision

  /** Waits for due expiry, retention and schedules, samples statistics and emits warnings about queues. */
  supervise(name?: string, options?: types.SuperviseOptions): Promise<void>
  async supervise(name?: string): Promise<void> {
    this.#supervising += 1
    await this.#lifecycle.call(name, (session) => supervise(session, name)).finally(() => (this.#supervising -= 1))
  }

  /** Returns the warnings that instances with `persistWarnings` have stored, newest first. */
  getWarnings(options?: types.GetWarningsOptions): Promise<types.PersistedWarning[]> {
    return this.#lifecycle.call(undefined, (session) => getWarnings(session, options))
  }

  isMaintaining(): boolean {
    return this.#supervising > 0
  }

  /** Rarely needed: the server releases a job as soon as its last dependency completes. */
  resolveFlow(): Promise<void> {
    return this.#lifecycle.call(undefined, runDueWork)
  }

  // Spies

  getSpy<T = object>(name: string): JobSpyInterface<T> {
    const { config, spies } = this.#lifecycle.host
    if (!config.__test__enableSpies) {
      throw new Error('Spy is not enabled. Set __test__enableSpies: true in constructor options to use spies.')
    }
    if (!spies.has(name)) spies.set(name, new Spy(name))
    return spies.get(name) as JobSpyInterface<T>
  }

  clearSpies(): void {
    const { spies } = this.#lifecycle.host
    for (const spy of spies.values()) spy.clear()
    spies.clear()
  }

  // Maintenance of pg-boss's own tables, of which Millpond has none

  isInstalled(): Promise<boolean> {
    return this.#lifecycle.call(undefined, async () => true)
  }

  schemaVersion(): Promise<number | null> {
    return this.#lifecycle.call(undefined, async () => SCHEMA_VERSION)
  }

  isBamWorking(): boolean {
    return false
  }

  isResolvingFlow(): boolean {
    return false
  }

  isCheckingSkew(): boolean {
    return false
  }

  isTimekeeping(): boolean {
    return false
  }

  async getBamStatus(): Promise<types.BamStatusSummary[]> {
    return []
  }

  getBamEntries(options?: types.ListOptions): Promise<types.BamEntry[]>
  async getBamEntries(): Promise<types.BamEntry[]> {
    return []
  }

  getReindexCommands(options?: types.ReindexOptions): Promise<string[]>
  async getReindexCommands(): Promise<string[]> {
    return []
  }

  async detectSchemaDrift(): Promise<types.SchemaDriftReport> {
    throw unsupported('detectSchemaDrift()', 'the Millpond server manages its own tables')
  }

  getInstances(options?: types.ListOptions): Promise<types.Instance[]>
  async getInstances(): Promise<types.Instance[]> {
    throw unsupported('getInstances()', 'the server keeps no registry of its clients')
  }
}
