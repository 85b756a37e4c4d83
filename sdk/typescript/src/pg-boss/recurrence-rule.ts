/**
 * Validation of RFC 5545 recurrence rules. `rrule-temporal` drops what it does not understand, which would turn
 * a typing mistake into a schedule that fires at other times, so every line and part is checked here.
 */

import assert from 'node:assert'
import { RRuleTemporal } from 'rrule-temporal'

const PROPERTIES = ['DTSTART', 'RRULE', 'RDATE', 'EXDATE']
const PARTS =
  /^(FREQ|UNTIL|COUNT|INTERVAL|WKST|RSCALE|SKIP|BY(SECOND|MINUTE|HOUR|DAY|MONTHDAY|YEARDAY|WEEKNO|MONTH|SETPOS))$/
const PROPERTY_NAME = /^[a-z][a-z\d-]*(?=[;:])/i

interface Line {
  property: string
  value: string
  text: string
}

/** Returns whether an expression is a recurrence rule, as opposed to a cron expression. */
export function isRecurrenceRule(expression: string): boolean {
  return /(^|[\s;])FREQ=/i.test(expression) || expression.split('\n').some((line) => PROPERTY_NAME.test(line.trim()))
}

/** Parses a rule. One without DTSTART is anchored at 1970-01-01 00:00 in the time zone. */
export function parseRecurrenceRule(expression: string, timeZone: string): RRuleTemporal {
  const lines = readLines(expression)
  const single = (property: string): Line | undefined => {
    const found = lines.filter((line) => line.property === property)
    assert(found.length <= 1, `rrule expression has more than one ${property}`)
    return found[0]
  }
  const start = single('DTSTART')
  const rule = single('RRULE')
  assert(rule, 'rrule expression has no RRULE to recur on')
  const parts = readParts(rule.value)
  assert(
    start !== undefined || !parts.has('COUNT'),
    'rrule expression uses COUNT, which counts occurrences from DTSTART, so it needs a DTSTART of its own'
  )
  checkDateTypes(lines, start?.value.includes('T') ?? true)
  const rruleString = [...(start ? [] : ['DTSTART:19700101T000000']), ...lines.map((line) => line.text)].join('\n')
  const parsed = new RRuleTemporal({ rruleString, tzid: timeZone, strict: true })
  checkNothingDropped(parts, parsed)
  return parsed
}

function readLines(expression: string): Line[] {
  const unfolded = expression.replace(/\r?\n[ \t]/g, '').split('\n')
  const lines = unfolded.map((line) => line.trim()).filter((line) => line !== '')
  return lines.map((line) => {
    const text = PROPERTY_NAME.test(line) ? line : `RRULE:${line}`
    const property = text.slice(0, text.search(/[;:]/)).toUpperCase()
    assert(
      property !== 'BEGIN' && property !== 'END',
      'rrule expression should be the DTSTART, RRULE, RDATE and EXDATE lines of a calendar entry, without the ' +
        'BEGIN and END lines around them'
    )
    assert(
      PROPERTIES.includes(property),
      `Unsupported property "${property}" in rrule expression. Supported properties: ${PROPERTIES.join(', ')}`
    )
    return { property, value: text.slice(text.indexOf(':') + 1), text }
  })
}

/** Returns each `NAME=value` part of a rule by its name. */
function readParts(rule: string): Map<string, string> {
  const parts = new Map<string, string>()
  for (const part of rule.split(';').filter((text) => text !== '')) {
    const [name = '', value] = part.toUpperCase().split('=')
    assert(value, `rrule part "${part}" has no value`)
    assert(PARTS.test(name) || name.startsWith('X-'), `Unsupported part "${part}" in rrule expression`)
    assert(!parts.has(name), `rrule expression has more than one ${name} part`)
    parts.set(name, part)
  }
  return parts
}

function checkDateTypes(lines: Line[], startHasTime: boolean): void {
  for (const { property, value } of lines.filter((line) => line.property.endsWith('DATE'))) {
    const odd = value.split(',').find((date) => date.includes('T') !== startHasTime)
    if (odd === undefined) continue
    const example = startHasTime ? `a date time such as ${odd}T090000` : `a date such as ${odd.slice(0, 8)}`
    assert.fail(`rrule ${property} "${odd}" must have the same value type as DTSTART: ${example}`)
  }
}

function checkNothingDropped(parts: Map<string, string>, rule: RRuleTemporal): void {
  const kept = new Map<string, unknown>(
    Object.entries(rule.options()).map(([name, value]) => [name.toUpperCase(), value])
  )
  for (const [name, part] of parts) {
    if (name.startsWith('X-')) continue
    const value = kept.get(name)
    const given = new Set(
      part
        .slice(name.length + 1)
        .toUpperCase()
        .split(',')
    )
    assert(
      Array.isArray(value) ? value.length === given.size : value !== undefined,
      `Unsupported value in rrule part "${part}"`
    )
  }
}
