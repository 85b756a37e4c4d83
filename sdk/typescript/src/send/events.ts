/** The events for the attempts that a client's workers have ended. */

import { invalidField } from '../base/errors.js'
import type { ActiveJob } from '../wire/types.js'

export interface CompletedEvent {
  readonly job: ActiveJob
  readonly output: unknown
  /** How long the handler ran. */
  readonly durationMs: number
}

export interface FailureEvent {
  readonly job: ActiveJob
  /** What the handler threw, or a `MillpondError` such as `handler_timeout`. */
  readonly error: unknown
  /** How long the handler ran. */
  readonly durationMs: number
}

/**
 * Each is emitted once the server has stored the attempt's end. A snooze, a suspension, a stop's release and a lost
 * lease emit none. Listeners are not awaited, and their errors go to the worker's `onError`.
 */
export interface AttemptEvents {
  completed: CompletedEvent
  /** The attempt failed, and the job will run again. */
  retried: FailureEvent
  /** The attempt failed, and was the job's last. */
  failed: FailureEvent
}

export type Listener<Name extends keyof AttemptEvents> = (event: AttemptEvents[Name]) => unknown

export class Listeners {
  readonly #byName: { [Name in keyof AttemptEvents]: Set<Listener<Name>> } = {
    completed: new Set(),
    retried: new Set(),
    failed: new Set()
  }

  get isEmpty(): boolean {
    const { completed, retried, failed } = this.#byName
    return completed.size + retried.size + failed.size === 0
  }

  /** Calls the listeners of an event. `report` receives what they throw or reject with. */
  emit<Name extends keyof AttemptEvents>(
    name: Name,
    event: AttemptEvents[Name],
    report: (error: unknown) => void
  ): void {
    for (const listener of [...this.of(name)]) new Promise((resolve) => resolve(listener(event))).catch(report)
  }

  /** Returns the listeners of an event, which the caller may change. */
  of<Name extends keyof AttemptEvents>(name: Name): Set<Listener<Name>> {
    if (!Object.hasOwn(this.#byName, name)) throw invalidField('event', name, 'completed, retried or failed')
    return this.#byName[name]
  }
}
