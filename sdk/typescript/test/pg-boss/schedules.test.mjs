// Cron and RRULE schedules.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { PgBoss } from 'millpond/pg-boss'

import { DEADLINE_MS, eventually } from '../support/wait.mjs'
import { like, useServer } from './support.mjs'

const start = useServer()
const VECTORS = new URL('../../../../crates/recurrence/tests/vectors.json', import.meta.url)
const RULE = 'DTSTART:20990101T090000\nRRULE:FREQ=DAILY;COUNT=2'

test("previewSchedule agrees with pg-boss's occurrences in the server's test vectors", (t) => {
  // A stopped clock keeps the preview's time budget out of the test.
  t.mock.method(Date, 'now', () => 0)
  const boss = new PgBoss({})
  const vectors = JSON.parse(readFileSync(VECTORS, 'utf8'))
  assert.ok(vectors.length > 0)
  for (const { expression, time_zone, from, occurrences } of vectors) {
    const preview = boss.previewSchedule(expression, {
      tz: time_zone,
      from: new Date(from),
      count: occurrences.length || 1
    })
    assert.deepEqual(
      preview,
      occurrences.map((time) => new Date(time)),
      `${expression} in ${time_zone}`
    )
  }
})

test('previewSchedule returns five occurrences by default, or those that are left', (t) => {
  t.mock.method(Date, 'now', () => 0)
  const boss = new PgBoss({})
  assert.equal(boss.previewSchedule('0 * * * *').length, 5)
  assert.deepEqual(boss.previewSchedule(RULE, { tz: 'Asia/Tokyo' }), [new Date('2099-01-01'), new Date('2099-01-02')])
})

test('a schedule is returned as it was given', async (t) => {
  const boss = await start(t, { 'a/1': {} })
  const options = { key: 'daily/x', tz: 'Europe/Berlin', missed: 'once', startAfter: '5 minutes', retryLimit: 7 }
  await boss.schedule('a/1', RULE, { n: 1 }, options)
  const expected = {
    name: 'a/1',
    kind: 'rrule',
    cron: RULE,
    timezone: 'Europe/Berlin',
    data: { n: 1 },
    options,
    lastJobId: null
  }
  assert.deepEqual(...like(await boss.getSchedule('a/1', 'daily/x'), expected))
  assert.equal(await boss.getSchedule('a/1'), null)
})

test('getSchedules pages by queue and key', async (t) => {
  const boss = await start(t, { a: {}, ab: {} })
  for (const [name, key] of [
    ['ab', ''],
    ['a', 'z'],
    ['a', '']
  ])
    await boss.schedule(name, RULE, null, { key })
  const all = await boss.getSchedules()
  assert.deepEqual(
    all.map(({ name, key }) => `${name}:${key}`),
    ['a:', 'a:z', 'ab:']
  )
  assert.deepEqual(await boss.getSchedules(undefined, undefined, { after: all[0], limit: 1 }), [all[1]])
  assert.deepEqual(await boss.getSchedules(undefined, undefined, { after: all[1] }), [all[2]])
  assert.deepEqual(await boss.getSchedules('missing'), [])
})

for (const expression of ['* * * * *', 'FREQ=MINUTELY']) {
  test(`${expression} sends a job with the schedule's data and options`, async (t) => {
    const boss = await start(t)
    await boss.schedule('q', expression, { n: 1 }, { priority: 4 })
    const id = await eventually(
      'the schedule fires',
      async () => (await boss.getSchedule('q')).lastJobId,
      60_000 + DEADLINE_MS
    )
    assert.deepEqual(...like(await boss.getJobById('q', id), { data: { n: 1 }, priority: 4 }))
  })
}
