/** What the end of a handler means for the steps that have failed. */

import { TerminalError } from '../../base/errors.js'
import { fieldOf } from '../../base/stored-error.js'
import { SnoozeError } from '../delays.js'
import type { StepFailure } from '../settlement.js'
import { numbersOf, type Call } from './call.js'
import type { StepRunner } from './runner.js'
import type { Write } from './types.js'

const CAUGHT_STEPS_MAX = 100
const CAUGHT_REMEDY =
  'a retry replays the failures of these steps; to run them again, throw their errors in an AggregateError or as a cause'

/** Stores the failures that a handler has caught, so that they are shown. `open` has the calls that never ended. */
export async function endReturned(runner: StepRunner, open: Call[]): Promise<void> {
  for (const call of [...runner.failed, ...open]) {
    if (call.kind === 'run' && !call.isAwaited && !call.isRacing)
      runner.journal.warn(`${call.label} failed, and nothing awaited it`)
  }
  if (runner.unsaved.hasFailureOrLoser) await storeIfPossible(runner, () => runner.unsaved.save())
}

/** Decides which steps run again after the handler has thrown `reason`, which passes on the errors of `passed`. */
export async function endThrown(
  runner: StepRunner,
  reason: unknown,
  passed: Call[],
  last?: Call
): Promise<StepFailure & { usesNoAttempt: boolean }> {
  const { unsaved } = runner
  const checking = runner.rules.checkThrown(reason, passed, last)
  if (checking) await checking
  if (runner.rules.holdsFailures) {
    await storeIfPossible(runner, () => unsaved.saving)
    return { ...finalFailure(passed), usesNoAttempt: false }
  }
  const isSnooze = reason instanceof SnoozeError
  if (isSnooze) keepOtherHolds(runner, reason)
  // A child has spent its own retries, so its error is terminal. Only a manual retry runs it again.
  const isOnlyCalls = !isSnooze && passed.length > 0 && passed.every(({ kind }) => kind === 'call')
  const isTerminal = reason instanceof TerminalError || isOnlyCalls
  const repeated = passed.filter(
    (call) => !isPermanent(call) && !call.failure?.keepsSignal && (isTerminal || !call.isFailedWait)
  )
  if (repeated.some((call) => call.isFailedWait))
    repeated.push(...[...unsaved.outcomes.keys()].filter((call) => call.isFailedWait))
  if (!isSnooze || passed.length === 0) warnAboutRetry(runner, passed)
  await storeIfPossible(runner, () =>
    Promise.all([...unsaved.outcomes].map(([call, write]) => storeForRetry(runner, call, write)))
  )
  const final = passed.filter(({ stored }) => stored?.final)
  return {
    name: passed[0]?.name,
    numbers: numbersOf(new Set([...repeated, ...final])),
    wait: repeated.find(({ kind }) => kind === 'wait')?.stored?.number,
    skipsBreaker: passed.length > 0 && passed.every(({ failure }) => failure?.skipsBreaker),
    caught: passed.length === 0 ? caughtFailures(runner) : undefined,
    isFinal: isOnlyCalls || (final.length > 0 && repeated.length === 0),
    usesNoAttempt: !isTerminal && !isSnooze && repeated.length > 0 && (await areStale(runner, repeated, reason))
  }
}

/** Where every failure is final, the server keeps those that were received, and only a manual retry repeats the others. */
function finalFailure(passed: Call[]): StepFailure {
  return {
    name: passed[0]?.name,
    numbers: numbersOf(passed.filter(({ kind, stored }) => kind === 'run' || !stored?.order)),
    wait: undefined,
    skipsBreaker: passed.length > 0 && passed.every(({ failure }) => failure?.skipsBreaker),
    isFinal: passed.length > 0
  }
}

/** Returns whether no retry changes a failure. A failed wait has an order once a later step may have acted on it. */
function isPermanent({ stored, isFailedWait }: Call): boolean {
  return Boolean(stored?.final ?? (isFailedWait && stored?.order))
}

/** Lists the caught failures that every retry replays, for the job's error. They may have been compensated for. */
function caughtFailures({ failed }: StepRunner): StepFailure['caught'] {
  const caught = failed.filter(({ kind, stored }) => kind === 'run' && stored && !stored.superseded && !stored.final)
  const steps = [...new Set(caught.map(({ name }) => name))].slice(0, CAUGHT_STEPS_MAX)
  return steps.length > 0 ? { steps, remedy: CAUGHT_REMEDY } : undefined
}

/** Keeps the holds of parallel steps' snoozes, since `Promise.all` passes on only the first. */
function keepOtherHolds({ failed, journal }: StepRunner, snooze: SnoozeError): void {
  const errors = failed.flatMap(({ failure, hasReaction }) =>
    hasReaction || failure?.replayed ? [] : [failure?.error]
  )
  if (errors.includes(snooze)) for (const error of errors) journal.keepHold?.(error)
}

/** Returns whether each failure was replayed without its class, or has already failed an earlier attempt. */
async function areStale({ journal, settings }: StepRunner, calls: Call[], reason: unknown): Promise<boolean> {
  if (!calls.every(({ failure }) => failure?.replayed)) return false
  const exact = calls.filter(({ failure }) => failure?.replayed?.hasClass)
  if (exact.length > 0 && settings.mayRetry?.(reason) === false) return false
  const recent = exact.filter(({ failure }) => failure?.replayed?.retryCount === journal.job.retryCount)
  if (recent.length === 0) return true
  const refundTime = (await journal.readRefundTime?.()) ?? -Infinity
  return recent.every(({ stored }) => Number(stored?.endTime) <= refundTime)
}

function warnAboutRetry({ journal, unsaved, failed, hasRunStep }: StepRunner, passed: Call[]): void {
  for (const call of passed) {
    if (isPermanent(call) && call.kind === 'call') {
      const problem = `the outcome of ${call.label} is final, because a step has started since`
      journal.warn(`${problem}; a retry will not reopen it, unless it has discardSteps or its name in steps`)
    } else if (isPermanent(call)) {
      if (!hasRunStep && journal.job.retryCount > 0)
        journal.warn(
          `the outcome of ${call.label} is final; only a retry with discardSteps repeats it, or one with its name in steps`
        )
    } else if (call.failure?.replayed?.hasClass === false) {
      journal.warn(
        `the stored error of ${call.label} was passed on without its exact classes; add them to the option errors`
      )
    } else if (call.kind === 'run' && call.stored && !unsaved.outcomes.has(call)) {
      const remedy = 'if they compensate for it, give it the option retries, which makes its failure final'
      journal.warn(`a retry runs ${call.label} again, although steps ran after its failure; ${remedy}`)
    }
  }
  const replayed = failed.findLast(({ failure, stored }) => failure?.replayed && !stored?.final)
  if (replayed && passed.length === 0 && !hasRunStep) {
    const remedy = 'to retry it, throw its error, or pass that as the cause of another'
    journal.warn(`${replayed.label} did not run again, because the handler had caught its failure; ${remedy}`)
  }
}

/** Stores an unsaved failure as superseded: it is shown, but the next run executes the step again. */
async function storeForRetry({ unsaved }: StepRunner, call: Call, write: Write): Promise<void> {
  if (call.kind !== 'run' || call.failure?.error instanceof SnoozeError) return
  await unsaved.store(call, {
    ...write,
    order: undefined,
    replay: { after: write.replay?.after, readKey: write.replay?.readKey },
    retry: true,
    retryDelayMs: 0
  })
}

/** Runs writes that nothing depends on. Their failure is a warning, and does not replace the handler's outcome. */
export async function storeIfPossible({ journal }: StepRunner, store: () => unknown): Promise<void> {
  if (!journal.isWritable) return
  try {
    await store()
  } catch (error) {
    if (journal.isWritable) journal.warn(String(fieldOf(error, 'message')))
  }
}
