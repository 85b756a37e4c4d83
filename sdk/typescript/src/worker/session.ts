/** What the handles and workers of one client share. */

import { canonicalJobId } from '../base/ids.js'
import { TransientMap } from '../base/transient-map.js'
import type { Connection } from '../http/connection.js'
import { JobBatcher } from '../send/batching.js'
import { Listeners } from '../send/events.js'
import { Chains } from '../send/middleware.js'
import { Instrumentation } from '../tracing/instrumentation.js'
import { ReportChannel } from './report-channel.js'
import type { LeasedJob } from './settlement.js'
import { StepChannel } from './steps/channel.js'
import { Watchers } from './watcher.js'

/** Returns the instrumentation of the native client. */
export function nativeTracing(connection: Connection, enabled: boolean): Instrumentation {
  const { address, port } = connection.peer
  return new Instrumentation({
    system: 'millpond',
    enabled,
    propagates: true,
    attributes: { 'server.address': address, ...(port && { 'server.port': port }) },
    retryCountAttribute: 'millpond.job.retry_count',
    linksToParent: true
  })
}

/** What calls outside an attempt can do with its `Lease`. */
export interface RunningLease {
  readonly queue: string
  readonly job: LeasedJob
  confirm(): Promise<boolean>
  beginCommit(): void
  noteSettled(by: 'application' | 'handler'): void
  sendReports(): Promise<void> | undefined
  flushReports(): Promise<unknown> | undefined
  giveUp(): void
}

/** What a drain needs from any worker of its client, which may hold a place in the same named limit. */
export interface Peer {
  readonly queue: string
  readonly holdsJobs: boolean
  readonly isFetching: boolean
  /** Increases with each fetch that may have leased a job. */
  readonly activity: number
}

export class Session {
  readonly connection: Connection
  readonly batcher: JobBatcher
  readonly watchers: Watchers
  readonly reports: ReportChannel
  readonly steps: StepChannel
  readonly tracing: Instrumentation
  readonly middleware = new Chains()
  readonly listeners = new Listeners()
  readonly workers = new Set<{ stop(options?: { timeoutMs?: number }): Promise<void> }>()
  /** The same workers, as a drain sees them. */
  readonly peers = new Set<Peer>()
  /** The IDs of the jobs that a test has released only to replay them. */
  readonly replays = new Set<string>()
  /** The leases of running attempts, by job ID. */
  readonly leases = new TransientMap<string, RunningLease>()
  readonly #queuesWithIgnoredResult = new Set<string>()

  constructor(connection: Connection, tracing = nativeTracing(connection, false)) {
    this.tracing = tracing
    this.connection = connection
    this.batcher = new JobBatcher(connection)
    this.watchers = new Watchers(connection)
    this.reports = new ReportChannel(connection)
    this.steps = new StepChannel(connection)
  }

  /** Notes that the application ends these jobs itself, so that their workers do not report lost leases. */
  noteSettled(queue: string, jobs: readonly { id: string; leaseGeneration?: string }[]): void {
    if (this.leases.size === 0) return
    for (const job of jobs) {
      const lease = this.leases.get(canonicalJobId(job.id))
      if (lease?.queue !== queue) continue
      // The handler of an earlier attempt can still be running.
      if (job.leaseGeneration !== undefined && job.leaseGeneration !== lease.job.leaseGeneration) continue
      lease.noteSettled(job === lease.job ? 'handler' : 'application')
    }
  }

  /** Notes that a handler's result came after its own completion. Returns whether that is the first on this queue. */
  noteIgnoredResult(queue: string): boolean {
    const isFirst = !this.#queuesWithIgnoredResult.has(queue)
    this.#queuesWithIgnoredResult.add(queue)
    return isFirst
  }

  /** Sends what the handlers of these jobs have reported, if anything. The server refuses that once a job is settled. */
  sendReports(jobs: readonly { id: string }[]): Promise<unknown> | undefined {
    const sending = jobs.flatMap(({ id }) => this.leases.get(canonicalJobId(id))?.sendReports() ?? [])
    return sending.length > 0 ? Promise.all(sending) : undefined
  }

  /** Waits for the sends made so far, and until abandoned fetches are reported. */
  async drain(): Promise<void> {
    await Promise.all([this.batcher.drain(), this.watchers.drain()])
  }
}
