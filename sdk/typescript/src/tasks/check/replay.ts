/** Replays one waiting job as a worker would resume it, and returns what would stop it. */

import { until } from '../../base/clock.js'
import { isObject, messageOf, TerminalError } from '../../base/errors.js'
import { briefError, fieldOf, isError, redactText, storedError } from '../../base/stored-error.js'
import { isTransient } from '../../http/connection.js'
import { readOutcomes } from '../../queues/calls/requests.js'
import { decodingErrorOf, type WorkContext } from '../../queues/handler.js'
import { JobBatch } from '../../queues/job-batches/handle.js'
import { readParentOutputs } from '../../queues/relatives.js'
import { failureOf } from '../../wire/failure.js'
import { jobPath } from '../../wire/paths.js'
import type { ActiveJob, Job } from '../../wire/types.js'
import { RetryAfterError, SnoozeError } from '../../worker/delays.js'
import type { Session } from '../../worker/session.js'
import { diagnosisOf, SuspendedError, type Diagnosis } from '../../worker/steps/errors.js'
import { HandlerSteps } from '../../worker/steps/handler-steps.js'
import { checkJournalDecoded } from '../../worker/steps/journal.js'
import { ReadOnlyJournal } from '../../worker/steps/read-only.js'
import type { StoredJournal } from '../../worker/steps/types.js'
import type { Task } from '../task.js'

/** The time for a replay, beyond twice that for which the job is known to linger. It covers the grace of a departure. */
const REPLAY_TIMEOUT_MS = 60_000

/** The errors with which a workflow ends or postpones its job on purpose. */
const INTENDED = [TerminalError, RetryAfterError, SuspendedError]

export interface Finding {
  cause: Diagnosis['cause'] | 'input' | 'undeclared' | 'lower_version' | 'task' | 'error' | 'unreadable'
  step?: string | undefined
  /** The message of the error behind it. */
  detail?: string | undefined
}

/** Rejects if the job cannot be read or decoded, its schema or middleware throws, or the replay times out. */
export async function replay(session: Session, task: Task<never>, read: Job): Promise<Finding | undefined> {
  const job: ActiveJob = { ...read, state: 'active', leaseGeneration: '0', resumed: true }
  const stored = await readReplayable(session, job)
  const journal = openJournal(session, task, job, stored)
  const steps = new HandlerSteps(() => journal, stored)
  const context = contextOf(session, journal, steps)
  let refusal: Error | undefined
  const postpone = (_job: ActiveJob, _context: object, cause: Error) => {
    refusal = cause
    return Promise.resolve(undefined)
  }
  let hasSnoozed = false
  const attempt = async () => {
    try {
      return await task.attempt({ postpone }, job, context, steps)
    } catch (error) {
      // A worker refuses a snooze even if its cause is the error of a step, which `ownError` leaves out.
      hasSnoozed = error instanceof SnoozeError
      throw error
    }
  }
  // Middleware sees a suspension, whatever is found.
  const handle = () => steps.run(attempt).catch((error: unknown) => journal.decide(error))
  const running = session.middleware.attempt.run({ job, jobs: [job], signal: journal.signal }, handle)
  try {
    await until(journal.deadline, running)
    if (refusal) return { cause: 'input', detail: refusal.message }
    journal.throwIfEnded()
    return undefined
  } catch (error) {
    if (error !== journal.replayEnd) return findingOf(error, journal)
    // After an abort, what the handler throws can be a reaction to the check itself.
    if (journal.signal.aborted) return undefined
    if (hasSnoozed) return { cause: 'refusal', detail: 'a snooze must be thrown inside a step' }
    return thrownBy(steps, journal, read)
  } finally {
    journal.decide(journal.replayEnd)
    steps.halt(journal.replayEnd)
    journal.abort(journal.replayEnd)
  }
}

async function readReplayable(session: Session, job: ActiveJob): Promise<StoredJournal> {
  const undecoded = decodingErrorOf(job)
  if (undecoded) throw undecoded
  const stored = await session.steps.read(job.queue, job.id)
  const values = [job.data, ...stored.steps.map(({ result }) => result)]
  if (values.some((value) => isObject(value) && value.$hidden === true)) throw new Error('the key hides payloads')
  checkJournalDecoded(stored)
  return stored
}

function openJournal({ connection }: Session, task: Task<never>, job: ActiveJob, stored: StoredJournal) {
  const ownTimeoutMs = Math.min(task.settings.worker.timeoutMs ?? Infinity, job.expireInMs)
  return new ReadOnlyJournal({
    job,
    steps: stored.steps,
    readOutcomes: (step, state) =>
      readOutcomes(jobPath(job.queue, job.id), step, state, (path, query) =>
        connection.request('GET', path, { query })
      ),
    hidesValues: connection.codec !== undefined,
    timeoutMs: Math.min(ownTimeoutMs, REPLAY_TIMEOUT_MS + 2 * (stored.lingerMs ?? 0))
  })
}

function contextOf(session: Session, journal: ReadOnlyJournal, steps: HandlerSteps): WorkContext {
  const { job, signal, replayEnd } = journal
  const { batchId, batchCounts: counts } = job
  return {
    ...{ ...steps.calls, progress() {}, log() {}, emit() {} },
    signal,
    parentOutputs: () => readParentOutputs(session.connection, job),
    batch: batchId === undefined ? undefined : new JobBatch(session, batchId, { counts }),
    failure: failureOf(job),
    // It rejects, so that the application rolls its own writes back.
    async complete() {
      await steps.untilAllAsked()
      journal.abort(replayEnd)
      throw replayEnd
    }
  }
}

/** Returns the error of a workflow that has asked for every stored step. Rethrows an outage. */
function thrownBy({ ownError }: HandlerSteps, { hidesValues }: ReadOnlyJournal, job: Job): Finding | undefined {
  if (!ownError) return undefined
  const { reason } = ownError
  if (INTENDED.some((type) => reason instanceof type)) return undefined
  if (isTransient(reason)) throw reason
  if (alreadyFailsWith(job, reason)) return undefined
  const name = isError(reason) ? reason.name : typeof reason
  return { cause: 'error', detail: hidesValues ? name : `${name}: ${redactText(messageOf(reason))}` }
}

/**
 * Returns whether the deployed code has just failed the job with this error. The state `retry` alone does not show
 * that: it outlasts later suspensions, and a manual retry or a suspension under `key_strict_fifo` also sets it.
 */
function alreadyFailsWith({ state, waitingFor, output }: Job, reason: unknown): boolean {
  if (state !== 'retry' || waitingFor) return false
  // A worker stores the brief form if the server refuses the whole error.
  const stored = briefError(output)
  const thrown = briefError(storedError(reason))
  return stored !== undefined && ['name', 'message'].every((name) => fieldOf(stored, name) === fieldOf(thrown, name))
}

/** Rethrows an error that is neither a departure nor a refusal. */
function findingOf(error: unknown, { hidesValues }: ReadOnlyJournal): Finding {
  const diagnosis = diagnosisOf(error)
  if (!diagnosis) throw error
  const { cause, step, thrown } = diagnosis
  if (cause === 'refusal') return { cause, step, detail: messageOf(error) }
  if (thrown === undefined) return { cause, step }
  return { cause, step, detail: `the handler threw${hidesValues ? '' : ` (${redactText(thrown)})`}` }
}
