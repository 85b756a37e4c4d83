/** Imports waiting jobs in their order. A job that would overtake one that stays behind is skipped too. */

import { hasCode, unless } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import { toChangedSettings } from '../pg-boss/job-mapping.js'
import { queueId, queuePath } from '../pg-boss/names.js'
import { JobBatcher } from '../send/batching.js'
import { sendWithFallback } from '../send/newer-fields.js'
import { withinLimits } from '../tracing/carrier.js'
import type { JobInput } from '../wire/parts.js'
import { groupFlows, labelOf, type Flow } from './flows.js'
import type { Outcome, Report } from './report.js'
import { settingsOf, type JobRow, type Source } from './source.js'

type Keyed = Pick<JobRow, 'name' | 'policy' | 'singleton_key'>

export class JobImport {
  readonly #connection: Connection
  readonly #batcher: JobBatcher
  readonly #report: Report
  readonly #snapshotTime: Date
  /** For each FIFO key that must wait, the reason. */
  readonly #heldKeys = new Map<string, string>()
  /** The jobs that have been read of each incomplete flow. */
  readonly #gathered = new Map<Flow, JobRow[]>()

  constructor(connection: Connection, report: Report, snapshotTime: Date) {
    this.#connection = connection
    this.#batcher = new JobBatcher(connection)
    this.#report = report
    this.#snapshotTime = snapshotTime
  }

  async run(source: Source): Promise<void> {
    for (const job of await source.obstacles()) {
      const skipped =
        job.state === 'active'
          ? 'it is active; let pg-boss finish or expire it'
          : 'it has failed and blocks its FIFO key; retry or delete it in pg-boss'
      await this.#report.import('job', [labelOf(job.name, job.id)], () => ({ skipped }))
      this.#holdKey(job, `its FIFO key is held by job ${job.id}, which is ${job.state}`)
    }
    const flows = groupFlows(await source.dependencies())
    for await (const page of source.waitingJobs()) {
      // Single jobs are not awaited one by one, so that the batcher can combine them. It keeps their order.
      const sending: Promise<unknown>[] = []
      for (const job of page) {
        const label = labelOf(job.name, job.id)
        const flow = flows.get(label)
        if (flow === undefined) {
          sending.push(this.#report.import('job', [label], () => this.#obstacle([job]) ?? this.#send(job)))
        } else {
          await Promise.all(sending.splice(0))
          await this.#gather(flow, job)
        }
      }
      await Promise.all(sending)
      await this.#report.save()
    }
  }

  async #gather(flow: Flow, job: JobRow): Promise<void> {
    const jobs = this.#gathered.get(flow) ?? []
    this.#gathered.set(flow, jobs)
    if (jobs.push(job) < flow.parents.size) return
    this.#gathered.delete(flow)
    const copy = () => this.#obstacle(jobs, flow) ?? this.#sendFlow(flow, jobs)
    if (await this.#report.import('job', [...flow.parents.keys()], copy)) return
    // A blocked job does not hold its key in pg-boss either.
    for (const member of jobs.filter(({ blocked }) => !blocked)) {
      this.#holdKey(member, `its FIFO key is held by job ${member.id}, which was skipped`)
    }
  }

  #obstacle(jobs: JobRow[], flow?: Flow): Outcome | undefined {
    const hasExpired = (job: JobRow) => new Date(job.keep_until) <= this.#snapshotTime
    if (jobs.every(hasExpired)) return 'expired'
    if (flow?.obstacle) return { skipped: flow.obstacle }
    for (const job of jobs) {
      const held = job.policy === 'key_strict_fifo' ? this.#heldKeys.get(keyOf(job)) : undefined
      if (held) return { skipped: held }
      if (hasExpired(job)) return { skipped: `the retention of job ${job.id} has ended` }
    }
    return undefined
  }

  #holdKey(job: Keyed, reason: string): void {
    if (job.policy === 'key_strict_fifo' && !this.#heldKeys.has(keyOf(job))) this.#heldKeys.set(keyOf(job), reason)
  }

  async #send(job: JobRow): Promise<Outcome> {
    const { created, reason, existing_id } = await this.#batcher.send(queueId(job.name), toJobInput(job))
    if (created) return 'imported'
    if (reason === 'duplicate_id') return 'present'
    return {
      skipped: `the queue's policy does not allow it beside job ${existing_id}; import again after that one has run`
    }
  }

  async #sendFlow(flow: Flow, members: JobRow[]): Promise<Outcome> {
    const jobs = members.map((job) => {
      const ref = labelOf(job.name, job.id)
      return { ...toJobInput(job), ref, queue: queueId(job.name), depends_on: flow.parents.get(ref) }
    })
    try {
      await sendWithFallback(this.#connection, (adapt) => {
        const body = { jobs: jobs.map(adapt) }
        return this.#connection.request('POST', '/jobs:flow', { body, idempotent: true })
      })
      return 'imported'
    } catch (error) {
      if (!hasCode(error, 'job_conflict')) throw error
      // An interrupted import may have stored the flow without recording it.
      const { name, id } = members[0]!
      if (await unless(['job_not_found'], this.#connection.request('GET', `${queuePath(name)}/jobs/${id}`)))
        return 'present'
      throw error
    }
  }
}

function keyOf(job: Keyed): string {
  return `${job.name} ${job.singleton_key}`
}

function toJobInput(job: JobRow): JobInput {
  const start = new Date(job.start_after)
  // pg-boss counts a retry when it starts, so a job that has run has used one more attempt than it shows.
  const attemptsUsed = job.retry_count + Number(job.started_on !== null)
  return {
    // Explicit nulls keep the job from inheriting settings that its queue got after it was sent.
    ...toChangedSettings({
      ...settingsOf(job),
      retryLimit: Math.max(job.retry_limit - attemptsUsed, 0),
      retentionSeconds: Math.max((Date.parse(job.keep_until) - start.getTime()) / 1000, 1)
    }),
    id: job.id,
    data: job.data,
    priority: job.priority,
    start_at: start.toISOString(),
    trace_context: withinLimits(job.trace_context ?? {}),
    singleton_key: job.singleton_key || undefined,
    group: job.group_id ? { id: job.group_id, tier: job.group_tier ?? undefined } : undefined
  }
}
