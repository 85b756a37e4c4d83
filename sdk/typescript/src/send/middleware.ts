/** The functions that an application wraps around a client's sends and attempts. */

import { checkFunction, invalidField, isObject, MillpondError, refuseUnknown, type Effect } from '../base/errors.js'
import type { ActiveJob, SendOptions } from '../wire/types.js'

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

/**
 * An object or a class instance with either function. Each must call `next` once, or throw. Otherwise the send or the
 * attempt fails with `invalid_middleware`.
 */
export interface Middleware {
  /**
   * Runs around each call that sends jobs. Throwing before `next` stores nothing. Unless it throws, the caller gets the
   * result or error of `next`.
   */
  send?: <Result>(jobs: readonly OutgoingJob[], next: () => Promise<Result>) => Promise<Result>
  /**
   * Runs around each call of a handler. Its result or error is treated as the handler's. If it returns `undefined`, the
   * result or error of `next` applies. If a sleep or wait suspends the job, `next` resolves with `undefined`.
   */
  attempt?: (attempt: RunningAttempt, next: () => Promise<unknown>) => Promise<unknown>
}

type Layer<Subject> = (subject: Subject, next: () => Promise<unknown>) => Promise<unknown>

/** The middleware of one kind. The first that was added is the outermost. */
export class Chain<Subject> {
  readonly #kind: keyof Middleware
  #layers: readonly Layer<Subject>[] = []

  constructor(kind: keyof Middleware) {
    this.#kind = kind
  }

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
      return layer ? this.#runLayer(layer, subject, () => enter(depth + 1)) : action()
    }
    return enter(0) as Promise<Result>
  }

  /** Succeeds only once `inner` has run, exactly once, and has ended. */
  async #runLayer(layer: Layer<Subject>, subject: Subject, inner: () => Promise<unknown>): Promise<unknown> {
    let running: Promise<unknown> | undefined
    let misuse: MillpondError | undefined
    let hasEnded = false
    const next = () => {
      if (running) misuse ??= this.#misuse('called next twice', 'unknown')
      else if (hasEnded) misuse ??= this.#misuse('called next after it had ended', 'none')
      const result = misuse ? Promise.reject(misuse) : (running = inner())
      // A layer that drops the promise must not crash the process.
      result.catch(() => {})
      return result
    }
    let returned: unknown
    try {
      returned = await layer(subject, next)
    } finally {
      hasEnded = true
    }
    if (!running) throw this.#misuse('returned without calling next', 'none')
    const replaces = this.#kind === 'attempt' && returned !== undefined
    const result = await (replaces ? running.catch(() => {}) : running)
    if (misuse) throw misuse
    return replaces ? returned : result
  }

  #misuse(what: string, effect: Effect): MillpondError {
    const message = `${this.#kind} middleware ${what}; it must call next once and await it, or throw`
    return new MillpondError('invalid_middleware', message, { effect })
  }
}

export class Chains {
  readonly send = new Chain<readonly OutgoingJob[]>('send')
  readonly attempt = new Chain<RunningAttempt>('attempt')

  use(middleware: Middleware): void {
    // An instance has fields of its own, such as a logger.
    const isInstance = isClassInstance(middleware)
    if (!isInstance) refuseUnknown(middleware, ['send', 'attempt'])
    const { send, attempt } = middleware
    if (isInstance && !send && !attempt) throw invalidField('middleware', middleware, 'a send or attempt method')
    for (const [field, layer] of Object.entries({ send, attempt })) {
      if (layer !== undefined) checkFunction(field, layer)
    }
    if (send) this.send.add(send.bind(middleware))
    if (attempt) this.attempt.add(attempt.bind(middleware))
  }
}

/** Does not compare with `Object.prototype`, because a test runner's sandbox has its own. */
function isClassInstance(value: unknown): boolean {
  const prototype: unknown = isObject(value) && Object.getPrototypeOf(value)
  return Boolean(prototype) && Object.getPrototypeOf(prototype) !== null
}
