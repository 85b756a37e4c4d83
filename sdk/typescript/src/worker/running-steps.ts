/** The slow steps that a job is running. The server stores a step only when it ends, so reports list these. */

import { now } from '../base/clock.js'
import { duration } from '../wire/convert.js'

/** A step that ends sooner is never reported. */
export const SLOW_STEP_MS = 1000
/** The server's limit. */
const STEPS_MAX = 20

export interface SlowStep {
  name: string
  occurrence: number
  startedAt: number
}

export class RunningSteps {
  /** Whether the list has changed since the last report. */
  isDue = false
  readonly #steps = new Set<SlowStep>()

  set(step: SlowStep, isRunning: boolean): void {
    if (isRunning) this.#steps.add(step)
    else this.#steps.delete(step)
    this.isDue = true
  }

  /** Returns the oldest steps, as `running_steps` of a report that is sent now. */
  toWire(): object[] {
    return [...this.#steps]
      .slice(0, STEPS_MAX)
      .map(({ name, occurrence, startedAt }) => ({ name, occurrence, elapsed: duration('elapsed', now() - startedAt) }))
  }
}
