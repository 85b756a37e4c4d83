/**
 * Converts between the client's names and values and those of the HTTP API: `expireInMs: 1500` is
 * `"expire_in": "1.5s"`. Every field is converted, so the server reports unknown options instead of the client
 * dropping them.
 */

import { checkObject, invalidField, isObject, MillpondError, unsupported } from '../base/errors.js'

/** Fields whose values, including their keys, belong to the user. */
const VERBATIM = new Set([
  ...['data', 'output', 'result', 'progress', 'annotations', 'tiers', 'extensions', 'error', 'replay', 'input'],
  ...['traceContext', 'trace_context', 'tierWeights', 'tier_weights', 'source_input']
])
const TIME = /^(time|.*_time|start_at|seen_at|started_at|.*_until|since|until|deadline)$/
const DURATIONS = new Set([
  ...['retry_delay', 'retry_delay_max', 'expire_in', 'retention', 'delete_after', 'heartbeat', 'delay', 'throttle'],
  ...['wait', 'grace', 'min_interval', 'look_back', 'bucket', 'statistics_retention', 'linger', 'max_open'],
  ...['visibility_timeout', 'max_wait', 'ttl', 'initial', 'per', 'dedup_window', 'debounce_delay'],
  ...['debounce_delay_max', 'delete_failed_after']
])

const DB_REFUSAL =
  'db is not an option here; only sends, flows, batches, publish and complete can join a transaction, with db in the options ' +
  'of the whole call'

/** `max` is a duration in a backoff, and a count in a rate limit. */
function isDuration(key: string, parent?: string): boolean {
  return DURATIONS.has(key) || (key === 'max' && parent === 'backoff')
}

export interface Field {
  name: string
  kind: 'verbatim' | 'time' | 'duration' | 'declaration' | 'null_output' | 'other'
  /** The last time or duration of this field, which the jobs of one response often share. */
  last?: { text: string; ms: number }
}

/** Converted names, cached because responses repeat them for every job. */
const clientFields = new Map<string, Field>()

/** The key of a task's job for a function that lists which of its options, as they are sent, the task has declared. */
export const DECLARED = Symbol('declared options')

export interface Declaring {
  [DECLARED]?: (options: object) => string[] | undefined
}

/** Converts options into a request body. `parent` is the option that holds them. */
export function toWire<Body = Record<string, unknown>>(options: object, parent?: string): Body {
  checkObject('options', options)
  const body: Record<string, unknown> = {}
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined) continue
    if (name === 'db') throw new MillpondError('unknown_field', DB_REFUSAL, { field: name })
    const snake = snakeCase(name)
    if (snake.endsWith('_ms') && isDuration(snake.slice(0, -3), parent)) {
      body[snake.slice(0, -3)] = value === null ? null : duration(name, value)
    } else if (isDuration(snake, parent)) {
      throw new MillpondError('unknown_field', `${name} is not an option; pass ${name}Ms in milliseconds`, {
        field: name
      })
    } else {
      body[snake] = VERBATIM.has(name) ? value : valueToWire(name, value)
    }
  }
  const declared = (options as Declaring)[DECLARED]?.(options)
  if (declared) body.declared_options = declared.map(wireName)
  return body as Body
}

function snakeCase(name: string): string {
  return /[A-Z]/.test(name) ? name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`) : name
}

/** Returns the name of an option in the HTTP API. */
export function wireName(name: string): string {
  return snakeCase(name).replace(/_ms$/, '')
}

export function duration(name: string, given: unknown): string {
  const value = name === 'delayMs' ? zeroIfPast(given) : given
  if (typeof value !== 'number' || !(value >= 0 && value <= Number.MAX_SAFE_INTEGER)) {
    throw invalidField(name, value, 'a number of milliseconds, 0 or more')
  }
  return `${Math.ceil(value) / 1000}s`
}

/** A delay is often computed as `time - Date.now()`, and that time can have just passed. */
export function zeroIfPast<T>(delayMs: T): T | 0 {
  return typeof delayMs === 'number' && Number.isFinite(delayMs) && delayMs < 0 ? 0 : delayMs
}

/** Refuses the values that `JSON.stringify` would turn into `null` or drop, which the server reads as absent. */
function valueToWire(name: string, value: unknown): unknown {
  if (value instanceof Date) {
    if (Number.isNaN(value.getTime())) throw invalidField(name, value, 'a valid date')
    return value.toISOString()
  }
  if (Array.isArray(value)) return value.map((item) => valueToWire(name, item))
  if (isObject(value)) return toWire(value, name)
  if (value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value)) return value
  throw invalidField(name, value, 'a string, a finite number, a boolean or a date')
}

/** Converts a response body. */
export function fromWire<T>(body: unknown): T {
  if (Array.isArray(body)) return body.map(fromWire) as T
  if (!isObject(body)) return body as T
  const result: Record<string, unknown> = {}
  for (const key of Object.keys(body)) convertField(result, key, body[key])
  return result as T
}

/** Adds one field of a response to `result`. */
export function convertField(result: Record<string, unknown>, key: string, value: unknown): void {
  let field = clientFields.get(key)
  if (!field) clientFields.set(key, (field = clientField(key)))
  if (field.kind === 'verbatim' || value === null) result[field.name] = value
  else if (field.kind === 'time') result[field.name] = new Date(milliseconds(field, value as string))
  else if (field.kind === 'duration') result[field.name] = milliseconds(field, value as string)
  else if (field.kind === 'null_output') result.output = null
  else if (field.kind === 'declaration') result[field.name] = declarationOf(value as object)
  else result[field.name] = fromWire(value)
}

/** The names of tasks belong to the user, and `overrides` has names of options as its values. */
function declarationOf({ options = {}, tasks = {}, overrides = [] as string[] }): object {
  return {
    options: fromWire(options),
    tasks: Object.fromEntries(Object.entries(tasks).map(([name, declared]) => [name, fromWire(declared)])),
    overrides: overrides.map((key) => clientField(key).name)
  }
}

export function milliseconds(field: Field, text: string): number {
  if (field.last && field.last.text === text) return field.last.ms
  const ms = field.kind === 'time' ? new Date(text).getTime() : Math.round(parseFloat(text) * 1000)
  field.last = { text, ms }
  return ms
}

export function clientField(key: string, parent?: string): Field {
  const name = key.replace(/_([a-z])/g, (_, letter: string) => letter.toUpperCase())
  if (isDuration(key, parent)) return { name: `${name}Ms`, kind: 'duration' }
  if (key === 'declaration' || key === 'null_output') return { name, kind: key }
  return { name, kind: VERBATIM.has(key) ? 'verbatim' : TIME.test(key) ? 'time' : 'other' }
}

/** The other fields in a message: a list at its end, or those that it expects. Values such as policies keep their form. */
const OTHER_FIELDS =
  /(?<=; known fields: | cannot be used together with )[\w, ]+$|(?<=, expected .{0,80})\b(?:dedup_\w+|debounce_\w+|singleton_key|depends_on)\b/g

/** Fields that a server up to 0.5.0 lacks, each with an older field that only the same requests have. */
const NEWER_FIELDS = new Map([
  ['delete_failed_after', 'delete_after'],
  ['dedup_key', 'created_after'],
  ['task', 'created_after'],
  ['exclude_children', 'created_after']
])

/** Returns whether a server has refused a field because it is too old, and not because the field is misplaced. */
function isNewerField({ code, message }: MillpondError, key: string): boolean {
  const older = code === 'unknown_field' && NEWER_FIELDS.get(key)
  return !!older && message.split(/[:,] /).includes(older)
}

/** Rethrows an error with the client's names for its fields, without the part of the path that matches `prefix`. */
export function rethrowWithClientField(error: unknown, prefix = /^/): never {
  if (!(error instanceof MillpondError) || error.status === undefined || error.field === undefined) throw error
  const [key = '', parent] = error.field.split('.').reverse()
  const rename = (text: string) => text.replace(/\w+/g, (key) => clientField(key, parent).name)
  const field = rename(error.field.replace(prefix, ''))
  const message = isNewerField(error, key)
    ? unsupported(rename(key))
    : error.message.replace(error.field, () => field).replace(OTHER_FIELDS, rename)
  throw new MillpondError(error.code, message, { ...error, field })
}
