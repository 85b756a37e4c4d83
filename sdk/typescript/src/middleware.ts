/** The functions that an application wraps around a client's sends and attempts. */

import { invalidField, refuseUnknown } from './errors.js'
import type { ActiveJob, SendOptions } from './types.js'

/** A job that is about to be sent. Middleware can replace `data` and change `options`. */
export interface OutgoingJob {
  /** The queue, or for `publish` the event. */
  readonly queue: string
  data: unknown
  readonly options: SendOptions
}

/** One call of a handler. */
export interface RunningAttempt {
  /** The job, or the first job of a batch. */
  readonly job: ActiveJob
  readonly jobs: readonly ActiveJob[]
  /** The handler's signal. */
  readonly signal: AbortSignal
}

/** Each function must call `next` once and return its result, or throw. */
export interface Middleware {
  /** Runs around each call that sends jobs. Throwing before `next` stores nothing. */
  send?: <Result>(jobs: readonly OutgoingJob[], next: () => Promise<Result>) => Promise<Result>
  /** Runs around each call of a handler. Its result or error is treated as the handler's. */
  attempt?: (attempt: RunningAttempt, next: () => Promise<unknown>) => Promise<unknown>
}

type Layer<Subject> = (subject: Subject, next: () => Promise<unknown>) => Promise<unknown>

/** The middleware of one kind. The first that was added is the outermost. */
export class Chain<Subject> {
  #layers: readonly Layer<Subject>[] = []

  /** Lets callers skip building a subject that nothing would read. */
  get isEmpty(): boolean {
    return this.#layers.length === 0
  }

  add(layer: Layer<Subject>): void {
    this.#layers = [...this.#layers, layer]
  }

  run<Result>(subject: Subject, action: () => Promise<Result>): Promise<Result> {
    const layers = this.#layers
    const enter = async (depth: number): Promise<unknown> => {
      const layer = layers[depth]
      return layer ? layer(subject, () => enter(depth + 1)) : action()
    }
    return enter(0) as Promise<Result>
  }
}

export class Chains {
  readonly send = new Chain<readonly OutgoingJob[]>()
  readonly attempt = new Chain<RunningAttempt>()

  use(middleware: Middleware): void {
    refuseUnknown(middleware, ['send', 'attempt'])
    const { send, attempt } = middleware
    for (const [field, layer] of Object.entries({ send, attempt })) {
      if (layer !== undefined && typeof layer !== 'function') throw invalidField(field, layer, 'a function')
    }
    if (send) this.send.add(send.bind(middleware))
    if (attempt) this.attempt.add(attempt.bind(middleware))
  }
}
