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

/** Stores the failures that a handler has survived, so that they are shown. `open` has the calls that never ended. */
export async function endReturned(runner: StepRunner, open: Call[]): Promise<void> {
  for (const call of [...runner.failed, ...open]) {
    if (call.kind === 'run' && !call.isAwaited && !call.isRacing)
      runner.journal.warn(`${call.label} failed, and nothing awaited it`)
  }
  if (runner.unsaved.hasFailureOrLoser) await storeIfPossible(runner, () => runner.unsaved.save())
}

/** Decides which steps run again after the handler has thrown. With `isFree`, they do so without using an attempt. */
export async function endThrown(
  runner: StepRunner,
  reason: unknown,
  passed: Call[],
  last?: Call
): Promise<StepFailure & { isFree: boolean }> {
  const { unsaved } = runner
  const checking = runner.rules.checkThrown(reason, passed, last)
  if (checking) await checking
  const isSnooze = reason instanceof SnoozeError
  if (isSnooze) keepOtherHolds(runner, reason)
  // Only a manual retry runs a child again.
  const isOnlyCalls = !isSnooze && passed.length > 0 && passed.every(({ kind }) => kind === 'call')
  const isTerminal = reason instanceof TerminalError || isOnlyCalls
  const isInVain = (call: Call) => call.hasWaitedInVain
  // A step that has started after a timeout or a child's failure may have acted on it.
  const stands = (call: Call) => Boolean(call.stored?.final ?? (isInVain(call) && call.stored?.order))
  const repeated = passed.filter(
    (call) => !stands(call) && !call.failure?.keepsSignal && (isTerminal || !isInVain(call))
  )
  if (repeated.some(isInVain)) repeated.push(...[...unsaved.outcomes.keys()].filter(isInVain))
  if (!isSnooze || passed.length === 0) warnAboutRetry(runner, passed, stands)
  await storeIfPossible(runner, () =>
    Promise.all([...unsaved.outcomes].map(([call, write]) => storeForRetry(runner, call, write)))
  )
  const final = passed.filter(({ stored }) => stored?.final)
  return {
    name: passed[0]?.name,
    numbers: numbersOf(new Set([...repeated, ...final])),
    wait: repeated.find(({ kind }) => kind === 'wait')?.stored?.number,
    skipsBreaker: passed.length > 0 && passed.every(({ skipsBreaker }) => skipsBreaker),
    caught: passed.length === 0 ? caughtFailures(runner) : undefined,
    isFinal: isOnlyCalls || (final.length > 0 && repeated.length === 0),
    isFree: !isTerminal && !isSnooze && repeated.length > 0 && (await areStale(runner, repeated, reason))
  }
}

/** Explains why a summary of failed steps ends every retry too. A refund followed by a new error makes the same calls. */
function caughtFailures({ failed }: StepRunner): StepFailure['caught'] {
  const caught = failed.filter(({ kind, stored }) => kind === 'run' && stored && !stored.superseded && !stored.final)
  const steps = [...new Set(caught.map(({ name }) => name))].slice(0, CAUGHT_STEPS_MAX)
  return steps.length > 0 ? { steps, remedy: CAUGHT_REMEDY } : undefined
}

/** `Promise.all` passes on only the first snooze of its steps. One that a later step has reacted to was handled. */
function keepOtherHolds({ failed, journal }: StepRunner, snooze: SnoozeError): void {
  const errors = failed.flatMap(({ failure, hasReaction }) =>
    hasReaction || failure?.replayed ? [] : [failure?.error]
  )
  if (errors.includes(snooze)) for (const error of errors) journal.keepHold?.(error)
}

/** Returns whether each failure was replayed without its class, or comes from an attempt that has already failed. */
async function areStale({ journal, settings }: StepRunner, calls: Call[], reason: unknown): Promise<boolean> {
  if (!calls.every(({ failure }) => failure?.replayed)) return false
  const exact = calls.filter(({ failure }) => failure?.replayed?.hasClass)
  if (exact.length > 0 && settings.mayRetry?.(reason) === false) return false
  const recent = exact.filter(({ failure }) => failure?.replayed?.retryCount === journal.job.retryCount)
  if (recent.length === 0) return true
  const refundTime = (await journal.readRefundTime?.()) ?? -Infinity
  return recent.every(({ stored }) => Number(stored?.endTime) <= refundTime)
}

function warnAboutRetry(
  { journal, unsaved, failed, hasRunStep }: StepRunner,
  passed: Call[],
  stands: (call: Call) => boolean
): void {
  for (const call of passed) {
    if (stands(call) && call.kind === 'call') {
      const problem = `the outcome of ${call.label} is final, because a step has started since`
      journal.warn(`${problem}; a retry will not reopen it, unless it has discardSteps`)
    } else if (stands(call)) {
      if (!hasRunStep && journal.job.retryCount > 0)
        journal.warn(`the outcome of ${call.label} is final; only a retry with discardSteps repeats it`)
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

/** Nothing depends on these writes, so they must not replace the handler's outcome. */
export async function storeIfPossible({ journal }: StepRunner, store: () => unknown): Promise<void> {
  if (!journal.isWritable) return
  try {
    await store()
  } catch (error) {
    if (journal.isWritable) journal.warn(String(fieldOf(error, 'message')))
  }
}
