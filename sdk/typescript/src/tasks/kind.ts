/** What a task's worker adds to `JobQueue.work`: stricter results, and support for a blocked event loop. */

import { TerminalError } from '../worker/attempt.js'
import { endOfTick } from '../base/clock.js'
import { exactJson } from '../base/exact-json.js'
import { failure, jobProgram, type Handler, type WorkContext } from '../queues/handler.js'
import { HeartbeatThread } from '../worker/heartbeat/thread.js'
import { outputErrorOf, type Settlement } from '../worker/lease.js'
import type { Session } from '../worker/session.js'
import type { Steps } from '../wire/step-types.js'
import type { RetryFilter } from './retry-filter.js'
import type { Program } from '../worker/worker.js'

/** How a task treats its failed attempts. */
export interface FailureSettings {
  logFailures: boolean
  mayRetry: RetryFilter | undefined
}

/** @internal */
export function taskProgram(
  session: Session,
  handler: Handler<unknown, unknown, WorkContext & Steps>,
  { logFailures, mayRetry }: FailureSettings
): Program {
  // Each handler starts in a tick of its own. One that blocks would otherwise use up the timeouts of the others of its
  // fetch, and would do so before the heartbeat thread knows their leases.
  let turn = Promise.resolve()
  const nextTurn = () => (turn = turn.then(endOfTick))
  return {
    ...jobProgram(session, handler, completion),
    prepare: () => nextTurn().then(() => true),
    conclude: mayRetry && ((_, settlements) => Promise.resolve(settlements.map((each) => filtered(each, mayRetry)))),
    afterStarts: nextTurn,
    strictTimeout: true,
    heartbeats: HeartbeatThread.of(session.connection),
    logsFailures: logFailures,
    refusedCompletion
  }
}

function filtered(settlement: Settlement, mayRetry: RetryFilter): Settlement {
  return settlement.verb === 'fail' && !mayRetry(settlement.reason) ? { ...settlement, verb: 'terminal' } : settlement
}

/** The server checks the size and the depth. */
function completion(output: unknown): Settlement {
  try {
    exactJson(output)
    return { verb: 'complete', output }
  } catch (error) {
    return refusedCompletion(error)
  }
}

/** Fails the job for good, because a retry would only repeat the task's effects. */
function refusedCompletion(cause: unknown): Settlement {
  return failure(new TerminalError(`the task ran, but its result cannot be stored: ${outputErrorOf(cause)}`))
}
