/** One messaging operation: its span, if a tracer is registered, and its measurements. */

import { now } from '../base/clock.js'
import { MillpondError } from '../base/errors.js'
import { briefError, isError, storedError } from '../base/stored-error.js'
import { guarded, STATUS_ERROR, withContext, type Attributes, type Context, type Link, type Span } from './api.js'

/** The `error.type` of a thrown value that is not an `Error`. */
const OTHER_ERROR = '_OTHER'

export type OperationType = 'send' | 'receive' | 'process' | 'settle'

/** A thrown value, which can be `undefined`. */
export interface Failure {
  reason: unknown
}

/** Receives the measurements of operations. Their attributes do not identify a job. */
export interface Recorder {
  /** Returns whether a meter provider is registered. */
  isActive(): boolean
  /** `count` is the number of jobs that the operation sent or received. */
  record(type: OperationType, attributes: Attributes, seconds: number, count: number): void
}

/** Returns the attributes that say which jobs an operation concerns. */
export function jobAttributes(jobs: readonly { id: string }[]): Attributes {
  return jobs.length === 1 ? { 'messaging.message.id': jobs[0]!.id } : { 'messaging.batch.message_count': jobs.length }
}

export class Operation {
  /** The parent context with this operation's span. */
  readonly context: Context
  /** The number of jobs that were sent or received. */
  count = 0
  readonly #span: Span | undefined
  readonly #attributes: Attributes
  readonly #recorder: Recorder | undefined
  readonly #startedAt = now()

  constructor(context: Context, span: Span | undefined, attributes: Attributes, recorder?: Recorder) {
    this.context = context
    this.#span = span
    this.#attributes = attributes
    this.#recorder = recorder
  }

  /** Adds what only the response can tell to the span. */
  describe(attributes: Attributes, links: Link[] = []): void {
    guarded(() => this.#span?.setAttributes(attributes))
    if (links.length > 0) guarded(() => this.#span?.addLinks?.(links))
  }

  /** Calls `run` in the operation's context, and ends the operation with its outcome. */
  async run<T>(run: () => Promise<T>, onResult?: (result: T) => void): Promise<T> {
    let failure: Failure | undefined
    try {
      const result = await withContext(this.context, run)
      onResult?.(result)
      return result
    } catch (reason) {
      failure = { reason }
      throw reason
    } finally {
      this.end(failure)
    }
  }

  end(failure?: Failure): void {
    const error = failure && { 'error.type': errorType(failure.reason) }
    guarded(() => {
      if (!error || !this.#span) return
      // Traces leave the process, so they get the same redacted text as the job.
      const { reason } = failure
      const brief: { message?: string } = briefError(reason) ?? briefError(storedError(reason)) ?? {}
      this.#span.setAttributes(error)
      if (error['error.type'] !== OTHER_ERROR) this.#span.recordException(brief)
      this.#span.setStatus({ code: STATUS_ERROR, message: brief.message })
    })
    guarded(() => this.#span?.end())
    const type = this.#attributes['messaging.operation.type'] as OperationType
    const seconds = (now() - this.#startedAt) / 1000
    guarded(() => this.#recorder?.record(type, { ...this.#attributes, ...error }, seconds, this.count))
  }
}

function errorType(reason: unknown): string {
  try {
    if (reason instanceof MillpondError) return reason.code
    return (isError(reason) && reason.constructor.name) || OTHER_ERROR
  } catch {
    // A getter or a proxy threw.
    return OTHER_ERROR
  }
}
