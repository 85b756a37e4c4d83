/** The error type of every failed call. */

/** What a failed call stored: nothing, or possibly some or all of it. */
export type Effect = 'none' | 'unknown'

export interface ErrorDetails {
  status?: number
  reason?: string
  field?: string
  value?: string
  limit?: string
  retryable?: boolean
  effect?: Effect
  retryAfterMs?: number
  sentCount?: number
  cause?: unknown
}

/** A call that the server refused, that got no response, or whose arguments the SDK rejected. */
export class MillpondError extends Error {
  static {
    shareBetweenCopies(this, 'MillpondError')
  }

  override readonly name = 'MillpondError'
  /**
   * A server error code such as `queue_not_found`, or one of the SDK's own: `unreachable`, `connection_lost`,
   * `unexpected_response`, `attach_failed`, `closed`, `job_failed`, `job_cancelled`, `result_timeout`,
   * `output_unavailable`, `invalid_middleware`, `codec_failed`, or the reason that a handler was aborted.
   */
  readonly code: string
  /** The HTTP status, if there was a response. */
  readonly status: number | undefined
  /** The case of the code, if the server names one, such as `role_refused`. */
  declare readonly reason?: string
  /** The invalid field, its value, and the limit that it exceeds. */
  readonly field: string | undefined
  readonly value: string | undefined
  readonly limit: string | undefined
  /** Whether the same call can succeed later. */
  readonly retryable: boolean
  readonly effect: Effect
  /** The delay that the server requested before a retry. */
  readonly retryAfterMs: number | undefined
  /** If `sendAll` or a batch failed after its first request: the number of leading jobs that were sent. */
  readonly sentCount: number | undefined
  /** If a schema refused a value: each problem. It is not enumerable, so a job's stored error leaves it out. */
  declare readonly schemaIssues?: readonly { field: string; message: string }[]

  constructor(code: string, message: string, details: ErrorDetails = {}) {
    super(message, 'cause' in details ? { cause: details.cause } : undefined)
    this.code = code
    this.status = details.status
    if (details.reason !== undefined) this.reason = details.reason
    this.field = details.field
    this.value = details.value
    this.limit = details.limit
    this.retryable = details.retryable ?? false
    this.effect = details.effect ?? 'none'
    this.retryAfterMs = details.retryAfterMs
    this.sentCount = details.sentCount
  }
}

/** Thrown by a handler, fails the job without using its remaining retries. */
export class TerminalError extends Error {
  static {
    shareBetweenCopies(this, 'TerminalError')
  }

  override readonly name: string = 'TerminalError'
}

/**
 * @internal Makes `instanceof` accept the instances of the same class in another copy of the SDK, as a monorepo or a
 * bundle can have. The application's subclasses keep the usual test.
 */
export function shareBetweenCopies(type: { prototype: object }, name: string): void {
  const brand = Symbol.for(`millpond.${name}`)
  Object.defineProperty(type.prototype, brand, { value: true })
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== type) return Error[Symbol.hasInstance].call(this, value)
      return isObject(value) && brand in ((Object.getPrototypeOf(value) ?? {}) as object)
    }
  })
}

/** Returns the error for an invalid argument. `expected` completes "FIELD is VALUE, expected …". */
export function invalidField(field: string, value: unknown, expected: string, limit?: number): MillpondError {
  const shown = (typeof value === 'string' ? JSON.stringify(value) : describe(value)).slice(0, 200)
  return new MillpondError('invalid_field', `${field} is ${shown}, expected ${expected}`, {
    field,
    value: shown,
    limit: limit?.toString()
  })
}

/** Returns `value` if it is an integer in the range, and throws otherwise. */
export function checkInteger(field: string, value: number, least: number, most: number): number {
  if (Number.isInteger(value) && value >= least && value <= most) return value
  throw invalidField(field, value, `an integer from ${least} to ${most}`, value < least ? least : most)
}

export function checkFunction(field: string, value: unknown): void {
  if (typeof value !== 'function') throw invalidField(field, value, 'a function')
}

export function checkBoolean(field: string, value: unknown): void {
  if (typeof value !== 'boolean') throw invalidField(field, value, 'a boolean')
}

export function checkObject(field: string, value: unknown): void {
  if (!isObject(value) || Array.isArray(value)) throw invalidField(field, value, 'an object')
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null
}

/** Throws unless `options` is an object with only the `known` fields. */
export function refuseUnknown(options: object, known: readonly string[]): void {
  // Only the type is shown, because a connection string passed by mistake contains a password.
  if (!isObject(options)) throw invalidField('typeof options', typeof options, 'an object')
  const field = Object.keys(options).find((name) => !known.includes(name))
  if (field === undefined) return
  const hint = known.length > 0 ? `known options: ${known.join(', ')}` : 'this call has none'
  throw new MillpondError('unknown_field', `${field} is not an option; ${hint}`, { field })
}

/**
 * @internal Rewords the server's refusal of a key's role, which names a request that the application did not write.
 * `roles` includes `worker`. Other errors are returned unchanged.
 */
export function namingRole(error: unknown, subject = 'a worker', roles = 'worker'): unknown {
  if (!hasCode(error, 'credential_scope')) return error
  // A server before 0.6.0 names the role only in its message.
  const role = error.reason === 'role_refused' ? error.value : /the role (\w+) does not permit/.exec(error.message)?.[1]
  if (role === undefined || role === 'worker') return error
  const message = `${subject} needs a key with --role ${roles}, but this key has the role ${role}`
  const { status, reason, value } = error
  return new MillpondError(error.code, message, { status, reason, value, cause: error })
}

/** Returns whether `error` is a {@link MillpondError} with this code. */
export function hasCode(error: unknown, code: string): error is MillpondError {
  return error instanceof MillpondError && error.code === code
}

/** Resolves to `undefined` if the call fails with one of the server's error codes. */
export async function unless<T>(codes: string[], call: Promise<T>): Promise<T | undefined> {
  try {
    return await call
  } catch (error) {
    if (error instanceof MillpondError && codes.includes(error.code)) return undefined
    throw error
  }
}

/** Resolves to `undefined` if the call's queue does not exist. */
export function unlessMissing<T>(call: Promise<T>): Promise<T | undefined> {
  return unless(['queue_not_found'], call)
}

/** Returns whether a request failed because its queue no longer exists. */
export function isQueueGone(error: unknown): boolean {
  return hasCode(error, 'queue_not_found') || hasCode(error, 'environment_not_found')
}

/** Returns the message of any thrown value. */
export function messageOf(error: unknown): string {
  // A failed connection to a host with several addresses is an AggregateError with an empty message.
  if (error instanceof AggregateError && !error.message) return error.errors.map(messageOf).join('; ')
  return error instanceof Error ? error.message : describe(error)
}

function describe(value: unknown): string {
  if (typeof value === 'function') return 'a function'
  if (!isObject(value) || value instanceof Date) return String(value)
  return Array.isArray(value) ? 'an array' : 'an object'
}

/** @internal Returns the message for a feature that an older server lacks. */
export function unsupported(feature: string): string {
  return `this Millpond server does not support ${feature}; upgrade it`
}
