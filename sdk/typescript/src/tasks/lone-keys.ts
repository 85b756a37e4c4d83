/** Warns once per task of a `singletonKey` that has no effect. */

import { warn } from '../base/connect-options.js'
import { MillpondError } from '../base/errors.js'
import type { Connection } from '../http/connection.js'
import { isRecording } from '../http/recording.js'
import type { InTransaction } from '../transactions/index.js'
import { Transaction } from '../transactions/transaction.js'
import type * as wire from '../wire/generated.js'
import { jobQueuePath } from '../wire/paths.js'
import type * as T from '../wire/types.js'

const LOOKUP_TIMEOUT_MS = 5000

type Call = InTransaction & T.RequestTimeout

export class LoneKeys {
  readonly #connection: Connection
  readonly #checked = new Set<string>()

  constructor(connection: Connection) {
    this.#connection = connection
  }

  /** Checks jobs that have been sent. Returns no promise unless it has to read the queue's policy. */
  noteSent(queue: string, jobs: readonly T.SendOptions[], call: Call): Promise<void> | undefined {
    if (!jobs.some(hasLoneKey) || this.#checked.has(queue) || isRecording()) return undefined
    this.#checked.add(queue)
    return this.#check(queue, call)
  }

  async #check(queue: string, call: Call): Promise<void> {
    let stored: wire.JobQueue
    try {
      stored = await this.#read(queue, call)
    } catch (error) {
      // The jobs are stored, and a sender's key need not allow reads.
      if (error instanceof MillpondError) return
      throw error
    }
    if (stored.spec.policy !== 'standard') return
    const message =
      `task ${queue}: singletonKey prevents no duplicates, because the queue's policy is standard; ` +
      'use dedupKey, add throttleMs or debounceDelayMs, or declare another policy'
    warn(await this.#connection.route(), message, { type: 'singleton_key', queue })
  }

  /** Asks the server, because another program can have declared the policy. A send with `db` has cached the queue. */
  #read(queue: string, { db, requestTimeoutMs }: Call): Promise<wire.JobQueue> {
    const timeoutMs = Math.min(LOOKUP_TIMEOUT_MS, requestTimeoutMs ?? this.#connection.requestTimeoutMs ?? Infinity)
    if (db) return new Transaction(this.#connection, db, timeoutMs).queue(queue)
    const deadline = this.#connection.deadline(timeoutMs)
    return this.#connection.request('GET', jobQueuePath(queue), { deadline, retry: false })
  }
}

function hasLoneKey({ singletonKey, throttleMs, debounceDelayMs }: T.SendOptions): boolean {
  return Boolean(singletonKey) && throttleMs === undefined && debounceDelayMs === undefined
}
