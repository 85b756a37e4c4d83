/**
 * The errors with which a handler chooses when its job runs again. They check their delay, because a settlement that
 * the server refused would leave the job active until it expires.
 */

import { invalidField, refuseUnknown, shareBetweenCopies } from '../base/errors.js'
import { zeroIfPast } from '../wire/convert.js'

const DAY_MS = 86_400_000
/** @internal */
export const DELAY_MAX_MS = 36_500 * DAY_MS
/** @internal */
export const HOLD_MAX_MS = 14 * DAY_MS
const HOLDS = ['queue', 'group', 'limit'] as const

export type Hold = (typeof HOLDS)[number]

/** Thrown by a handler, runs the job again after `delayMs` without using an attempt. */
export class SnoozeError extends Error {
  static {
    shareBetweenCopies(this, 'SnoozeError')
  }

  override readonly name: string = 'SnoozeError'
  /** Up to 100 years. A negative delay is 0. */
  readonly delayMs: number
  /**
   * What is held as long, up to 14 days: the job's queue, its group, or all queues of its limit. The worker warns if
   * the job has no such group or limit. Default: nothing.
   */
  readonly hold?: Hold | undefined
  /** The same as `hold: 'queue'`. */
  readonly holdQueue: boolean

  constructor(options: { delayMs: number; hold?: Hold; holdQueue?: boolean; cause?: unknown }) {
    refuseUnknown(options, ['delayMs', 'hold', 'holdQueue', 'cause'])
    const { delayMs, holdQueue = false, hold = holdQueue ? 'queue' : undefined } = options
    if (typeof holdQueue !== 'boolean') throw invalidField('holdQueue', holdQueue, 'a boolean')
    if (hold !== undefined && !HOLDS.includes(hold)) throw invalidField('hold', hold, 'queue, group or limit')
    if (holdQueue && hold !== 'queue') throw invalidField('hold', hold, 'none with holdQueue')
    super(`snoozed for ${delayMs} ms`, options)
    this.delayMs = checkDelay(delayMs, DELAY_MAX_MS)
    this.hold = hold
    this.holdQueue = hold === 'queue'
  }
}

/** @internal The error of an older copy of the SDK has only `holdQueue`. */
export function holdOf(snooze: SnoozeError): Hold | undefined {
  return snooze.holdQueue ? 'queue' : snooze.hold
}

/** Thrown by a handler, fails the attempt. If the job has a retry left, `delayMs` replaces its retry delay. */
export class RetryAfterError extends Error {
  static {
    shareBetweenCopies(this, 'RetryAfterError')
  }

  override readonly name: string = 'RetryAfterError'
  /** Up to 100 years. A negative delay is 0. */
  readonly delayMs: number

  constructor(message: string, options: { delayMs: number; cause?: unknown }) {
    refuseUnknown(options, ['delayMs', 'cause'])
    super(message, options)
    this.delayMs = checkDelay(options.delayMs, DELAY_MAX_MS)
  }
}

/** @internal */
export function checkDelay(given: number, most: number, field = 'delayMs'): number {
  const delayMs = zeroIfPast(given)
  if (typeof delayMs === 'number' && delayMs >= 0 && delayMs <= most) return delayMs
  throw invalidField(field, delayMs, `a number of milliseconds from 0 to ${most}`, delayMs < 0 ? 0 : most)
}
