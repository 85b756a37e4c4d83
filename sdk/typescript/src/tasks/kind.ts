/** What a task's worker adds to `JobQueue.work`: stricter results, and support for a blocked event loop. */

import { endOfTick } from '../base/clock.js'
import { TerminalError } from '../base/errors.js'
import { exactJson } from '../base/exact-json.js'
import { jobKind, type Postpone } from '../queues/handler.js'
import type { ActiveJob } from '../wire/types.js'
import { announcer } from '../worker/announcer.js'
import type { WorkerKind } from '../worker/attempt.js'
import { HeartbeatThread } from '../worker/heartbeat/thread.js'
import { completionOf, failure, NATIVE_KIND, outputErrorOf, withoutLoneSurrogates } from '../worker/native-kind.js'
import type { Session } from '../worker/session.js'
import type { Settlement } from '../worker/settlement.js'
import type { RefusedInputs } from './refused-inputs.js'
import type { RetryFilter } from './retry-filter.js'

/** How a task treats its failed attempts. */
export interface FailureSettings {
  logFailures: boolean
  mayRetry: RetryFilter | undefined
  isOutage: ((error: unknown) => boolean) | undefined
}

/** @internal */
export function taskKind(
  session: Session,
  handler: Parameters<typeof jobKind>[1],
  settings: FailureSettings,
  refused?: RefusedInputs
): WorkerKind<ActiveJob> {
  // Each handler starts in a tick of its own. One that blocks would otherwise use up the timeouts of the others of its
  // fetch, and would do so before the heartbeat thread knows their leases.
  let turn = Promise.resolve()
  const nextTurn = () => (turn = turn.then(endOfTick))
  const postpone: Postpone = (lease, error) =>
    refused?.postpone(lease.job, { log: (line) => lease.reporter?.log(line) }, error)
  return {
    ...jobKind(session, handler, completion, postpone),
    conclude:
      (settings.mayRetry ?? settings.isOutage) &&
      ((_, settlements) => Promise.resolve(settlements.map((each) => classified(each, settings)))),
    announce: announcer(settings.logFailures),
    blocking: { thread: HeartbeatThread.of(session.connection), nextTurn },
    replaceRefused: (settlement, refusal, owner) =>
      settlement.verb === 'complete'
        ? (withoutLoneSurrogates(settlement) ?? refusedCompletion(refusal))
        : NATIVE_KIND.replaceRefused(settlement, refusal, owner)
  }
}

function classified(settlement: Settlement, { mayRetry, isOutage }: FailureSettings): Settlement {
  const { verb, reason, stepFailure, outage } = settlement
  if (verb !== 'fail' || settlement.hasDeparted) return settlement
  if (!stepFailure?.isRefusedRepeat && mayRetry?.(reason) === false) return { ...settlement, verb: 'terminal' }
  return { ...settlement, outage: outage ?? isOutage?.(reason) }
}

/** The server checks the size and the depth. */
function completion(output: unknown): Settlement {
  try {
    exactJson(output)
    return completionOf(output)
  } catch (error) {
    return refusedCompletion(error)
  }
}

/** Fails the job for good, because a retry would only repeat the task's effects. */
function refusedCompletion(cause: unknown): Settlement {
  const error = new TerminalError(`the task ran, but its result cannot be stored: ${outputErrorOf(cause)}`)
  return { ...failure(error), isLastResort: true }
}
