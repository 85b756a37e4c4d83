/**
 * Guesses what a step means that is called again after it has failed. A retry needs the failed call's idempotency key,
 * or it could repeat the effect. The next item of a loop needs a new key, or a service would skip it.
 */

import { messageOf, MillpondError, TerminalError } from '../../../base/errors.js'
import type { StepOptions } from '../../../wire/step-types.js'
import type { Call } from '../call.js'
import type { IdempotencyKey } from '../rules.js'
import type { StepRunner } from '../runner.js'

/** The advice in the error that refuses a repeat, for each reason. */
const OLDER_SERVER = 'upgrade the server, give each item its own name, or retry inside the step'
const NEW_KEY = 'give each item its own name, or retry inside the step or with the option retries'
const OTHER_STEPS = `a retry cannot run it again, since other steps have started; ${NEW_KEY}`

/** A failed step that has not been called again yet. `position` is that of the calls that react to its failure. */
interface Predecessor {
  call: Call
  keyOccurrence: number
  hasReadKey: boolean
  position: number
}

export class RepeatedSteps {
  /** The last failure of each name. */
  readonly #predecessors = new Map<string, Predecessor>()
  /** The last one that has read its key. A later failure in a parallel branch must not hide it. */
  readonly #keyedPredecessors = new Map<string, Predecessor>()

  keyOf(runner: StepRunner, call: Call, options: StepOptions): IdempotencyKey {
    const predecessor = this.#predecessors.get(call.name)
    const keyed = this.#keyedPredecessors.get(call.name)
    // Version 0.4 stored no order and no failures. After a step that it stored, a new repeat must still be refused.
    if (runner.history.orderOf(call.stored) !== 0) {
      this.#predecessors.delete(call.name)
      this.#keyedPredecessors.delete(call.name)
    }
    const hasWaitedSince = ({ position }: Predecessor) => runner.lastWaitPosition >= position
    const isRetry = predecessor !== undefined && hasWaitedSince(predecessor) && !isPaced(call, predecessor)
    const isAmbiguous = keyed !== undefined && !hasWaitedSince(keyed) && !followsCall(call, keyed)
    const occurrence = isRetry ? predecessor.keyOccurrence : call.occurrence
    return {
      occurrence,
      wasRead: isRetry && predecessor.hasReadKey,
      noteRead: () => {
        if (predecessor) runner.journal.flag(ambiguousKey(call, occurrence))
      },
      noteFailure: (hasReadKey) => {
        if (options.retries !== undefined) return
        const failed = { call, keyOccurrence: occurrence, hasReadKey, position: runner.sequence.position }
        this.#predecessors.set(call.name, failed)
        if (hasReadKey) this.#keyedPredecessors.set(call.name, failed)
      },
      checkBeforeSave: () => {
        if (isAmbiguous && !call.stored && options.retries === undefined) refuseRepeat(runner, keyed.call)
      },
      checkAfterSave: () => {
        // An older server stores no failure, so a later run could not number the calls of this name in the same way.
        const failed = predecessor?.call
        if (failed && !failed.stored) runner.halt(repeatedAfterError(failed, OLDER_SERVER), true)
      }
    }
  }
}

/** Fails the attempt. The job's retry runs the failed call again, which is right for a retry and for a loop. */
function refuseRepeat(runner: StepRunner, failed: Call): never {
  if (!failed.stored || failed.stored.superseded) throw runner.halt(repeatedAfterError(failed, NEW_KEY), true)
  // The failure was saved for a later step. If that was a fallback, running the failed call again adds a second effect.
  const { message, cause } = repeatedAfterError(failed, OTHER_STEPS)
  throw runner.halt(new TerminalError(message, { cause }))
}

/**
 * Returns whether the handler has paced a loop since the failure, instead of backing off. A wait paces if one of its
 * name has directly followed a success of this step. One after any failure does not count: retry loops can share its
 * name.
 */
function isPaced(call: Call, { position }: Predecessor): boolean {
  const paces = new Set<string>()
  let followsSuccess = false
  for (const earlier of call.path()) {
    if (earlier.isSleepOrWait && !earlier.unwinds) {
      if (earlier.position >= position && paces.has(earlier.label)) return true
      if (followsSuccess) paces.add(earlier.label)
    }
    if (earlier.isSleepOrWait || earlier.failure) followsSuccess = false
    else if (earlier.label === call.label) followsSuccess = true
  }
  return false
}

/** Returns whether a `job.call` lies between a step and its failure. Programs for 0.5 rely on a new key then. */
function followsCall(step: Call, { position }: Predecessor): boolean {
  return step.path().some((earlier) => earlier.kind === 'call' && earlier.position >= position)
}

function ambiguousKey({ label, occurrence }: Call, keyOccurrence: number): string {
  const key = keyOccurrence === occurrence ? 'a new idempotency key' : "the failed call's idempotency key"
  return `${label} was called again after it failed, with ${key}; give each item its own name, or use the option retries`
}

function repeatedAfterError({ label, failure }: Call, remedy: string): MillpondError {
  const problem = `${label} was called again after it threw (${messageOf(failure?.error)})`
  return new MillpondError('invalid_state', `${problem}; ${remedy}`, { cause: failure?.error })
}
