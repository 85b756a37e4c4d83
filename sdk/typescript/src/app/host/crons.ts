/** Runs the `scheduled` handler. The server sends one job per occurrence, so one host runs it, and only once. */

import { sleep, untilAborted } from '../../base/clock.js'
import { messageOf, MillpondError } from '../../base/errors.js'
import { STOP_MARGIN_MS } from '../../http/retry.js'
import { JobQueue } from '../../queues/job-queue.js'
import type { ActiveJob } from '../../wire/types.js'
import { SnoozeError } from '../../worker/delays.js'
import { nativeTracing, Session } from '../../worker/session.js'
import type { Worker } from '../../worker/worker.js'
import { CRON_TIMEOUT_MS, cronQueue, isCurrent, syncSchedules, type CronJob, type Triggers } from '../schedules.js'
import type { ConsumerContext } from './consumer.js'

const MINUTE_MS = 60_000
const RETRY_MS = 1000
/** Restores a schedule that was deleted by hand, or by a deploy that was interrupted. */
const SYNC_INTERVAL_MS = 60_000
/** Each run in flight has a thread. */
const RUNS_MAX = 16
/** How long an occurrence waits for an app that fails to wake. Without a limit, such occurrences would pile up. */
const WAKE_TIMEOUT_MS = 60 * MINUTE_MS

/** Resolves once the version is retired and its runs have ended. */
export async function runCrons(context: ConsumerContext, triggers: Triggers): Promise<void> {
  const { api, retired, abandoned, log } = context
  const hasCrons = triggers.crons.length > 0
  let worker: Worker | undefined
  let logged = new Set<string>()
  while (!retired.aborted) {
    let problems: string[]
    let pauseMs = SYNC_INTERVAL_MS
    try {
      if (worker && !(await isCurrent(api, triggers, retired))) problems = []
      else problems = await syncSchedules(api, triggers, retired)
      if (!hasCrons) return
      worker ??= await startWorker(context, triggers)
    } catch (error) {
      // The host's poll reports outages.
      const isOutage = error instanceof MillpondError && error.retryable
      if (!hasCrons && !isOutage) return
      problems = isOutage || retired.aborted ? [] : [`cannot schedule the cron triggers: ${messageOf(error)}`]
      if (isOutage) pauseMs = RETRY_MS
    }
    for (const problem of problems) if (!logged.has(problem)) log(problem)
    logged = new Set(problems)
    await sleep(pauseMs, retired)
  }
  // Abandoning ends the threads. The margin lets their runs be stored as failed, so that no host repeats them.
  const hurry = () => void worker?.stop({ timeoutMs: STOP_MARGIN_MS })
  if (abandoned.aborted) hurry()
  abandoned.addEventListener('abort', hurry)
  await worker?.stop({ timeoutMs: CRON_TIMEOUT_MS })
}

/** Resolves with nothing if the version is retired first, because a start waits for a server that is down. */
async function startWorker(context: ConsumerContext, triggers: Triggers): Promise<Worker | undefined> {
  const { api, retired, log } = context
  const session = new Session(api.connection, nativeTracing(api.connection, false))
  const onError = (error: unknown) => {
    if (!(error instanceof MillpondError && error.retryable)) log(`cron triggers: ${messageOf(error)}`)
  }
  retired.throwIfAborted()
  const starting = new JobQueue<CronJob | null>(session, cronQueue(triggers)).work(
    (job, { signal }) => run(context, triggers, job, signal),
    { concurrency: RUNS_MAX, onError }
  )
  const worker = await untilAborted(retired, starting)
  if (!worker) starting.then((late) => late.stop()).catch(() => {})
  return worker
}

async function run(
  { api, pool, parking, retired, log, redact }: ConsumerContext,
  triggers: Triggers,
  job: ActiveJob<CronJob | null>,
  signal: AbortSignal
): Promise<{ skipped: string } | undefined> {
  const cron = job.data?.cron ?? ''
  if (retired.aborted) throw new SnoozeError({ delayMs: RETRY_MS })
  if (!triggers.crons.includes(cron)) {
    // The trigger can belong to a version that this host is about to switch to.
    if (!(await isCurrent(api, triggers))) throw new SnoozeError({ delayMs: RETRY_MS })
    return { skipped: 'the current version does not have this trigger' }
  }
  const thread = pool.take()
  const end = () => thread.end(messageOf(signal.reason))
  signal.addEventListener('abort', end)
  let failure: string | undefined
  let started = false
  try {
    await thread.loaded
    // Occurrences are on the minute, and the server sends no job that is more than a minute late.
    const scheduledTime = Math.floor(job.createTime.getTime() / MINUTE_MS) * MINUTE_MS
    started = true
    const call = thread.call('scheduled', { cron, scheduledTime })
    parking?.hold(call)
    failure = await call
  } catch (error) {
    failure = messageOf(error)
  } finally {
    signal.removeEventListener('abort', end)
    pool.put(thread)
  }
  if (failure === undefined) return undefined
  const ageMs = Date.now() - job.createTime.getTime()
  if (parking && !started && (ageMs < WAKE_TIMEOUT_MS || retired.aborted)) {
    log(`cron trigger ${JSON.stringify(cron)} is postponed: ${failure}`)
    // Waiting for as long as the job has existed doubles the delay each time.
    throw new SnoozeError({ delayMs: Math.min(Math.max(ageMs, RETRY_MS), MINUTE_MS) })
  }
  log(`cron trigger ${JSON.stringify(cron)} failed: ${failure}`)
  throw new Error(redact(failure))
}
