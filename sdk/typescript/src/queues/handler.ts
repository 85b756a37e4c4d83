/** The handlers of the native client: what they receive, and how their results become settlements. */

import { checkFunction, invalidField, isObject, MillpondError } from '../base/errors.js'
import { CodecError, decodingError } from '../codec/envelope.js'
import type { RunningAttempt } from '../send/middleware.js'
import { failureOf } from '../wire/failure.js'
import type { Steps, Waits } from '../wire/step-types.js'
import type { ActiveJob, JobFailure, WorkflowVersion } from '../wire/types.js'
import { announcer, announceStart } from '../worker/announcer.js'
import { type Attempt, type WorkerKind } from '../worker/attempt.js'
import { completeWithHandler, type CompleteOptions } from '../worker/completion.js'
import type { Lease } from '../worker/lease.js'
import { completionOf, NATIVE_KIND, rejection } from '../worker/native-kind.js'
import type { Session } from '../worker/session.js'
import type { Settlement, StepFailure } from '../worker/settlement.js'
import { HandlerSteps } from '../worker/steps/handler-steps.js'
import { LeaseJournal } from '../worker/steps/journal.js'
import { Logbook, readEarlierLog, type EarlierLog } from '../worker/steps/logbook.js'
import { CallRequests } from './calls/requests.js'
import type { Calls } from './calls/types.js'
import { batchOfAttempt, type JobBatch } from './job-batches/handle.js'
import { readParentOutputs } from './relatives.js'

const REORDERED =
  'the batch handler reordered its array of jobs, so its results are matched to the new order; ' +
  'to avoid any doubt, return them in the delivered order and leave the array unchanged'

export interface HandlerContext {
  /**
   * Aborts with a `MillpondError` whose code is `handler_timeout`, `lease_lost` or `worker_stopped`. If the handler
   * ends its own job by passing the `job` that it received, or the server restarts before it has reported a
   * cancellation, the abort waits for a heartbeat.
   */
  readonly signal: AbortSignal
}

/**
 * Reports are buffered, and stored before the job is settled. One that cannot be stored goes to `onError`. They are
 * sent at most twice a second, unless the job emits. During a backlog of reports, the job keeps its slot. A run that
 * resumes a suspended job skips the reports that its earlier runs have made.
 */
export interface JobContext extends HandlerContext {
  /** Replaces the job's progress with any JSON value but `null`, up to 4,096 bytes. */
  readonly progress: (value: unknown) => void
  /** Appends a line to the job's log. The server truncates it at 4,096 bytes. */
  readonly log: (line: string) => void
  /**
   * Reads the outputs of the job's completed parents, by `ref`. A parent that did not complete has no entry. Reading the
   * entry of one whose output could not be stored throws `output_unavailable`, and the call rejects with that code if
   * a parent's output was deleted. The type is not checked at run time.
   */
  readonly parentOutputs: <Outputs = Record<string, unknown>>() => Promise<Outputs>
}

/** The context that `work` and tasks pass to a handler. */
export interface WorkContext<Output = unknown> extends JobContext {
  /** The batch of which the job is a member or the final job. In the final job it has `counts`. */
  readonly batch?: JobBatch | undefined
  /** Set if the job was sent as another job's `onFailure`. */
  readonly failure?: JobFailure | undefined
  /**
   * Completes the job in the transaction `db`, so that the handler's writes and the completion commit together. After
   * a commit, the handler's error goes to `onError`, and a result other than `output` is ignored with one warning per
   * queue. After a rollback, they settle the job as usual. It rejects with `lease_lost` or the reason of `signal` if
   * the attempt has ended; let that roll back. It returns `output`, so that a handler which returns the call has that
   * result type.
   */
  complete<Given extends Output = Output>(this: void, options: CompleteOptions<Given>): Promise<Given>
}

/** The part of a handler's context that streams to the job's viewers. */
export interface Emitter {
  /**
   * Appends a JSON value of up to 64 KiB to the job's stream, without waiting. `undefined` is skipped, and a value with
   * bytes leaves a gap and reports `report_dropped`. Any other value throws `invalid_field`, which is never retried.
   * In an outage, the worker buffers a whole stream per job, and reports `report_dropped` if it drops chunks.
   *
   * If a string ends in half of a character, that half moves to the next string of the same source. A half that stays
   * alone becomes U+FFFD, or is dropped if another kind of value has followed it.
   */
  readonly emit: (value: unknown) => void
}

export interface BatchEmitter {
  /** Appends to the stream of one job of the batch, as in {@link Emitter}. */
  readonly emit: (job: { id: string }, value: unknown) => void
}

export interface BatchHandlerContext extends HandlerContext {
  /**
   * Returns the signal of one job of the batch. It aborts with `signal`, and earlier if that job times out or loses
   * its lease while others go on. The job can then run elsewhere, and the handler's result for it is discarded.
   */
  readonly signalOf: (job: { id: string }) => AbortSignal
  /** Replaces the progress of one job of the batch, as in {@link JobContext}. */
  readonly progress: (job: { id: string }, value: unknown) => void
  /** Appends a line to the log of one job of the batch. */
  readonly log: (job: { id: string }, line: string) => void
  /** Reads the outputs of the completed parents of one job of the batch. */
  readonly parentOutputs: <Outputs = Record<string, unknown>>(job: { id: string }) => Promise<Outputs>
}

/** The context that `workBatches` passes to a handler. */
export interface BatchWorkContext extends BatchHandlerContext {
  /** Returns what {@link WorkContext.batch} is for one of the jobs. */
  readonly batchOf: (job: { id: string }) => JobBatch | undefined
}

/**
 * Returning completes the job with that output; throwing fails the attempt and stores the error. Give `JobContext`
 * as `Context` to use `progress`, `log` and `parentOutputs`, or `WorkContext` to use `complete` and `batch` too.
 * `WorkContext & Steps & Waits & Calls & Emitter` adds steps, sleeps, signals, calls and `emit`.
 */
export type Handler<Data, Output, Context = HandlerContext> = (
  job: ActiveJob<Data>,
  context: Context
) => Output | Promise<Output>

/**
 * Returning nothing completes all jobs, and throwing fails all. To settle each job separately, return one result
 * per job, in the order of `jobs`, as `Promise.allSettled` does. Give `BatchHandlerContext` as `Context` to use `signalOf`.
 */
export type BatchHandler<Data, Output, Context = HandlerContext> = (
  jobs: ActiveJob<Data>[],
  context: Context
) => void | PromiseSettledResult<Output>[] | Promise<void | PromiseSettledResult<Output>[]>

/** @internal Returns the error that leaves an undecodable job to another worker, or nothing to fail its attempt. */
export type Postpone = (lease: Lease<ActiveJob>, error: CodecError) => Promise<Error | undefined> | undefined

/** @internal `completion` returns the settlement for the handler's result. */
export function jobKind<Data>(
  session: Session,
  handler: (
    job: ActiveJob<Data>,
    context: WorkContext & Steps & Waits & Calls & Emitter,
    steps: HandlerSteps
  ) => unknown,
  completion = completionOf,
  postpone?: Postpone
): WorkerKind<ActiveJob> {
  const { connection, middleware } = session
  const run: WorkerKind<ActiveJob>['run'] = async (leases, attempt) => {
    const lease = leases[0] as Lease<ActiveJob<Data>>
    const { job } = lease
    const openJournal = (workflow?: WorkflowVersion) =>
      new LeaseJournal(session, attempt, (journal) => new CallRequests(session, lease, journal), workflow)
    let steps: HandlerSteps
    let earlierLog: EarlierLog | undefined
    try {
      const undecoded = decodingErrorOf(job)
      if (undecoded) throw undecoded
      const hasJournal = job.stepCount || job.repaired || job.hasInput || job.source?.hasInput
      const stored = hasJournal ? await openJournal().load() : undefined
      if (stored && job.resumed) {
        earlierLog = await readEarlierLog(lease, stored.steps)
        openJournal().throwIfEnded()
      }
      steps = new HandlerSteps(openJournal, stored)
    } catch (error) {
      if (!(error instanceof CodecError)) throw error
      return [rejection((await postpone?.(lease, error)) ?? error)]
    }
    const { step, sleepFor, sleepUntil, receiveSignal, call, callAll, race, sleep, waitForSignal } = steps.calls
    const logbook = job.resumed ? new Logbook(steps, lease, earlierLog) : undefined
    // A spread is slower.
    const context = withSignal<WorkContext & Steps & Waits & Calls & Emitter>(attempt, {
      step,
      sleepFor,
      sleepUntil,
      receiveSignal,
      call,
      callAll,
      race,
      sleep,
      waitForSignal,
      progress: (value) => (logbook ?? lease.reporter)?.progress(value),
      log: (line) => (logbook ?? lease.reporter)?.log(line),
      emit: (value) => lease.emit(value, steps.chunkOrigin()),
      parentOutputs: () => lease.persist(() => readParentOutputs(connection, job)),
      batch: batchOfAttempt(session, lease),
      failure: failureOf(job),
      complete: (options) => {
        steps.noteActivity('complete')
        const complete = () => completeWithHandler(session, attempt, lease, options)
        return steps.untilAllAsked()?.then(complete) ?? complete()
      }
    })
    const handle = () => steps.run(() => handler(job, context, steps))
    try {
      const running = middleware.attempt.isEmpty ? handle() : middleware.attempt.run(subjectOf(attempt, leases), handle)
      return [completion(await running)]
    } catch (reason) {
      return [withStepFailure(rejection(reason), steps.failure)]
    } finally {
      logbook?.end()
    }
  }
  return { ...NATIVE_KIND, run, announceStart, announce: announcer(false) }
}

/** @internal */
export function batchKind<Data>(
  session: Session,
  handler: BatchHandler<Data, unknown, BatchWorkContext & BatchEmitter>
): WorkerKind<ActiveJob> {
  checkFunction('handler', handler)
  const { middleware } = session
  let hasWarned = false
  const run: WorkerKind<ActiveJob>['run'] = async (leases, attempt) => {
    const jobs = leases.map(({ job }) => job as ActiveJob<Data>)
    const context = batchContextOf(session, attempt)
    try {
      const result = await (middleware.attempt.isEmpty
        ? handler(jobs, context)
        : middleware.attempt.run(subjectOf(attempt, leases), async () => handler(jobs, context)))
      const settlements = settlementsOf(result, leases)
      const positions = result && positionsAfterReordering(jobs, leases)
      if (!positions) return settlements
      if (!hasWarned) attempt.report(new MillpondError('batch_reordered', REORDERED))
      hasWarned = true
      return positions.map((position) => settlements[position] as Settlement)
    } catch (reason) {
      return Array<Settlement>(leases.length).fill(rejection(reason))
    }
  }
  return { ...NATIVE_KIND, run: withoutUndecoded(run), announceStart, announce: announcer(false) }
}

function withStepFailure(rejected: Settlement, stepFailure: StepFailure | undefined): Settlement {
  const settlement = { ...rejected, stepFailure, outage: stepFailure?.skipsBreaker ? false : undefined }
  if (stepFailure?.caught && isObject(rejected.output))
    settlement.output = { ...rejected.output, caught_failures: stepFailure.caught }
  if (settlement.verb !== 'fail' || !stepFailure?.isFinal) return settlement
  return { ...settlement, verb: 'terminal', delayMs: undefined }
}

/** @internal */
export function decodingErrorOf({ data, source }: ActiveJob): CodecError | undefined {
  return decodingError(data) ?? decodingError(source?.output)
}

/** Fails the jobs of a batch that cannot be decoded, and runs the others. */
function withoutUndecoded(run: WorkerKind<ActiveJob>['run']): WorkerKind<ActiveJob>['run'] {
  const runDecoded: typeof run = async (leases, attempt) => {
    const errors = leases.map(({ job }) => decodingErrorOf(job))
    const decoded = leases.filter((_, index) => !errors[index])
    const settlements = decoded.length > 0 ? await run(decoded, attempt) : []
    return errors.map((error) => (error ? rejection(error) : (settlements.shift() as Settlement)))
  }
  return (leases, attempt) => (leases.some(({ job }) => decodingErrorOf(job)) ? runDecoded : run)(leases, attempt)
}

function subjectOf(attempt: Attempt<ActiveJob>, leases: Lease<ActiveJob>[]): RunningAttempt {
  const jobs = leases.map(({ job }) => job)
  return withSignal<RunningAttempt>(attempt, { job: jobs[0] as ActiveJob, jobs })
}

function batchContextOf(session: Session, attempt: Attempt<ActiveJob>): BatchWorkContext & BatchEmitter {
  let batches: Map<Lease, JobBatch | undefined> | undefined
  let leases: Map<string, Lease<ActiveJob>> | undefined
  const leaseOf = (job: { id: string }) => {
    const lease = (leases ??= new Map(attempt.leases.map((lease) => [lease.job.id, lease]))).get(job?.id)
    if (!lease) throw invalidField('job', job?.id ?? job, 'a job of this batch')
    return lease
  }
  return withSignal<BatchWorkContext & BatchEmitter>(attempt, {
    signalOf: (job) => attempt.signal(leaseOf(job)),
    progress: (job, value) => leaseOf(job).reporter?.progress(value),
    log: (job, line) => leaseOf(job).reporter?.log(line),
    emit: (job, value) => leaseOf(job).emit(value, {}),
    parentOutputs: async (job) => leaseOf(job).persist(() => readParentOutputs(session.connection, leaseOf(job).job)),
    batchOf: (job) => {
      // One handle per attempt, because it numbers the equal jobs that it adds.
      batches ??= new Map(attempt.leases.map((lease) => [lease, batchOfAttempt(session, lease)]))
      return batches.get(leaseOf(job))
    }
  })
}

const SIGNAL_SOURCE = Symbol('signal source')
const SIGNAL: PropertyDescriptor = {
  enumerable: true,
  configurable: true,
  get(this: { [SIGNAL_SOURCE]: () => AbortSignal }) {
    return this[SIGNAL_SOURCE]()
  }
}

/**
 * Adds a lazy `signal`. All contexts share its getter, because V8 allocates each distinct getter in the old generation,
 * where it would keep the whole attempt alive until a full collection.
 */
function withSignal<C extends HandlerContext>(attempt: Attempt<ActiveJob>, rest: Omit<C, 'signal'>): C {
  Object.defineProperty(rest, SIGNAL_SOURCE, { value: () => attempt.signal() })
  return Object.defineProperty(rest, 'signal', SIGNAL) as C
}

/**
 * Returns each lease's position in `jobs`, if the handler has changed their order and nothing else. An array that it has
 * consumed, as with `shift`, says nothing about the order of the results.
 */
function positionsAfterReordering(jobs: ActiveJob[], leases: Lease[]): number[] | undefined {
  if (jobs.length !== leases.length || leases.every(({ job }, index) => jobs[index]?.id === job.id)) return undefined
  const byId = new Map(Array.from(jobs, (job, position) => [job?.id, position]))
  const positions = leases.flatMap(({ job }) => byId.get(job.id) ?? [])
  return positions.length === leases.length ? positions : undefined
}

function settlementsOf(result: void | PromiseSettledResult<unknown>[], leases: Lease[]): Settlement[] {
  if (result === undefined) return leases.map(() => ({ verb: 'complete' }))
  const valid = (outcome?: { status?: string }) => outcome?.status === 'fulfilled' || outcome?.status === 'rejected'
  // The error is stored, so it must not quote what a codec would hide.
  const shown = typeof result === 'object' ? result : `a ${typeof result}`
  if (!Array.isArray(result) || result.length !== leases.length || !result.every(valid))
    throw invalidField("the handler's result", shown, `undefined or ${leases.length} results of Promise.allSettled`)
  return result.map((outcome) =>
    outcome.status === 'fulfilled' ? completionOf(outcome.value) : rejection(outcome.reason)
  )
}
