/** The events for the attempts of a client's workers. */

import { callerNames } from '../base/callers.js'
import { invalidField } from '../base/errors.js'
import { isPromise } from '../wire/schema.js'
import type { ActiveJob } from '../wire/types.js'

export interface StartedEvent {
  /** Its `retryCount` and `resumed` tell a retry and a resumed workflow from the first run. */
  readonly job: ActiveJob
}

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
  /** How long the handler or the step ran. */
  readonly durationMs: number
  /** Set if only this step of a workflow is retried. */
  readonly step?: string
}

/**
 * All but `started` are emitted once the server has stored the attempt's end. A snooze, a suspension, a stop's release
 * and a lost lease emit none. Listeners hold no slot, but the job's next event and a stop wait for them. Their errors go
 * to the worker's `onError`.
 */
export interface AttemptEvents {
  /** A run of the handler begins, with its middleware and schema. It does not wait for the listeners. */
  started: StartedEvent
  completed: CompletedEvent
  /** The attempt or a workflow's step failed, and will run again. */
  retried: FailureEvent
  /** The attempt failed, and was the job's last. */
  failed: FailureEvent
}

export type Listener<Name extends keyof AttemptEvents> = (event: AttemptEvents[Name]) => unknown

type ListenersByName = { [Name in keyof AttemptEvents]: Set<Listener<Name>> }

function noListeners(): ListenersByName {
  return { started: new Set(), completed: new Set(), retried: new Set(), failed: new Set() }
}

let waitCount = 0

export class Listeners {
  /** The last event of each job whose listeners are still running. */
  readonly #running = new Map<string, Promise<unknown>>()
  /** These end the waits for running listeners, by the name of the function that awaits each. */
  readonly #waits = new Map<string, () => void>()
  /** Ends the wait for the listener that has yet to return. */
  #plainCaller: (() => void) | undefined
  readonly #ofClient = noListeners()
  readonly #byQueue = new Map<string, ListenersByName>()

  /** Returns whether an event of a job in this queue has a listener. */
  has(name: keyof AttemptEvents, queue: string): boolean {
    return this.#ofClient[name].size > 0 || Boolean(this.#byQueue.get(queue)?.[name].size)
  }

  /**
   * Calls the listeners of an event, after those of the job's earlier events. Returns a promise unless all have ended.
   * `report` receives what they throw or reject with.
   */
  emit<Name extends keyof AttemptEvents>(
    name: Name,
    event: AttemptEvents[Name],
    report: (error: unknown) => void
  ): Promise<unknown> | undefined {
    const callAll = () => {
      const listeners = [...this.#ofClient[name], ...(this.#byQueue.get(event.job.queue)?.[name] ?? [])]
      const calls = listeners.flatMap((listener) => this.#call(listener, event, report) ?? [])
      return calls.length > 0 ? Promise.all(calls) : undefined
    }
    const { id } = event.job
    const running = this.#running.get(id)?.then(callAll) ?? callAll()
    if (running) this.#running.set(id, running)
    return running?.then(() => this.#running.get(id) === running && this.#running.delete(id))
  }

  /** Stops waiting for the listener that is the caller, if any. One that awaits a stop would otherwise wait for itself. */
  excuseCaller(): void {
    this.#plainCaller?.()
    if (this.#waits.size > 0) for (const name of callerNames()) this.#waits.get(name)?.()
  }

  #call<Event>(
    listener: (event: Event) => unknown,
    event: Event,
    report: (error: unknown) => void
  ): Promise<void> | undefined {
    let end!: () => void
    const ended = new Promise<void>((resolve) => (end = resolve))
    this.#plainCaller = end
    try {
      const result = listener(event)
      if (!isPromise(result)) return undefined
      void this.#waitFor(result, end).catch(report).then(end)
      return ended
    } catch (error) {
      report(error)
      return undefined
    } finally {
      this.#plainCaller = undefined
    }
  }

  /** Awaits a listener in a function with a unique name, which is then in the async stack of the listener's calls. */
  #waitFor(result: Promise<unknown>, end: () => void): Promise<void> {
    waitCount += 1
    const name = `millpondListener${waitCount}`
    const wait = Object.defineProperty(async () => void (await result), 'name', { value: name })
    this.#waits.set(name, end)
    return wait().finally(() => this.#waits.delete(name))
  }

  /** Returns the listeners of an event, for all queues or for one. The caller may change them. */
  of<Name extends keyof AttemptEvents>(name: Name, queue?: string): Set<Listener<Name>> {
    if (!Object.hasOwn(this.#ofClient, name)) throw invalidField('event', name, 'started, completed, retried or failed')
    if (queue === undefined) return this.#ofClient[name]
    const own = this.#byQueue.get(queue) ?? noListeners()
    this.#byQueue.set(queue, own)
    return own[name]
  }
}
