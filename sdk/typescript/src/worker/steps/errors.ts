/** The errors that sleeps, waits and calls throw into a handler. */

import { shareBetweenCopies, TerminalError } from '../../base/errors.js'
import { causesOf, fieldOf } from '../../base/stored-error.js'
import { ENDINGS, storedMessage } from '../../wire/failure.js'
import type { ChildOutcome } from './types.js'

/** Nested calls each quote and wrap their child's error. These bounds keep the outermost and innermost parts. */
const QUOTE_START_LENGTH = 500
const QUOTE_END_LENGTH = 1000
const CAUSES_KEPT = 6

/**
 * The reason of a suspended job's signal. `sleep` and `waitForSignal` throw it, and catching it changes nothing. When a
 * stop makes a step throw it, it never counts as an unhandled rejection.
 */
export class SuspendedError extends Error {
  static {
    shareBetweenCopies(this, 'SuspendedError')
  }

  override readonly name: string = 'SuspendedError'
}

/** What a workflow catches in place of an error whose class is not in its option `errors`. It has that error's fields. */
export class StepError extends Error {
  static {
    shareBetweenCopies(this, 'StepError')
  }
}

/** @internal A workflow has not repeated its stored steps. The server lets the job wait for another release. */
export class Departure extends TerminalError {}

/** @internal The facts behind a departure or refusal. */
export interface Diagnosis {
  cause: 'missing_step' | 'other_children' | 'refused_signal' | 'steps_of_task' | 'refusal'
  step: string | undefined
  /** The message of an error that the handler threw instead of asking for the step. */
  thrown?: string | undefined
}

/** They are not fields of their errors, which would store them with the job. */
const diagnoses = new WeakMap<object, Diagnosis>()

/** @internal */
export function diagnosed(error: TerminalError, diagnosis: Diagnosis): TerminalError {
  diagnoses.set(error, diagnosis)
  return error
}

/** @internal */
export function diagnosisOf(error: unknown): Diagnosis | undefined {
  return diagnoses.get(error as object)
}

/** A wait has timed out. Unless the handler catches it, the job fails for good. */
export class SignalTimeoutError extends TerminalError {
  static {
    shareBetweenCopies(this, 'SignalTimeoutError')
  }

  override readonly name: string = 'SignalTimeoutError'
  readonly signalName: string

  constructor(signalName: string) {
    super(`the wait for signal ${JSON.stringify(signalName)} timed out`)
    this.signalName = signalName
  }
}

/** A child has ended without completing. It has spent its own retries, so if uncaught this fails the job for good. */
export class CallError extends TerminalError {
  static {
    shareBetweenCopies(this, 'CallError')
  }

  override readonly name: string = 'CallError'
  /** The name of the call. */
  readonly call: string
  /** The child's queue and ID, and its position in the call. */
  readonly queue: string
  readonly id: string
  readonly index: number
  readonly state: 'failed' | 'cancelled' | 'expired' | 'deleted'
  /** How many children of the call did not complete. */
  readonly failedCount: number

  constructor(call: string, child: Omit<ChildOutcome, 'state'> & { state: CallError['state'] }, failedCount = 1) {
    const { queue, id, index, state, output, existing } = child
    const count = failedCount > 1 ? ` (${failedCount} children did not complete)` : ''
    const ending = `${ENDINGS[state]}${state === 'failed' ? quote(output) : ''}`
    const isInTheWay = existing && (state === 'failed' || state === 'cancelled')
    const remedy = isInTheWay ? '; it is an existing job with the same ID or key, so retry or delete it first' : ''
    super(`call ${JSON.stringify(call)}${count}: job ${id} in ${queue} ${ending}${remedy}`, {
      cause: withFewCauses(output)
    })
    this.call = call
    this.queue = queue
    this.id = id
    this.index = index
    this.state = state
    this.failedCount = failedCount
  }

  /** The child's stored error, which is also the `cause`. As a field it would be stored twice at each level. */
  get output(): unknown {
    return this.cause
  }
}

/** A call has timed out. Unless the handler catches it, the job fails for good. */
export class CallTimeoutError extends TerminalError {
  static {
    shareBetweenCopies(this, 'CallTimeoutError')
  }

  override readonly name: string = 'CallTimeoutError'
  /** The name of the call. */
  readonly call: string

  constructor(call: string) {
    super(`call ${JSON.stringify(call)} timed out`)
    this.call = call
  }
}

function quote(output: unknown): string {
  const name = fieldOf(output, 'name')
  const parts = [name === 'CallError' ? undefined : name, storedMessage(output)]
  const text = parts.map((part) => (typeof part === 'string' ? `: ${part}` : '')).join('')
  if (text.length <= QUOTE_START_LENGTH + QUOTE_END_LENGTH) return text
  return `${text.slice(0, QUOTE_START_LENGTH)} … ${text.slice(-QUOTE_END_LENGTH)}`.replace(/\p{Surrogate}/gu, '')
}

function withFewCauses(output: unknown): unknown {
  const causes = causesOf(output)
  return causes.length > CAUSES_KEPT ? { ...(output as object), cause: causes.at(-CAUSES_KEPT) } : output
}
