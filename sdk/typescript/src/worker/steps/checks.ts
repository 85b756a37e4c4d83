/** Checks of what a handler passes to its steps. They run first, so that one job cannot spoil a shared request. */

import { types } from 'node:util'

import {
  checkBoolean,
  checkInteger,
  invalidField,
  isObject,
  messageOf,
  refuseUnknown,
  TerminalError
} from '../../base/errors.js'
import { encode } from '../../base/exact-json.js'
import { briefError, storedError } from '../../base/stored-error.js'
import { wellFormedJson } from '../../base/well-formed.js'
import { copy } from '../../send/outgoing.js'
import { duration } from '../../wire/convert.js'
import { checkSchema, NAME_BYTES_MAX } from '../../wire/signals.js'
import type { CallOptions, StepOptions, WaitOptions } from '../../wire/step-types.js'
import { checkDelay, DELAY_MAX_MS } from '../delays.js'
import { digestsOf } from './digests.js'
import { diagnosed } from './errors.js'
import { snapshot } from './snapshot.js'
import type { Children, ErrorClass, ErrorClasses } from './types.js'

const SHOWN_ERROR_LENGTH_MAX = 16_000
/** The server's limits. */
export const RESULT_BYTES_MAX = 1024 * 1024
const RETRIES_MAX = 1_000_000
const CHILDREN_MAX = 1_000_000

export const WORKFLOW_HINT = ', or declare a workflow, which refuses this'
export const STEP_OPTIONS = ['retries', 'retryDelayMs', 'discardFailedChunks', 'circuitBreaker']

/** Returns the error with which a step fails its job for good. */
export function refusal(name: unknown, cause: unknown, kind = 'run'): TerminalError {
  const noun = kind === 'call' ? kind : 'step'
  const step = typeof name === 'string' ? `${noun} ${JSON.stringify(name.slice(0, NAME_BYTES_MAX))}` : `a ${noun}`
  // The step's position in a shared request means nothing to a reader.
  const error = new TerminalError(`${step}: ${messageOf(cause).replace(/^steps\[\d+\]\./, '')}`)
  return diagnosed(error, { cause: 'refusal', step: typeof name === 'string' ? name : undefined })
}

export function needsNewerServer(name: string, feature: string): TerminalError {
  return refusal(name, `this Millpond server does not support ${feature}; upgrade it`)
}

/** Returns the result of a step's check, or throws its refusal. */
export function checked<T>(name: unknown, check: () => T, kind?: string): T {
  try {
    return check()
  } catch (error) {
    throw refusal(name, error, kind)
  }
}

export function checkStepOptions(options: StepOptions): void {
  refuseUnknown(options, STEP_OPTIONS)
  const { retries, retryDelayMs, discardFailedChunks = false, circuitBreaker = true } = options
  checkBoolean('discardFailedChunks', discardFailedChunks)
  checkBoolean('circuitBreaker', circuitBreaker)
  if (retries !== undefined) checkInteger('retries', retries, 0, RETRIES_MAX)
  if (retryDelayMs === undefined) return
  if (retries === undefined) throw invalidField('retryDelayMs', retryDelayMs, 'none without retries')
  duration('retryDelayMs', retryDelayMs)
  checkDelay(retryDelayMs, DELAY_MAX_MS, 'retryDelayMs')
}

/** Returns the JSON text of a result, if there is one. */
export function resultJson(result: unknown): string | undefined {
  if (result === undefined) return undefined
  const json = wellFormedJson(encode('the result', result))
  const bytes = Buffer.byteLength(json)
  if (bytes > RESULT_BYTES_MAX)
    throw new RangeError(`the result has ${bytes} bytes, and the limit is ${RESULT_BYTES_MAX}`)
  return json
}

/** Returns an error as a job's list of steps shows it. */
export function shownError(error: unknown): object {
  const stored = storedError(error)
  if (JSON.stringify(stored).length <= SHOWN_ERROR_LENGTH_MAX && snapshot(stored)) return stored
  return briefError(stored) ?? { message: 'the thrown value is too large to show' }
}

export function sleepMs(until: number | Date): number {
  return types.isDate(until) ? sleepUntilMs(until) : sleepForMs(until)
}

export function sleepForMs(durationMs: number): number {
  return checkDelay(durationMs, DELAY_MAX_MS, 'the duration')
}

export function sleepUntilMs(time: Date): number {
  if (!types.isDate(time) || Number.isNaN(time.getTime())) throw invalidField('the time', time, 'a valid Date')
  return sleepForMs(time.getTime() - Date.now())
}

/** Checks the options of a wait, and returns its timeout. */
export function waitMs(options: WaitOptions): number | undefined {
  refuseUnknown(options, ['timeoutMs', 'schema'])
  const { timeoutMs, schema } = options
  if (schema !== undefined) checkSchema('schema', schema)
  return timeoutMs === undefined ? undefined : checkDelay(timeoutMs, DELAY_MAX_MS, 'timeoutMs')
}

/** Checks the arguments of a call, and copies what the handler could change before it is sent. */
export function childrenOf(
  jobs: unknown,
  returns: 'one' | 'all',
  options: CallOptions & { settled?: boolean }
): Children {
  refuseUnknown(options, ['timeoutMs', 'detached', ...(returns === 'all' ? ['settled'] : [])])
  const { timeoutMs, detached = false, settled = false } = options
  checkBoolean('detached', detached)
  checkBoolean('settled', settled)
  if (!Array.isArray(jobs)) throw invalidField('jobs', jobs, 'an array')
  checkInteger('jobs.length', jobs.length, 0, CHILDREN_MAX)
  return {
    jobs: Array.from(jobs, (job: unknown) => (isObject(job) && typeof job.queue === 'string' ? copy(job) : job)),
    digests: digestsOf(jobs),
    returns: settled ? 'settled' : returns,
    timeoutMs: waitMs({ timeoutMs }),
    detached
  }
}

export function classesOf(field: string, given: unknown): ErrorClass[] | undefined {
  if (given === undefined) return undefined
  if (isErrorClass(given)) return [given]
  if (!Array.isArray(given)) throw invalidField(field, given, 'an error class or an array of them')
  return Array.from(given, (each: unknown, index) => {
    if (isErrorClass(each)) return each
    throw invalidField(`${field}[${index}]`, each, 'an error class')
  })
}

/** Returns the classes of the option `errors` by key, or nothing if it is not an object of them. */
export function classesByKey(given: unknown): ErrorClasses | undefined {
  if (!isObject(given) || Array.isArray(given)) return undefined
  const entries = Object.entries(given).map(([key, each]) => {
    if (key === '' || key.startsWith('$'))
      throw invalidField('a key of errors', key, 'a name that does not start with $')
    if (!isErrorClass(each)) throw invalidField(`errors.${key}`, each, 'an error class')
    return [key, each] as const
  })
  return new Map(entries)
}

/** A test runner's sandbox has its own `Error`, and `ZodError` defines `instanceof` without extending it. */
function isErrorClass(value: unknown): value is ErrorClass {
  if (typeof value !== 'function') return false
  return 'message' in Object(value.prototype) || Object.hasOwn(value, Symbol.hasInstance)
}
