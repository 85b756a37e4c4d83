/** Sends the reports of one client. */

import { now } from '../base/clock.js'
import type { Connection } from '../http/connection.js'
import { TRY_TIMEOUT_MS } from '../http/retry.js'
import { jobQueuePath } from '../wire/paths.js'

/** Half of the shared connections, so that reports cannot hold up heartbeats and settlements. */
const IN_FLIGHT_MAX = 32

export class ReportChannel {
  /** When a report was last stored while others waited for their turn. */
  advancedAt = -Infinity
  readonly #connection: Connection
  readonly #waiting: (() => void)[] = []
  #free = IN_FLIGHT_MAX

  constructor(connection: Connection) {
    this.#connection = connection
  }

  get hasBacklog(): boolean {
    return this.#waiting.length > 0
  }

  /** Waits for a turn, and then tries once to send what `takeBody` returns, if anything. */
  async send(queue: string, takeBody: () => object | undefined): Promise<{ stream_full?: boolean } | undefined> {
    if (this.#free > 0) this.#free -= 1
    else await new Promise<void>((resolve) => this.#waiting.push(resolve))
    try {
      const body = takeBody()
      if (!body) return undefined
      const path = `${jobQueuePath(queue)}:report`
      const request = { body, deadline: now() + TRY_TIMEOUT_MS, retry: false, untraced: true }
      const response = await this.#connection.request<object>('POST', path, request)
      if (this.hasBacklog) this.advancedAt = now()
      return response
    } finally {
      const next = this.#waiting.shift()
      if (next) next()
      else this.#free += 1
    }
  }
}
