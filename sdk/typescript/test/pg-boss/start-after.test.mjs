// `startAfter` text, compared with PostgreSQL's reading of it.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { addInterval, parseInterval } from '../../dist/pg-boss/interval.js'
import { startFields } from '../../dist/pg-boss/start-after.js'
import { query, startPostgres } from '../support/postgres.mjs'

let postgres
before(async () => (postgres = await startPostgres({ timezone: 'UTC' })))
after(() => postgres.stop())

test('intervals have the length that PostgreSQL gives them', async () => {
  const intervals = [
    ...['30', '1.5', '-5', '5 minutes', '5min', '1 HOUR 30 Mins', '1h30m', '2 days, 3 hours', '1.5 weeks', '250 ms'],
    ...['@ 1 day 2 hours ago', '1 day -1 hour', '1 month', '1.5 months', '1 year 1 mon', '0.5 years', '1 decade'],
    ...['01:30', '01:30:15.5', '01:30.5', '-00:10', '100:00:00', '2 03:00:00', '1 day 00:00:01', '1-1', '1 hour 5'],
    ...['PT1H', 'P1DT2H3M4.5S', 'P1Y1M', 'P2W', 'PT-90M', 'P0001-01-03T04:05:06']
  ]
  const start = new Date('2027-01-31T12:00:00Z')
  const sql = 'select text, $1::timestamptz + text::interval as time from unnest($2::text[]) as text'
  const actual = intervals.map((text) => ({ text, time: addInterval(start, parseInterval(text)) }))
  assert.deepEqual(actual, await query(postgres.url, sql, [start, intervals]))
})

test('text that PostgreSQL refuses as an interval is refused', async () => {
  for (const text of ['', 'soon', '5 parsecs', 'minutes', 'P', 'P1H', '1 2', '01:61', 'ago', '5 minutes later']) {
    await assert.rejects(query(postgres.url, 'select $1::interval', [text]), /interval/)
    assert.equal(parseInterval(text), undefined, text)
  }
})

test('times are UTC unless they have an offset', async () => {
  const times = ['2030-01-02', '2030-01-02 03:04', '2030-01-02T03:04:05.678', '2030-01-02T03:04:05Z']
  times.push('2030-01-02 03:04:05+02', '2030-01-02T03:04:05-0530', '2030-01-02 03:04 +05:30', '2030-01-02 03:04 UTC')
  const expected = await query(postgres.url, 'select unnest($1::text[])::timestamptz as time', [times])
  assert.deepEqual(
    times.map((text) => ({ time: new Date(startFields(text).start_at) })),
    expected
  )
})
