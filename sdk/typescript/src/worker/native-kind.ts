/** What the workers of job queues, tasks and work pools have in common. */

import { errorText } from '../base/error-text.js'
import { messageOf, MillpondError, TerminalError } from '../base/errors.js'
import { briefError, storedError } from '../base/stored-error.js'
import { wellFormedJson } from '../base/well-formed.js'
import type { ActiveJob } from '../wire/types.js'
import type { WorkerKind } from './attempt.js'
import { holdOf, RetryAfterError, SnoozeError } from './delays.js'
import { RELEASE, type Settlement } from './settlement.js'

/** The server's limit. */
const OUTPUT_ERROR_BYTES_MAX = 1024

export const NATIVE_KIND: Omit<WorkerKind<ActiveJob>, 'run'> = {
  abortsOn: 'cancellation',
  failure,
  timeoutError: (timeoutMs) => new MillpondError('handler_timeout', `the handler timed out after ${timeoutMs} ms`),
  stopped: () => RELEASE,
  // An output that cannot be stored must not change the job's fate, or hide its error.
  replaceRefused(settlement, refusal, owner) {
    const repaired = withoutLoneSurrogates(settlement)
    if (repaired) return repaired
    owner.report(refusal)
    if (settlement.verb === 'complete') return { verb: 'complete', outputError: outputErrorOf(refusal) }
    return { ...settlement, output: briefError(settlement.output), isLastResort: true }
  }
}

/** Returns the settlement for what a handler has returned. */
export function completionOf(output: unknown): Settlement {
  return { verb: 'complete', output, keepsNull: output === null }
}

export function failure(reason: unknown): Settlement {
  return { verb: reason instanceof TerminalError ? 'terminal' : 'fail', output: storedError(reason), reason }
}

/** Returns the settlement for what a handler has thrown. */
export function rejection(reason: unknown): Settlement {
  if (reason instanceof SnoozeError) return { verb: 'release', delayMs: reason.delayMs, hold: holdOf(reason) }
  return reason instanceof RetryAfterError ? { ...failure(reason), delayMs: reason.delayMs } : failure(reason)
}

/** Returns the message of a refusal as one line that the server accepts. */
export function outputErrorOf(refusal: unknown): string {
  const message = errorText(messageOf(refusal)) ?? 'the output is not JSON'
  // The job's position in a shared request means nothing to a reader.
  const text = message.replace(/^jobs\[\d+\]\./, '').replace(/[\s\p{Cc}]+/gu, ' ')
  const kept = Buffer.alloc(OUTPUT_ERROR_BYTES_MAX)
  return kept.toString('utf8', 0, kept.write(text))
}

/** Returns a repaired copy, or undefined if lone surrogates are not what is wrong with the output. */
export function withoutLoneSurrogates(settlement: Settlement): Settlement | undefined {
  try {
    const json = JSON.stringify(settlement.output)
    const repaired = wellFormedJson(json)
    return repaired === json ? undefined : { ...settlement, output: JSON.parse(repaired) }
  } catch {
    return undefined
  }
}
