/** The part of a task's declaration that its senders need. */

import { checkInteger, checkObject, invalidField, isObject } from '../base/errors.js'
import { DECLARED, toWire, type Declaring } from '../wire/convert.js'
import { CENTURY_MS } from '../wire/request-limits.js'
import type { StandardSchema } from '../wire/schema.js'
import { checkName, checkSchema } from '../wire/signals.js'
import type { SignalSchemas } from '../wire/step-types.js'
import type * as T from '../wire/types.js'
import { checkCostOptions, type Cost, type CostOptions } from './cost.js'

const NAME = /^(?!\.\.?$)[\w.~-]{1,255}$/
const DAY_MS = 86_400_000

/** These have no defaults here, because older servers refuse their fields. */
const FAILURE = ['onFailure', 'onFailureTask', 'deleteFailedAfterMs'] as const
const LIMITING = ['limit', 'cost', 'circuitBreaker'] as const
export const NEWER = [...FAILURE, ...LIMITING]
type NewerOption = (typeof NEWER)[number]

export const JOB_DEFAULTS: Required<Omit<T.JobOptions, NewerOption>> = {
  retryLimit: 3,
  retryDelayMs: 1000,
  retryBackoff: true,
  retryDelayMaxMs: 3_600_000,
  retryFactorPermille: null,
  heartbeatMs: 30_000,
  expireInMs: 900_000,
  retentionMs: 14 * DAY_MS,
  deleteAfterMs: 7 * DAY_MS,
  deadLetter: null,
  onComplete: null,
  rerunLost: false
}

/** What a task's queue has for an option that the task does not declare. */
export const QUEUE_DEFAULTS: Required<Omit<T.JobQueueChanges, 'annotations' | 'fair' | 'tierWeights' | NewerOption>> = {
  ...JOB_DEFAULTS,
  rateLimit: null,
  groupRateLimit: null,
  concurrencyMax: null,
  warningSize: 10_000
}

const JOB = [...Object.keys(JOB_DEFAULTS), ...FAILURE, 'priority']
const SENT = [...JOB, 'cost']
const QUEUE = [...Object.keys(QUEUE_DEFAULTS), ...NEWER, 'policy', 'fair', 'tierWeights']
export const SENDER_OPTIONS = [...new Set(['schema', 'signals', ...JOB, ...QUEUE, 'defaultCost', 'delayMs'])]

/** A task that needs no input can be called without one. */
export type Arguments<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options]

export interface SendSettings {
  schema: StandardSchema | undefined
  signals: SignalSchemas | undefined
  cost: Cost | undefined
  /** Not in `job`, because the server has no default delay to declare. */
  delayMs: number | undefined
  job: T.SendOptions
  queue: T.JobQueueOptions
  /** Set for a workflow. */
  version?: number | undefined
}

export function checkDeclaredName(name: string): void {
  if (typeof name !== 'string' || !NAME.test(name)) {
    throw invalidField('name', name, '1 to 255 letters, digits and _.~-')
  }
}

export function sendSettingsOf(
  options: CostOptions & {
    schema?: StandardSchema
    signals?: SignalSchemas
    onFailure?: unknown
    delayMs?: number
  }
): SendSettings {
  const { schema, signals, cost, defaultCost, delayMs, ...rest } = options
  if (schema !== undefined) checkSchema('schema', schema)
  if (signals !== undefined) checkObject('signals', signals)
  for (const [name, each] of Object.entries(signals ?? {})) {
    checkName(name)
    checkSchema(`signals.${name}`, each)
  }
  checkCostOptions(options)
  if (delayMs !== undefined) checkInteger('delayMs', delayMs, 0, CENTURY_MS)
  rest.onFailure = nameOf('onFailure', rest.onFailure, 'a task or its name')
  rest.limit = nameOf('limit', rest.limit, 'the result of limit() or its name')
  toWire(rest)
  return { schema, signals, cost, delayMs, job: pick(rest, JOB), queue: pick({ ...rest, cost: defaultCost }, QUEUE) }
}

export function pick(options: object, names: string[]): object {
  return Object.fromEntries(
    Object.entries(options).filter(([name, value]) => value !== undefined && names.includes(name))
  )
}

/** Returns the options of a job that a task sends itself. It has the task's delay unless the send says when it starts. */
export function optionsOfSend({ job, delayMs }: SendSettings, given?: T.SendOptions): T.SendOptions {
  const options = withDeclared(job, given)
  if (delayMs && (options.delayMs ?? options.startAt ?? options.debounceDelayMs) === undefined)
    options.delayMs = delayMs
  return options
}

/** Returns the options of one job, with those of its task for the rest. A retry takes those from a later release. */
export function withDeclared(declared: T.SendOptions, given: T.SendOptions = {}): T.SendOptions {
  if (!isObject(given)) throw invalidField('options', given, 'an object')
  if (isObject(given.onFailure)) throw invalidField('onFailure', given.onFailure, 'the name of a task or queue')
  const options: Record<string, unknown> & T.SendOptions & Declaring = { ...declared }
  for (const [name, value] of Object.entries(given)) if (value !== undefined) options[name] = value
  const inherited = Object.entries(declared).filter(([name]) => given[name] === undefined)
  options[DECLARED] = (sent) => unchangedNames(inherited, sent as Record<string, unknown>)
  return options
}

/** Returns the names of the inherited options that middleware has left alone, or nothing for a job without options. */
function unchangedNames(inherited: [string, unknown][], sent: Record<string, unknown>): string[] | undefined {
  if (SENT.every((name) => sent[name] === undefined)) return undefined
  return inherited.flatMap(([name, value]) => (sent[name] === value ? [name] : []))
}

function nameOf(field: string, given: unknown, expected: string): string | null | undefined {
  if (given === undefined || given === null || typeof given === 'string') return given
  if (isObject(given) && typeof given.name === 'string') return given.name
  throw invalidField(field, given, expected)
}
