/** The warnings about what a second declaration of a task loses. A reloaded module looks the same as a clash of names. */

import { isDeepStrictEqual } from 'node:util'

export function warnOfReplacedHandler(task: string): void {
  process.emitWarning(`task ${task} was declared again, and its new handler and options replace the old ones`)
}

/** Warns of the options in `discarded` that `kept` lacks or has with another value. */
export function warnOfDiscardedOptions(
  task: string,
  which: 'earlier' | 'later',
  discarded: object,
  kept: object
): void {
  const lost = Object.entries(discarded)
    .filter(([name, value]) => value !== undefined && !isDeepStrictEqual(value, Reflect.get(kept, name)))
    .map(([name]) => name)
  if (lost.length === 0) return
  process.emitWarning(
    `task ${task} was declared again, which discards ${lost.join(', ')} of the ${which} declaration; ` +
      'declare it once, and add its handler with implement()'
  )
}
