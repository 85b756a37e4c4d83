/** Reads `triggers.crons`, and converts Cloudflare's cron syntax to the server's. */

import { CronExpressionParser } from 'cron-parser'

import { messageOf } from '../../base/errors.js'
import type { Table } from './table.js'

/** Cloudflare numbers these from 1, and the server from 0. */
const WEEKDAYS = ['SUN', 'MON', 'TUE', 'WED', 'THU', 'FRI', 'SAT']
/** The limit of a schedule's key. */
const CRON_BYTES_MAX = 255

/** A trigger that cannot be scheduled causes a warning, so that the app's other handlers can still be deployed. */
export function readCrons(section: Table, warnings: string[]): string[] {
  if (!section.has('triggers')) return []
  const { crons = [] } = (section.values.triggers ?? {}) as { crons?: unknown }
  if (!Array.isArray(crons) || Array.isArray(section.values.triggers)) {
    warnings.push(section.describe('triggers', 'is not used, expected an object with the array crons'))
    return []
  }
  const valid = crons.filter((cron: unknown, index): cron is string => {
    try {
      if (typeof cron !== 'string' || Buffer.byteLength(cron) > CRON_BYTES_MAX)
        throw new Error(`expected a string of up to ${CRON_BYTES_MAX} bytes`)
      CronExpressionParser.parse(toExpression(cron), { tz: 'UTC' })
      return true
    } catch (error) {
      const text = `is ${JSON.stringify(cron)}, which will not run: ${messageOf(error)}`
      warnings.push(section.describe(`triggers.crons[${index}]`, text))
      return false
    }
  })
  return [...new Set(valid)]
}

/** Returns the server's expression for a trigger. Throws if there is none. */
export function toExpression(cron: string): string {
  const fields = cron.trim().toUpperCase().split(/\s+/)
  const [, , day = '', , weekday = ''] = fields
  if (fields.length !== 5) throw new Error(`expected 5 fields, not ${fields.length}`)
  if (/W|L-/.test(day)) throw new Error('W and L- are not supported in the day of the month')
  const weekdays = /^[*?]$/.test(weekday) ? ['*'] : weekday.split(',').flatMap(convertWeekdays)
  return [...fields.slice(0, 4), [...new Set(weekdays)].join()].join(' ')
}

/** Ranges become lists, because one such as `FRI-MON` wraps around the end of the week. */
function convertWeekdays(item: string): string[] {
  if (item === 'L') return [String(WEEKDAYS.length - 1)]
  const [, single, suffix] = /^(\w+?)(L|#[1-5])$/.exec(item) ?? []
  if (single !== undefined) return [`${weekdayNumber(single)}${suffix}`]
  const [, from = item, to, step] = /^(\*|\w+)(?:-(\w+))?(?:\/([1-7]))?$/.exec(item) ?? []
  const first = from === '*' ? 0 : weekdayNumber(from)
  const isOpen = from === '*' || step !== undefined
  const last = to !== undefined ? weekdayNumber(to) : isOpen ? WEEKDAYS.length - 1 : first
  const length = ((last - first + WEEKDAYS.length) % WEEKDAYS.length) + 1
  return Array.from({ length }, (_, offset) => offset)
    .filter((offset) => offset % Number(step ?? 1) === 0)
    .map((offset) => String((first + offset) % WEEKDAYS.length))
}

function weekdayNumber(text: string): number {
  const number = /^0?[1-7]$/.test(text) ? Number(text) - 1 : WEEKDAYS.indexOf(text)
  if (number < 0) throw new Error(`the weekday is ${text}, expected 1 (Sunday) to 7, or SUN to SAT`)
  return number
}
