/** Guesses whether a call whose children have changed still means the same ones. */

import type { Call } from '../call.js'
import { refusal } from '../checks.js'
import type { Children, Digests, Hashes, Journal } from '../types.js'

const REMEDY = 'compute the list in a step, then retry the job with discardSteps'

/** Throws if a replay passes another number or order of children, since results are matched by position. */
export function checkSameChildren(journal: Journal, { name, stored }: Call, { jobs, digests }: Children): void {
  const total = stored?.call?.total ?? jobs.length
  if (total !== jobs.length) {
    throw refusal(name, `it has ${jobs.length} children, but had ${total} in an earlier run; ${REMEDY}`, 'call')
  }
  const earlier = stored?.replay?.digests
  if (!digests || !earlier) return
  if (isReordered(digests, earlier)) {
    throw refusal(name, `its children are in another order than in an earlier run; ${REMEDY}`, 'call')
  }
  if (digests.contents.ordered === earlier.contents.ordered) return
  // This is only a warning, since the children may differ in nothing but a timestamp.
  const problem = 'has other children than in an earlier run, and gets the results of those'
  journal.flag(`call ${JSON.stringify(name)} ${problem}; compute the list in a step`)
}

/** Returns whether the children are those of an earlier run in another order, by their contents or by their IDs. */
function isReordered(digests: Digests, earlier: Digests): boolean {
  const differsInOrder = (own?: Hashes, other?: Hashes) =>
    own?.unordered === other?.unordered && own?.ordered !== other?.ordered
  return differsInOrder(digests.contents, earlier.contents) || differsInOrder(digests.ids, earlier.ids)
}
