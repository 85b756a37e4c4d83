/** Guesses from V8's async stack traces that a handler compensates too early. */

import type { Call } from '../call.js'
import type { StepRunner } from '../runner.js'
import { asyncStackOf } from '../siblings.js'

/** Warns if a step is retried while the handler may be compensating for the failure of its `Promise.all`. */
export async function warnIfCompensated({ failed, journal }: StepRunner, call: Call): Promise<void> {
  if (!failed.some((each) => each.hasReaction && !call.stemsFrom(each))) return
  const stacks = await Promise.all(call.thenCallbacks.map(asyncStackOf))
  // A stack ends at `Promise.all` once that has rejected, because nothing awaits it any more.
  if (stacks.length === 0 || !stacks.every((stack) => /async Promise\.all \(index \d+\)$/.test(stack))) return
  const remedy = 'before you compensate, await all branches with Promise.allSettled'
  journal.warn(`${call.label} is retried although its Promise.all has rejected; ${remedy}`)
}
