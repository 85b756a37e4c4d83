// Fences, paging, redrive, flows and the limits of job options.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'

import { fetchIds, like, stateOf, useServer } from './support.mjs'

const start = useServer()

test('an attempt from before a retry cannot settle the job, but a bare ID can', async (t) => {
  const boss = await start(t)
  const id = await boss.send('q')
  const [stale] = await boss.fetch('q')
  await boss.fail('q', stale)
  await boss.fetch('q')
  for (const method of ['complete', 'fail', 'touch', 'cancel', 'deleteJob']) {
    assert.deepEqual(await boss[method]('q', stale), { jobs: [id], requested: 1, affected: 0, settled: [] })
  }
  const unknown = randomUUID()
  assert.deepEqual(await boss.complete('q', [id, unknown]), {
    jobs: [id, unknown],
    requested: 2,
    affected: 1,
    settled: [id]
  })
})

test('calls with more jobs than one request holds are paged', async (t) => {
  const boss = await start(t)
  const ids = await boss.insert('q', Array(2100).fill({}), { returnId: true })
  assert.deepEqual(await fetchIds(boss, 'q', { batchSize: 2050 }), ids.slice(0, 2050))
  assert.equal((await boss.complete('q', ids)).affected, 2050)
  assert.equal((await boss.findJobs('q')).length, 1000)
  const rest = await boss.findJobs('q', { after: ids[9], limit: 1500 })
  assert.deepEqual(
    rest.map((job) => job.id),
    ids.slice(10, 1510)
  )
  assert.deepEqual([await boss.deleteQueuedJobs('q'), await boss.deleteStoredJobs('q')], [50, 2050])
})

test('an option out of range is refused by name, and nothing is stored', async (t) => {
  const boss = await start(t, { q: {}, fifo: { policy: 'key_strict_fifo' } })
  const invalid = [
    ...[{ id: 'x' }, { priority: 2 ** 31 }, { retryLimit: 2 ** 31 }, { heartbeatSeconds: 15 * 86_400 }],
    ...[{ singletonKey: 'é'.repeat(513) }, { singletonSeconds: 1.5 }, { group: { id: 'x'.repeat(256) } }],
    ...['soon', '5 parsecs', '2026-02-30', NaN, new Date(NaN), {}].map((startAfter) => ({ startAfter }))
  ]
  for (const options of invalid) {
    const named = new RegExp(`: ${Object.keys(options)[0]}`)
    await assert.rejects(boss.send('q', null, options), named)
    await assert.rejects(boss.insert('q', [...Array(1000).fill({}), options]), named)
  }
  await assert.rejects(boss.send('q', { text: 'x'.repeat(5 << 20) }), /data/)
  await assert.rejects(boss.insert('fifo', [...Array(1000).fill({ singletonKey: 'k' }), {}]), /singletonKey/)
  assert.deepEqual([await boss.findJobs('q'), await boss.findJobs('fifo')], [[], []])
})

test('one invalid send does not fail the sends that it is batched with', async (t) => {
  const boss = await start(t)
  const results = await Promise.allSettled([
    boss.send('q'),
    boss.send('q', null, { deadLetter: 'missing' }),
    boss.send('q')
  ])
  assert.deepEqual(
    results.map((result) => result.status),
    ['fulfilled', 'rejected', 'fulfilled']
  )
})

test('insert accepts null options and the group fields of a fetched job', async (t) => {
  const boss = await start(t, { dead: {}, q: { deadLetter: 'dead' } })
  await boss.insert('q', [{ priority: null, deadLetter: null, groupId: 'g', groupTier: 't' }])
  assert.deepEqual(
    ...like((await boss.findJobs('q'))[0], { priority: 0, deadLetter: 'dead', groupId: 'g', groupTier: 't' })
  )
})

test('IDs are accepted in every spelling that PostgreSQL accepts', async (t) => {
  const boss = await start(t)
  const id = randomUUID()
  assert.equal(await boss.send('q', null, { id: `{${id.toUpperCase()}}` }), id)
  assert.equal(await stateOf(boss, 'q', id.replaceAll('-', '')), 'created')
})

test('outputs are stored as objects, with errors serialized and cycles cut', async (t) => {
  const boss = await start(t)
  const outputOf = async (value) => {
    const id = await boss.send('q')
    await boss.complete('q', id, value, { includeQueued: true })
    return (await boss.getJobById('q', id)).output
  }
  const cyclic = { n: 1 }
  cyclic.self = cyclic
  assert.deepEqual(await outputOf(cyclic), { n: 1, self: '[Circular]' })
  assert.deepEqual(await outputOf(0), { value: 0 })
  assert.deepEqual(...like(await outputOf(new RangeError('far')), { name: 'RangeError', message: 'far' }))
})

test('previewRedrive and redrive take the same filters', async (t) => {
  const settings = { retryLimit: 0, deadLetter: 'dead' }
  const boss = await start(t, { dead: {}, 'a/1': settings, b: settings })
  for (const [name, n] of [
    ['a/1', 1],
    ['b', 2],
    ['b', 3]
  ])
    await boss.fail(name, await boss.send(name, { n }))
  await boss.send('dead', { n: 4 })
  const [first] = await boss.findJobs('dead')
  assert.deepEqual(await boss.previewRedrive('dead'), {
    total: 4,
    destinations: [
      { name: 'b', count: 2 },
      { name: 'a/1', count: 1 }
    ],
    unroutable: 1
  })
  assert.equal(await boss.redrive('dead', { createdBefore: new Date(0) }), 0)
  assert.equal(await boss.redrive('dead', { sourceName: 'b', data: { n: 3 } }), 1)
  assert.equal(await boss.redrive('dead', { ids: [first.id], destination: 'b' }), 1)
  assert.deepEqual(
    (await boss.fetch('b', { batchSize: 9 })).map((job) => job.data.n),
    [3, 1]
  )
})

test('undefined, empty and null filters select what they do in pg-boss', async (t) => {
  const boss = await start(t, { dead: {}, q: { retryLimit: 0, deadLetter: 'dead' } })
  for (const data of [{ n: 1 }, null]) await boss.fail('q', await boss.send('q', data))
  const filter = { data: {}, sourceName: undefined }
  assert.equal((await boss.previewRedrive('dead', filter)).total, 1)
  assert.equal(await boss.redrive('dead', filter), 1)
  await boss.schedule('q', '0 0 1 1 *')
  await boss.unschedule('q', null)
  assert.equal((await boss.getSchedules('q')).length, 1)
})

test('a job starts as soon as its last dependency completes, even if that is then deleted', async (t) => {
  const boss = await start(t, { 'a/1': {}, b: {} })
  const ids = await boss.flow([
    { ref: 'first', name: 'a/1' },
    { ref: 'second', name: 'b' },
    { ref: 'child', name: 'b', dependsOn: ['first', 'second', 'first'] }
  ])
  const parents = [
    { name: 'a/1', id: ids.first },
    { name: 'b', id: ids.second }
  ]
  assert.deepEqual(await boss.getDependencies('b', ids.child, { limit: 1 }), [parents[0]])
  assert.deepEqual(await boss.getDependencies('b', ids.child, { after: parents[0] }), [parents[1]])
  for (const { name, id } of parents) {
    assert.deepEqual(await fetchIds(boss, name), [id])
    await boss.complete(name, id)
    await boss.deleteJob(name, id)
  }
  assert.deepEqual(await fetchIds(boss, 'b'), [ids.child])
})

test('a flow of more than 1,000 jobs is refused', async (t) => {
  const jobs = Array.from({ length: 1001 }, (_, n) => ({ ref: `${n}`, name: 'q', dependsOn: n ? ['0'] : [] }))
  await assert.rejects((await start(t)).flow(jobs), /cannot exceed 1000 jobs, but has 1001/)
})

test('deleteAllJobs empties one queue or all of them', async (t) => {
  const boss = await start(t, { a: {}, 'b/1': {} })
  for (const name of ['a', 'a', 'b/1']) await boss.send(name)
  await boss.fetch('a')
  assert.equal(await boss.deleteAllJobs('a'), 2)
  assert.equal(await boss.deleteAllJobs(), null)
  assert.deepEqual(await boss.findJobs('b/1'), [])
})
