// Counts, sampled history and histograms.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addBins, percentile } from 'millpond/pg-boss'

import { eventually } from '../support/wait.mjs'
import { HOUR, like, useServer } from './support.mjs'

const start = useServer()
const sum = (numbers) => numbers.reduce((total, n) => total + n, 0)
const total = (samples, field) => sum(samples.flatMap((sample) => sample[field]))
const startWithHistory = (t) => start(t, { q: { retryLimit: 0 } }, { persistQueueStats: true })
/** A bucket that began in 2001 and ends in 2033. */
const WIDE = 1e9

/** Writes a sample whose time differs from that of the previous one. */
async function sample(boss) {
  const now = Date.now()
  await eventually('the clock has moved', () => Date.now() > now + 1)
  await boss.supervise('q')
}

test('a queued job is exactly one of deferred, blocked and ready', async (t) => {
  const boss = await start(t, { q: { retryLimit: 0 } })
  await boss.insert('q', [{}, {}, {}])
  const [completed, failed] = await boss.fetch('q', { batchSize: 3 })
  await boss.complete('q', completed)
  await boss.fail('q', failed)
  await boss.sendAfter('q', null, null, HOUR)
  await boss.flow([
    { ref: 'parent', name: 'q' },
    { ref: 'child', name: 'q', dependsOn: ['parent'] },
    { ref: 'deferred child', name: 'q', dependsOn: ['parent'], options: { startAfter: HOUR } }
  ])
  const counts = { queuedCount: 4, deferredCount: 1, readyCount: 1, activeCount: 1, failedCount: 1, totalCount: 7 }
  assert.deepEqual(...like(await boss.getQueue('q'), { ...counts, blockedCount: 2 }))

  const [{ capturedOn, ...stats }, ...older] = await boss.getQueueStats('q', { force: true })
  assert.deepEqual(older, [])
  assert.ok(capturedOn instanceof Date)
  assert.deepEqual(stats, {
    ...{ name: 'q', ...counts, createdDelta: null, completedDelta: null, failedDelta: null, deltaSeconds: null },
    ...{ deltaOn: null, waitBins: null, runBins: null, readyOldestSeconds: null }
  })
})

test('deltas count events, and histograms the finished jobs that started', async (t) => {
  const boss = await startWithHistory(t)
  await sample(boss)
  const ids = await boss.insert('q', [{}, {}, { retryLimit: 1 }, {}], { returnId: true })
  await boss.fetch('q', { batchSize: 3 })
  await boss.complete('q', ids[0])
  await boss.fail('q', ids.slice(1))
  await boss.deleteStoredJobs('q')
  await sample(boss)

  const samples = await boss.getQueueStats('q')
  const totals = ['createdDelta', 'completedDelta', 'failedDelta', 'waitBins', 'runBins'].map((field) =>
    total(samples, field)
  )
  assert.deepEqual(totals, [4, 1, 2, 2, 2])
  assert.deepEqual([samples[0].failedCount, samples[0].waitBins.length, samples[0].runBins.length], [0, 48, 48])
  assert.equal(samples.at(-1).deltaSeconds, null)
  assert.equal(typeof samples[0].deltaSeconds, 'number')
  const { createdDelta, deltaOn, runBins } = samples[0]
  assert.deepEqual(...like(await boss.getQueue('q'), { createdDelta, deltaOn, runBins }))
})

test('readyOldestSeconds rises while a ready job waits, and ignores deferred jobs', async (t) => {
  const boss = await startWithHistory(t)
  const oldest = async () => {
    await sample(boss)
    return (await boss.getQueueStats('q'))[0].readyOldestSeconds
  }
  await boss.sendAfter('q', null, null, HOUR)
  assert.equal(await oldest(), 0)
  await boss.send('q')
  await eventually('the job has waited a second', async () => (await oldest()) >= 1)
})

test('history is newest first, and from, to and limit select from it', async (t) => {
  const boss = await startWithHistory(t)
  for (let count = 0; count < 3; count++) {
    await boss.send('q')
    await sample(boss)
  }
  const all = await boss.getQueueStats('q')
  assert.deepEqual([...new Set(all.map((stats) => stats.queuedCount))].slice(0, 3), [3, 2, 1])
  const { capturedOn } = all[1]
  assert.deepEqual(await boss.getQueueStats('q', { from: capturedOn }), all.slice(0, 2))
  assert.deepEqual(await boss.getQueueStats('q', { to: capturedOn }), all.slice(1))
  assert.deepEqual(await boss.getQueueStats('q', { limit: 1 }), all.slice(0, 1))
})

test('buckets align to the epoch, aggregate counts, and sum deltas and histograms', async (t) => {
  const boss = await startWithHistory(t)
  for (const size of [2, 7]) {
    await boss.insert('q', Array(size).fill({}))
    await boss.complete('q', await boss.fetch('q'))
    await sample(boss)
  }
  const raw = await boss.getQueueStats('q')
  const ready = raw.map((stats) => stats.readyCount)
  const expected = { max: Math.max(...ready), min: Math.min(...ready), avg: Math.round(sum(ready) / ready.length) }
  for (const aggregate of [undefined, 'max', 'min', 'avg']) {
    const buckets = await boss.getQueueStats('q', { bucketSeconds: WIDE, maxDataPoints: 500, aggregate })
    assert.equal(buckets.length, 1)
    assert.deepEqual(
      ...like(buckets[0], {
        ...{
          capturedOn: new Date(WIDE * 1000),
          readyCount: expected[aggregate ?? 'max'],
          createdDelta: 9,
          completedDelta: 2
        },
        runBins: raw.map((stats) => stats.runBins).reduce(addBins),
        readyOldestSeconds: Math.max(...raw.map((stats) => stats.readyOldestSeconds))
      })
    )
  }
  const range = { from: new Date(0), to: new Date(4 * WIDE * 1000) }
  assert.deepEqual(
    (await boss.getQueueStats('q', { ...range, maxDataPoints: 2 })).map((stats) => stats.createdDelta),
    [9]
  )
})

test('percentiles has one entry per distinct percent, in the order asked', async (t) => {
  const boss = await startWithHistory(t)
  await boss.send('q')
  await boss.complete('q', await boss.fetch('q'))
  await sample(boss)
  const [stats] = await boss.getQueueStats('q', { bucketSeconds: WIDE, percentiles: [99.9, 50, 99.9] })
  const entry = (p) => ({ p, waitSeconds: percentile(stats.waitBins, p), runSeconds: percentile(stats.runBins, p) })
  assert.deepEqual(stats.percentiles, [entry(99.9), entry(50)])
  assert.ok(stats.percentiles[0].runSeconds >= 0.01)
})

test('percentile interpolates geometrically within a bin', () => {
  const bins = Object.assign(Array(48).fill(0), { 0: 10, 5: 10, 10: 5, 47: 1 })
  const expected = [
    [1, 0.01],
    [38.4, 0.01],
    [38.5, 0.040013865],
    [50, 0.044382779],
    [90, 0.286408023],
    [100, 83886.08]
  ]
  for (const [p, seconds] of expected) assert.ok(Math.abs(percentile(bins, p) / seconds - 1) < 1e-7, `p${p}`)
  assert.deepEqual([percentile(null, 50), percentile([0, 0], 50)], [null, null])
  assert.throws(() => percentile(bins, 0.95), /percent from 1 to 100/)
})

test('addBins treats null as empty and returns a copy', () => {
  const bins = [1, 2]
  assert.deepEqual(
    [addBins(bins, [3]), addBins(null, bins), addBins(bins, null), addBins(null, null)],
    [[4, 2], bins, bins, null]
  )
  assert.notEqual(addBins(bins, null), bins)
})
