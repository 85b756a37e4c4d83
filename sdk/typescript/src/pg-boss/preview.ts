/**
 * Occurrences of a schedule, computed in this process because `previewSchedule()` is synchronous. The server
 * computes the real ones; shared test vectors keep the two in agreement. The exception is a daily or longer rule's time
 * in an hour that clocks skip: the server runs it after that hour, and the preview omits it, as pg-boss does.
 */

import { CronExpressionParser, type CronExpression } from 'cron-parser'
import assert from 'node:assert'
import { previewScheduleMaxCount } from './constants.js'
import { isRecurrenceRule, parseRecurrenceRule } from './recurrence-rule.js'
import type { PreviewScheduleOptions } from './types/index.js'
import { integer, isDate, isText } from './validation/rules.js'

/** Bounds how long a sparse rule can block the event loop. */
const BUDGET_MS = 1000

export function previewSchedule(expression: string, options: PreviewScheduleOptions = {}): Date[] {
  const { from = new Date(), count = 5 } = options
  assert(isDate(from), 'from must be a valid Date')
  assert(typeof expression === 'string' && expression.trim() !== '', 'cron expression must be a non-empty string')
  assert(
    integer(1, previewScheduleMaxCount)(count),
    `count must be an integer between 1 and ${previewScheduleMaxCount}`
  )
  const found: Date[] = []
  let deadline: number | undefined
  for (const time of occurrences(expression, checkTimeZone(options.tz), from)) {
    if (found.push(time) === count) break
    deadline ??= Date.now() + BUDGET_MS
    if (Date.now() > deadline) {
      throw new Error(
        `Gave up after ${BUDGET_MS}ms with ${found.length} of ${count} occurrences of ` +
          `"${expression}". Ask for fewer and page with \`from\`.`
      )
    }
  }
  return found
}

/** Returns the time zone to use: UTC if none is given. */
export function checkTimeZone(zone: unknown): string {
  if (zone === undefined || zone === null || zone === '') return 'UTC'
  const message = `Unknown or unsupported time zone: ${JSON.stringify(zone)}`
  if (!isText(zone)) throw new Error(message)
  try {
    parseCron('@daily', zone, new Date())
  } catch (cause) {
    throw new Error(message, { cause })
  }
  return zone
}

function parseCron(expression: string, tz: string, currentDate: Date): CronExpression {
  return CronExpressionParser.parse(expression, { tz, currentDate })
}

function* occurrences(expression: string, tz: string, from: Date): Generator<Date> {
  if (!isRecurrenceRule(expression)) {
    const cron = parseCron(expression, tz, from)
    for (;;) yield cron.next().toDate()
  }
  const rule = parseRecurrenceRule(expression, tz)
  for (let next = rule.next(from); next !== null; next = rule.next(new Date(next.epochMilliseconds))) {
    yield new Date(next.epochMilliseconds)
  }
}
