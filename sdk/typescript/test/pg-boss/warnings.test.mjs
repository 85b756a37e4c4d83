// Stored warnings.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually } from '../support/wait.mjs'
import { gate, like, uniqueSchema, useServer } from './support.mjs'

const start = useServer()
const DAY_MS = 86_400_000

test('only persistWarnings stores a warning, which every instance can read', async (t) => {
  const schema = uniqueSchema()
  const reader = await start(t, { q: { warningQueueSize: 1, expireInSeconds: 1, retryLimit: 0 } }, { schema })
  await reader.insert('q', [{}, {}])
  await reader.supervise()
  assert.deepEqual(await reader.getWarnings(), [])

  const writer = await start(t, {}, { schema, persistWarnings: true, warningRetentionDays: 2 })
  await writer.work('q', () => gate())
  const warning = await eventually('the overrun is stored', async () => (await reader.getWarnings())[0])
  assert.deepEqual([warning.type, warning.data.queue], ['handler_overrun', 'q'])
  await reader.deleteAllJobs()
  const stored = await reader.getJobById('__millpond__pg-boss-warnings', warning.id)
  assert.deepEqual(...like(stored, { state: 'cancelled', deleteAfterSeconds: 2 * 86_400 }))
})

// This test is last, because generated IDs keep the latest time that they have seen.
test('pages continue across days without warnings', async (t) => {
  const boss = await start(t, { q: { warningQueueSize: 1 } }, { persistWarnings: true })
  await boss.send('q')
  let now = Date.now()
  t.mock.method(Date, 'now', () => now)
  for (const days of [0, 0, 1, 30, 0]) {
    now += days * DAY_MS
    await boss.send('q')
    await boss.supervise()
  }
  const counts = []
  for (let page, after; (page = await boss.getWarnings({ limit: 2, after })).length > 0; after = page.at(-1).id)
    counts.push(page.map(({ data }) => data.queuedCount))
  assert.deepEqual(counts, [[6, 5], [4, 3], [2]])
})
