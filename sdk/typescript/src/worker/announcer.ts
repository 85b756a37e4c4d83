/** Turns a worker's starts and stored settlements into events and log lines. Those of one job keep their order. */

import { now } from '../base/clock.js'
import { errorText } from '../base/error-text.js'
import { messageOf, MillpondError } from '../base/errors.js'
import { TRY_TIMEOUT_MS } from '../http/retry.js'
import type { ActiveJob } from '../wire/types.js'
import type { Attempt, WorkerKind } from './attempt.js'
import type { Lease } from './lease.js'
import type { Owner } from './owner.js'
import type { FailedTry } from './settlement.js'

const LOGGED_ERROR_LENGTH_MAX = 500

/** The `started` events that wait for those of an earlier run. The other events of their own run wait for them. */
const delayedStarts = new WeakMap<ActiveJob, Promise<void>>()
/** The last run of each job that has had a `started` event, until it is settled and announced. */
const lastRuns = new Map<string, { lease: Lease<ActiveJob>; settled: Promise<void> }>()

/** Emits `started` for each job of a handler's call, unless a test only replays it. */
export function announceStart({ owner, settled }: Attempt<ActiveJob>, leases: Lease<ActiveJob>[]): void {
  const { listeners, replays } = owner.session
  const isReplay = replays.size > 0 && leases.some(({ job }) => replays.delete(job.id))
  if (!listeners.has('started', owner.queue)) return
  for (const lease of leases) {
    const { job } = lease
    const emit = () => {
      if (isReplay) return
      const running = listeners.emit('started', { job }, owner.report)
      if (running) owner.loop?.onListening(running)
    }
    // The fetch of a retry can overtake the response to the failure before it.
    const earlier = lastRuns.get(job.id)
    if (earlier && ['settling', 'stored'].includes(earlier.lease.state.name))
      delayedStarts.set(job, earlier.settled.then(emit))
    else emit()
    lastRuns.set(job.id, { lease, settled })
    void settled.then(() => lastRuns.get(job.id)?.lease === lease && lastRuns.delete(job.id))
  }
}

/** With `logsFailures`, each failed attempt also writes a line to stderr. */
export function announcer(logsFailures: boolean): WorkerKind<ActiveJob>['announce'] {
  /** The failures that wait for the server to say whether their job runs again, by job ID. */
  const pending = new Map<string, Promise<void>>()
  return (
    { session: { listeners }, queue, report, loop },
    lease,
    { verb, output, reason: error, stepFailure, hasDeparted },
    durationMs
  ) => {
    const hasFailed = verb === 'fail' || verb === 'terminal'
    const isHeard = hasFailed
      ? logsFailures || hasDeparted || listeners.has('retried', queue) || listeners.has('failed', queue)
      : listeners.has('completed', queue)
    if (!isHeard) return delayedStarts.get(lease.job)
    const { job } = lease
    const track = (running: Promise<unknown> | undefined) => running && loop?.onListening(running)
    const earlier = delayedStarts.get(job) ?? pending.get(job.id)
    if (verb === 'complete') {
      const emit = () => track(listeners.emit('completed', { job, output, durationMs }, report))
      return earlier ? earlier.then(emit) : Promise.resolve(emit())
    }
    if (!hasFailed) return delayedStarts.get(job)
    const announcing: Promise<void> = Promise.all([verb === 'fail' && runsAgain(lease, hasDeparted), earlier])
      .then(([retried]) => {
        if (retried && hasDeparted) return report(waitingForRelease(job, error))
        track(listeners.emit(retried ? 'retried' : 'failed', { job, error, durationMs }, report))
        if (logsFailures) console.error(failureLine(lease, retried, error, stepFailure?.name))
      })
      .catch(report)
      .finally(() => pending.get(job.id) === announcing && pending.delete(job.id))
    pending.set(job.id, announcing)
    return announcing
  }
}

/** Announces a failed try of a workflow's step as `announcer` does a failed attempt. */
export function announceRetry({ session, report, loop }: Owner, job: ActiveJob, failed: FailedTry): void {
  const { name, tries, error, durationMs, isLogged } = failed
  const emit = () => session.listeners.emit('retried', { job, error, durationMs, step: name }, report)
  const running = delayedStarts.get(job)?.then(emit) ?? emit()
  if (running) loop?.onListening(running)
  if (!isLogged) return
  const subject = `job ${job.id} failed at step ${JSON.stringify(name)} in try ${tries}`
  console.error(`millpond: task ${job.queue}: ${subject} and will be retried: ${summaryOf(error)}`)
}

function waitingForRelease({ id }: ActiveJob, departure: unknown): MillpondError {
  const message = `job ${id} waits up to ten minutes for another release: ${messageOf(departure)}`
  return new MillpondError('invalid_state', message, { value: id, cause: departure })
}

/** A job with retries left ends if its `stately` key has another retry, or after a cancel with `finishActive`. */
async function runsAgain(lease: Lease<ActiveJob>, hasDeparted = false): Promise<boolean> {
  const { retryCount, retryLimit } = lease.job
  if (lease.requests.isRefunded) return true
  const hasRetries = retryCount < retryLimit || hasDeparted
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
  const attempt = `attempt ${retryCount + 1} of ${retryLimit + 1}`
  const fate = retried ? 'will be retried' : 'will not be retried'
  const refund = requests.isRefunded ? ' without using a retry, because of an outage' : ''
  const place = step === undefined ? '' : ` at step ${JSON.stringify(step)}`
  return `millpond: task ${queue}: job ${id} failed${place} in ${attempt} and ${fate}${refund}: ${summaryOf(error)}`
}

function summaryOf(error: unknown): string {
  const [own = '', ...causes] = (errorText(error) ?? 'no message').split('\nCaused by: ')
  // Libraries such as Drizzle and fetch give the reason only in the cause.
  return [own, ...causes.slice(-1)].map(headingOf).join('; caused by ')
}

/** Returns an error's text without its stack, as one bounded line. */
function headingOf(text: string): string {
  const [heading = ''] = text.split(/\n\s+at /)
  const characters = Array.from(heading.replace(/[\s\p{Cc}\p{Bidi_Control}]+/gu, ' '))
  return characters.slice(0, LOGGED_ERROR_LENGTH_MAX).join('')
}
