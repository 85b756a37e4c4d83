/** What a connection's server supports. It is assumed to have a feature until it refuses that. */

import { hasCode, MillpondError, unsupported } from '../base/errors.js'
import { now } from '../base/timers.js'
import { PROBE_INTERVAL_MS } from './retry.js'

/** A route, or a field of a request, that an older server lacks. `sql_options` are those of schema version 20. */
export type Feature =
  | 'watch'
  | 'fetch_number'
  | 'combine'
  | 'combine_job'
  | 'after'
  | 'declared_options'
  | 'digest'
  | 'discard'
  | 'id_seed'
  | 'ignores_cancellations'
  | 'include_limit_delay'
  | 'null_output'
  | 'only_results'
  | 'outage'
  | 'report'
  | 'running_steps'
  | 'send_id'
  | 'sql_options'
  | 'started_after'
  | 'step_order'
  | 'step_wait'
  | 'stopping'
  | 'timed_out'
  | 'trace_context'
  | 'warnings'

export class Server {
  /** When the latest request that succeeded was sent. */
  reachedAt = -Infinity
  /** The request in flight that finds out whether the server responds. */
  probe: Promise<boolean> | undefined
  readonly #lacksUntil = new Map<Feature, number>()

  supports(feature: Feature): boolean {
    const until = this.#lacksUntil.get(feature)
    return until === undefined || now() >= until
  }

  /** Stops using a feature for a while. The server may be upgraded meanwhile. */
  noteLacking(feature: Feature, durationMs = PROBE_INTERVAL_MS): void {
    this.#lacksUntil.set(feature, now() + durationMs)
  }

  /** Notes that the server lacks a field, if `error` says so, and returns whether it does. */
  noteRefusal(field: Feature, error: unknown): boolean {
    const isRefused = isUnknownField(error, field)
    if (isRefused) this.noteLacking(field)
    return isRefused
  }
}

/** Returns whether a request failed because the server predates one of these fields. */
export function isUnknownField(error: unknown, ...fields: string[]): boolean {
  return hasCode(error, 'unknown_field') && fields.includes(error.field?.split('.').pop() ?? '')
}

/** Rethrows an error, and names the feature if the server lacks its route. */
export function rethrowUnsupported(error: unknown, feature: string): never {
  if (!(hasCode(error, 'not_found') || hasCode(error, 'method_not_allowed'))) throw error
  throw new MillpondError(error.code, unsupported(feature), { ...error, cause: error })
}

/** Rewords the server's refusal of one of these options, which `context` follows in the message. Other errors stay. */
export function namingUnsupported(error: unknown, options: readonly string[], context = ''): unknown {
  const field = options.find((option) => isUnknownField(error, option))
  if (field === undefined) return error
  return new MillpondError('unknown_field', unsupported(field + context), { ...(error as MillpondError), field })
}
