/** What the handles and workers of one client share. */

import { JobBatcher } from './batching.js'
import type { Connection } from './connection.js'
import type { Lease } from './lease.js'
import { ReportChannel } from './reporter.js'
import { Watchers } from './watcher.js'
import type { Worker } from './worker.js'

export class Session {
  readonly connection: Connection
  readonly batcher: JobBatcher
  readonly watchers: Watchers
  readonly reports: ReportChannel
  readonly workers = new Set<Worker>()
  /** The leases of running attempts, by job ID. */
  readonly leases = new Map<string, Lease>()

  constructor(connection: Connection) {
    this.connection = connection
    this.batcher = new JobBatcher(connection)
    this.watchers = new Watchers(connection)
    this.reports = new ReportChannel(connection)
  }

  /** Notes that the application ends these jobs itself, so that their workers do not report lost leases. */
  noteSettled(queue: string, jobs: readonly { id: string }[]): void {
    if (this.leases.size === 0) return
    for (const job of jobs) {
      const lease = this.leases.get(job.id.toLowerCase())
      if (lease?.queue !== queue) continue
      lease.settledByApplication = true
      lease.settledByHandler ||= job === lease.job
    }
  }

  /** Waits for the sends made so far, and until abandoned fetches are reported. */
  async drain(): Promise<void> {
    await Promise.all([this.batcher.drain(), this.watchers.drain()])
  }
}
