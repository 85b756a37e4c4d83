/** Turns a worker's stored settlements into events and log lines. Those of one job keep their order. */

import { now } from '../base/clock.js'
import { errorText } from '../base/error-text.js'
import type { Holder, Lease, Settlement } from './lease.js'
import { TRY_TIMEOUT_MS } from '../http/retry.js'
import type { ActiveJob } from '../wire/types.js'

const LOGGED_ERROR_LENGTH_MAX = 500

export class Announcer {
  readonly #holder: Holder
  readonly #logsFailures: boolean
  /** The failures that wait for the server to say whether their job runs again, by job ID. */
  readonly #pending = new Map<string, Promise<void>>()
  readonly #report = (error: unknown) => this.#holder.report(error)

  constructor(holder: Holder, logsFailures: boolean) {
    this.#holder = holder
    this.#logsFailures = logsFailures
  }

  wants({ verb }: Settlement): boolean {
    if (verb !== 'complete' && verb !== 'fail' && verb !== 'terminal') return false
    return (this.#logsFailures && verb !== 'complete') || !this.#holder.session.listeners.isEmpty
  }

  async announce(lease: Lease<ActiveJob>, settlement: Settlement, durationMs: number): Promise<void> {
    const { job } = lease
    const { listeners } = this.#holder.session
    const earlier = this.#pending.get(job.id)
    if (settlement.verb === 'complete') {
      if (earlier) await earlier
      return listeners.emit('completed', { job, output: settlement.output, durationMs }, this.#report)
    }
    const error = settlement.reason
    const announcing = Promise.all([settlement.verb === 'fail' && runsAgain(lease), earlier])
      .then(([retried]) => {
        listeners.emit(retried ? 'retried' : 'failed', { job, error, durationMs }, this.#report)
        if (this.#logsFailures) console.error(failureLine(job, retried, error))
      })
      .catch(this.#report)
    this.#pending.set(job.id, announcing)
    await announcing
    if (this.#pending.get(job.id) === announcing) this.#pending.delete(job.id)
  }
}

/** A job with retries left ends if its `stately` key has another retry, or after a cancel with `finishActive`. */
async function runsAgain(lease: Lease<ActiveJob>): Promise<boolean> {
  const { retryCount, retryLimit } = lease.job
  if (retryCount >= retryLimit) return false
  // If the job cannot be read, its retry limit decides.
  const job = await lease.read(now() + TRY_TIMEOUT_MS).catch(() => undefined)
  return job?.retry_count !== retryCount || (job.state !== 'failed' && job.state !== 'cancelled')
}

function failureLine({ queue, id, retryCount, retryLimit }: ActiveJob, retried: boolean, error: unknown): string {
  const [own = '', ...causes] = (errorText(error) ?? 'no message').split('\nCaused by: ')
  // Libraries such as Drizzle and fetch give the reason only in the cause.
  const text = [own, ...causes.slice(-1)].map(headingOf).join('; caused by ')
  const attempt = `attempt ${retryCount + 1} of ${retryLimit + 1}`
  const fate = retried ? 'will be retried' : 'will not be retried'
  return `millpond: task ${queue}: job ${id} failed in ${attempt} and ${fate}: ${text}`
}

/** Returns an error's text without its stack, as one bounded line. */
function headingOf(text: string): string {
  const [heading = ''] = text.split(/\n\s+at /)
  const characters = Array.from(heading.replace(/[\s\p{Cc}\p{Bidi_Control}]+/gu, ' '))
  return characters.slice(0, LOGGED_ERROR_LENGTH_MAX).join('')
}
