/** Turns a worker's stored settlements into events and log lines. Those of one job keep their order. */

import { now } from '../base/clock.js'
import { errorText } from '../base/error-text.js'
import { TRY_TIMEOUT_MS } from '../http/retry.js'
import type { ActiveJob } from '../wire/types.js'
import type { WorkerKind } from './attempt.js'
import type { Lease } from './lease.js'

const LOGGED_ERROR_LENGTH_MAX = 500

/** With `logsFailures`, each failed attempt also writes a line to stderr. */
export function announcer(logsFailures: boolean): WorkerKind<ActiveJob>['announce'] {
  /** The failures that wait for the server to say whether their job runs again, by job ID. */
  const pending = new Map<string, Promise<void>>()
  return (
    { session: { listeners }, report, loop },
    lease,
    { verb, output, reason: error, stepFailure },
    durationMs
  ) => {
    const hasFailed = verb === 'fail' || verb === 'terminal'
    if (listeners.isEmpty && !(hasFailed && logsFailures)) return
    const { job } = lease
    const track = (running: Promise<unknown> | undefined) => running && loop?.onListening(running)
    const earlier = pending.get(job.id)
    if (verb === 'complete') {
      const emit = () => track(listeners.emit('completed', { job, output, durationMs }, report))
      return earlier ? earlier.then(emit) : Promise.resolve(emit())
    }
    if (!hasFailed) return
    const announcing: Promise<void> = Promise.all([verb === 'fail' && runsAgain(lease), earlier])
      .then(([retried]) => {
        track(listeners.emit(retried ? 'retried' : 'failed', { job, error, durationMs }, report))
        if (logsFailures) console.error(failureLine(lease, retried, error, stepFailure?.name))
      })
      .catch(report)
      .finally(() => pending.get(job.id) === announcing && pending.delete(job.id))
    pending.set(job.id, announcing)
    return announcing
  }
}

/** A job with retries left ends if its `stately` key has another retry, or after a cancel with `finishActive`. */
async function runsAgain(lease: Lease<ActiveJob>): Promise<boolean> {
  const { retryCount, retryLimit } = lease.job
  if (lease.requests.isRefunded) return true
  const hasRetries = retryCount < retryLimit
  // A lost response may have reported a refund.
  if (!hasRetries && !lease.requests.isUncertain) return false
  const job = await lease.requests.read(now() + TRY_TIMEOUT_MS).catch(() => undefined)
  if (!job) return hasRetries
  return job.retry_count !== retryCount || (job.state !== 'failed' && job.state !== 'cancelled')
}

function failureLine(
  { job: { queue, id, retryCount, retryLimit }, requests }: Lease<ActiveJob>,
  retried: boolean,
  error: unknown,
  step?: string
): string {
  const [own = '', ...causes] = (errorText(error) ?? 'no message').split('\nCaused by: ')
  // Libraries such as Drizzle and fetch give the reason only in the cause.
  const text = [own, ...causes.slice(-1)].map(headingOf).join('; caused by ')
  const attempt = `attempt ${retryCount + 1} of ${retryLimit + 1}`
  const fate = retried ? 'will be retried' : 'will not be retried'
  const refund = requests.isRefunded ? ' without using a retry, because of an outage' : ''
  const place = step === undefined ? '' : ` at step ${JSON.stringify(step)}`
  return `millpond: task ${queue}: job ${id} failed${place} in ${attempt} and ${fate}${refund}: ${text}`
}

/** Returns an error's text without its stack, as one bounded line. */
function headingOf(text: string): string {
  const [heading = ''] = text.split(/\n\s+at /)
  const characters = Array.from(heading.replace(/[\s\p{Cc}\p{Bidi_Control}]+/gu, ' '))
  return characters.slice(0, LOGGED_ERROR_LENGTH_MAX).join('')
}
