/** Parser for PostgreSQL interval text, which pg-boss accepts as `startAfter`. */

/** A length of time. Months are separate because their length depends on the starting date. */
export interface Interval {
  months: number
  seconds: number
}

const DAY = 86_400

const UNITS: [names: RegExp, part: keyof Interval, size: number][] = [
  [/^(us|usecs?|useconds?|microseconds?)$/, 'seconds', 1e-6],
  [/^(ms|msecs?|mseconds?|milliseconds?)$/, 'seconds', 1e-3],
  [/^(s|secs?|seconds?)$/, 'seconds', 1],
  [/^(m|mins?|minutes?)$/, 'seconds', 60],
  [/^(h|hrs?|hours?)$/, 'seconds', 3600],
  [/^(d|days?)$/, 'seconds', DAY],
  [/^(w|weeks?)$/, 'seconds', 7 * DAY],
  [/^(mons?|months?)$/, 'months', 1],
  [/^(y|yrs?|years?)$/, 'months', 12],
  [/^(decs?|decades?)$/, 'months', 120],
  [/^(c|cent|century|centuries)$/, 'months', 1200]
]

const NUMBER = String.raw`[+-]?(?:\d+(?:\.\d*)?|\.\d+)`
const designated = (letters: string[]): string => letters.map((letter) => `(?:(${NUMBER})${letter})?`).join('')
const ISO_8601 = new RegExp(`^P(?=.*\\d)${designated(['Y', 'M', 'W', 'D'])}(?:T${designated(['H', 'M', 'S'])})?$`)
const ISO_8601_UNITS = ['y', 'mon', 'w', 'd', 'h', 'm', 's']
const ISO_8601_ALTERNATIVE = /^P(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+(?:\.\d*)?)$/
const ISO_8601_ALTERNATIVE_UNITS = ['y', 'mon', 'd', 'h', 'm', 's']

const CLOCK = /^([+-]?)(\d+):([0-5]?\d)(?::([0-5]?\d))?(\.\d+)?(?=\s|$)/
const YEARS_AND_MONTHS = /^([+-]?)(\d+)-(1[01]|0?\d)(?=\s|$)/
const QUANTITY = new RegExp(String.raw`^(${NUMBER})\s*([a-z]*)`)

type Term = [amount: number, unit: string]

/** Returns the interval that `text` denotes, or `undefined` if it is not interval text. */
export function parseInterval(text: string): Interval | undefined {
  const terms = text.startsWith('P') ? isoTerms(text) : verboseTerms(text)
  if (terms === undefined || terms.length === 0) return undefined
  const total = { months: 0, seconds: 0 }
  for (const [amount, unit] of terms) {
    const found = UNITS.find(([names]) => names.test(unit))
    if (found === undefined) return undefined
    const [, part, size] = found
    if (part === 'seconds') {
      total.seconds += amount * size
    } else if (size === 1) {
      // PostgreSQL turns a fraction of a month into 30ths, and rounds a fraction of a year to whole months.
      total.months += Math.trunc(amount)
      total.seconds += (amount - Math.trunc(amount)) * 30 * DAY
    } else {
      total.months += Math.round(amount * size)
    }
  }
  return total
}

/** Adds an interval in UTC. A day that the target month lacks becomes that month's last day. */
export function addInterval(start: Date, { months, seconds }: Interval): Date {
  const end = new Date(start)
  end.setUTCMonth(end.getUTCMonth() + months)
  if (end.getUTCDate() !== start.getUTCDate()) end.setUTCDate(0)
  return new Date(end.getTime() + Math.round(seconds * 1000))
}

function isoTerms(text: string): Term[] | undefined {
  const alternative = ISO_8601_ALTERNATIVE.exec(text)
  const match = alternative ?? ISO_8601.exec(text)
  if (match === null) return undefined
  const units = alternative === null ? ISO_8601_UNITS : ISO_8601_ALTERNATIVE_UNITS
  return units.map((unit, index) => [Number(match[index + 1] ?? 0), unit])
}

function verboseTerms(text: string): Term[] | undefined {
  let rest = text.toLowerCase().replace(/^\s*@/, '').replaceAll(',', ' ').trim()
  const ago = /\sago$/.test(rest)
  if (ago) rest = rest.slice(0, -3).trimEnd()
  const terms: Term[] = []
  while (rest !== '') {
    const next = leadingTerms(rest)
    if (next === undefined) return undefined
    terms.push(...next.terms)
    rest = rest.slice(next.length).trimStart()
  }
  return ago ? terms.map(([amount, unit]) => [-amount, unit]) : terms
}

function leadingTerms(text: string): { terms: Term[]; length: number } | undefined {
  const clock = CLOCK.exec(text)
  if (clock !== null) {
    const [all, sign, first, second, third, fraction] = clock
    // Two fields are hours and minutes, unless a fraction makes them minutes and seconds.
    const scale = third === undefined && fraction !== undefined ? 1 : 60
    const seconds = (Number(first) * 60 + Number(second)) * scale + Number(third ?? 0) + Number(fraction ?? 0)
    return { terms: [[sign === '-' ? -seconds : seconds, 's']], length: all.length }
  }
  const calendar = YEARS_AND_MONTHS.exec(text)
  if (calendar !== null) {
    const months = Number(calendar[2]) * 12 + Number(calendar[3])
    return { terms: [[calendar[1] === '-' ? -months : months, 'mon']], length: calendar[0].length }
  }
  const quantity = QUANTITY.exec(text)
  if (quantity === null) return undefined
  const [all, amount, unit = ''] = quantity
  // A number without a unit is seconds at the end, and days before a time of day.
  const after = text.slice(all.length)
  const implied = after === '' ? 's' : CLOCK.test(after) ? 'd' : ''
  return { terms: [[Number(amount), unit === '' ? implied : unit]], length: all.length }
}
