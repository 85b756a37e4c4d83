/**
 * Lets the repeat of a fetch that the heartbeat thread abandoned end before the next task of the process starts. A task
 * that blocks and has a backlog could otherwise have every fetch of another task abandoned.
 */

import { now, until } from '../../base/clock.js'

/** The longest that a slow repeat delays other tasks. */
const WAIT_MAX_MS = 1000

const repeats = new Set<Promise<unknown>>()

/** Delays the starts of tasks until the result is called. */
export function expectRepeat(): () => void {
  let end!: () => void
  const repeat = until(now() + WAIT_MAX_MS, new Promise<void>((resolve) => (end = resolve)))
  repeats.add(repeat)
  void repeat.then(() => repeats.delete(repeat))
  return end
}

/** Returns what a task must wait for before it starts, if anything. */
export function afterRepeats(): Promise<unknown> | undefined {
  return repeats.size > 0 ? Promise.all(repeats) : undefined
}
