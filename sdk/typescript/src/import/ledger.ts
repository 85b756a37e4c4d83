/**
 * The record of what earlier imports have copied. The source keeps its rows, and an imported job is deleted some
 * time after it has run, so without this record a later import would run it again.
 *
 * Entries are stored in batches, as cancelled jobs that are kept forever in a queue of their own.
 */

import { unless } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import type { Connection } from '../http/connection.js'
import { LEDGER_QUEUE } from '../pg-boss/names.js'
import { IMPORTED_AT } from '../pg-boss/old-tables.js'
import { collect } from '../pg-boss/paging.js'
import type { Job } from '../wire/generated.js'
import { jobQueuePath } from '../wire/paths.js'

const PATH = jobQueuePath(LEDGER_QUEUE)

export class Ledger {
  readonly #connection: Connection
  readonly #earlier: Set<string>
  #unsaved: string[] = []

  static async open(connection: Connection): Promise<Ledger> {
    const create = { query: { queue_id: LEDGER_QUEUE }, body: { delete_after: '0s' }, idempotent: true }
    await unless(['queue_already_exists'], connection.request('POST', '/jobQueues', create))
    const batches = await collect<'jobs', Job>('jobs', (body) =>
      connection.request('POST', `${PATH}:find`, { body, idempotent: true })
    )
    return new Ledger(connection, new Set(batches.flatMap((batch) => batch.data as string[])))
  }

  private constructor(connection: Connection, earlier: Set<string>) {
    this.#connection = connection
    this.#earlier = earlier
  }

  has(entry: string): boolean {
    return this.#earlier.has(entry)
  }

  add(entry: string): void {
    this.#unsaved.push(entry)
  }

  async save(): Promise<void> {
    const [id, data] = [newJobId(), this.#unsaved]
    if (data.length === 0) return
    this.#unsaved = []
    await this.#connection.request('POST', `${PATH}:send`, { body: { jobs: [{ id, data }] }, idempotent: true })
    await this.#connection.request('POST', `${PATH}:cancel`, { body: { jobs: [{ id }] }, idempotent: true })
  }

  /** Records a finished import, after which `start()` warns only of jobs that are newer than its snapshot. */
  async finish(snapshotTime: Date): Promise<void> {
    const body = { annotations: { [IMPORTED_AT]: snapshotTime.toISOString() } }
    await this.#connection.request('PATCH', PATH, { body, idempotent: true })
  }
}
