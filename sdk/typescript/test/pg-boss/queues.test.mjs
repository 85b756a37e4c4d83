// Queue settings, and what jobs inherit from them.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { eventually } from '../support/wait.mjs'
import { fetchIds, HOUR, jobIn, like, stateOf, uniqueSchema, useServer } from './support.mjs'

const start = useServer()

const SETTINGS = {
  retryLimit: 5,
  retryDelay: 60,
  retryBackoff: true,
  retryDelayMax: 600,
  expireInSeconds: 14 * 86_400,
  deleteAfterSeconds: 0,
  heartbeatSeconds: 600,
  deadLetter: 'dead/letters'
}
const QUEUES = { 'dead/letters': {}, q: { ...SETTINGS, retentionSeconds: HOUR } }

test('a new queue has the default settings, no jobs and no statistics', async (t) => {
  const { createdOn, updatedOn, ...queue } = await (await start(t)).getQueue('q')
  assert.deepEqual(queue, {
    ...{ name: 'q', policy: 'standard', partition: false, notify: false, deadLetter: null, warningQueueSize: 0 },
    ...{ retryLimit: 2, retryDelay: 0, retryBackoff: false, retryDelayMax: null, heartbeatSeconds: null },
    ...{ expireInSeconds: 900, retentionSeconds: 14 * 86_400, deleteAfterSeconds: 7 * 86_400 },
    ...{ queuedCount: 0, deferredCount: 0, blockedCount: 0, readyCount: 0, activeCount: 0, failedCount: 0 },
    ...{ totalCount: 0, createdDelta: 0, completedDelta: 0, failedDelta: 0, deltaSeconds: null, deltaOn: null },
    ...{ waitBins: null, runBins: null, readyOldestSeconds: null, singletonsActive: null, table: 'job' },
    ...{ paused: false, pausedOn: null }
  })
  assert.ok(createdOn instanceof Date)
  assert.deepEqual(updatedOn, createdOn)
})

test('settings are returned as stored, and creating the queue again changes nothing', async (t) => {
  const settings = { ...QUEUES.q, policy: 'singleton', partition: true, notify: true, warningQueueSize: 7 }
  const boss = await start(t, { ...QUEUES, q: settings })
  await boss.createQueue('q', { retryLimit: 9 })
  assert.deepEqual(...like(await boss.getQueue('q'), settings))
})

test('retryBackoff leaves retryDelay at 0, and still delays a retry', async (t) => {
  const boss = await start(t, { q: { retryBackoff: true }, updated: {} })
  await boss.updateQueue('updated', { retryBackoff: true })
  for (const { name, retryDelay } of await boss.getQueues()) {
    const id = await boss.send(name)
    await boss.fetch(name)
    await boss.fail(name, id)
    const { createdOn, startAfter } = await boss.getJobById(name, id)
    assert.deepEqual([retryDelay, startAfter - createdOn >= 1000], [0, true])
  }
})

test('a job inherits the settings that its queue had when it was sent, unless it overrides them', async (t) => {
  const boss = await start(t, { ...QUEUES, other: {} })
  const overrides = {
    ...SETTINGS,
    retryLimit: 0,
    retryDelay: 2,
    retryDelayMax: 3,
    heartbeatSeconds: 10,
    deadLetter: 'other'
  }
  const ids = [await boss.send('q'), await boss.send('q', null, { ...overrides, retentionSeconds: 2 * HOUR })]
  await boss.updateQueue('q', { retryLimit: 9 })
  const [inheriting, overriding] = await Promise.all(ids.map((id) => boss.getJobById('q', id)))
  assert.deepEqual(...like(inheriting, SETTINGS))
  assert.deepEqual(...like(overriding, overrides))
  assert.equal(inheriting.keepUntil - inheriting.startAfter, HOUR * 1000)
  assert.equal(overriding.keepUntil - overriding.startAfter, 2 * HOUR * 1000)
})

test('updateQueue changes only the given settings, and null clears the optional ones', async (t) => {
  const boss = await start(t, { ...QUEUES, q: { ...SETTINGS, partition: true } })
  const { createdOn } = await boss.getQueue('q')
  await eventually('the clock has moved', () => Date.now() > createdOn.getTime() + 1)
  const changes = { retryLimit: 1, notify: true, deadLetter: null, retryDelayMax: null, heartbeatSeconds: null }
  await boss.updateQueue('q', changes)
  const queue = await boss.getQueue('q')
  assert.deepEqual(...like(queue, { ...SETTINGS, ...changes, partition: true, createdOn }))
  assert.ok(queue.updatedOn > createdOn)
})

test('deleteQueue deletes jobs, schedules and subscriptions, but not a dead-letter queue that is in use', async (t) => {
  const boss = await start(t, QUEUES)
  await boss.send('q')
  await boss.schedule('q', '0 0 1 1 *')
  await boss.subscribe('event', 'q')
  await assert.rejects(boss.deleteQueue('dead/letters'), /Queue dead\/letters was not deleted/)
  await boss.deleteQueue('q')
  await boss.deleteQueue('q')
  assert.equal(await boss.getQueue('q'), null)
  await boss.createQueue('q')
  await boss.publish('event')
  assert.deepEqual([await boss.findJobs('q'), await boss.getSchedules()], [[], []])
})

test('getQueues returns all queues or the named ones, in pages', async (t) => {
  const boss = await start(t, { c: {}, 'b/x': {}, a: {} })
  const names = async (...args) => (await boss.getQueues(...args)).map((queue) => queue.name)
  assert.deepEqual(await names(), ['a', 'b/x', 'c'])
  assert.deepEqual(await names(['c', 'missing', 'a']), ['a', 'c'])
  assert.deepEqual(await names(undefined, { limit: 1, after: 'a' }), ['b/x'])
  assert.deepEqual(await names(['a', 'b/x', 'c'], { after: 'b/x' }), ['c'])
})

test('schemas are separate namespaces, named as in PostgreSQL', async (t) => {
  const schema = uniqueSchema()
  await start(t, { q: {} }, { schema: `${schema}_x` })
  const sees = async (other) => (await (await start(t, {}, { schema: other })).getQueue('q')) !== null
  assert.equal(await sees(`${schema}_X`), true)
  assert.equal(await sees(`"${schema}_x"`), true)
  assert.equal(await sees(`"${schema}_X"`), false)
  assert.equal(await sees(`"${schema}-x"`), false)
})

test('a failed job is retried retryLimit times, after retryDelay', async (t) => {
  const boss = await start(t)
  const id = await boss.send('q')
  for (const state of ['retry', 'retry', 'failed']) {
    await boss.fail('q', await boss.fetch('q'))
    assert.equal(await stateOf(boss, 'q', id), state)
  }
  const delayed = await boss.send('q', null, { retryDelay: HOUR })
  await boss.fail('q', await boss.fetch('q'))
  const job = await boss.getJobById('q', delayed)
  assert.ok(job.startAfter - job.startedOn >= HOUR * 1000)
  assert.deepEqual(await fetchIds(boss, 'q'), [])
})

test('backoff doubles the delay, with jitter, up to retryDelayMax', async (t) => {
  const boss = await start(t, { q: { retryLimit: 9, retryDelay: HOUR, retryBackoff: true, retryDelayMax: 4 * HOUR } })
  const id = await boss.send('q')
  for (const [least, most] of [
    [1, 2],
    [2, 4],
    [4, 4],
    [4, 4]
  ]) {
    const before = Date.now()
    await boss.fail('q', await boss.fetch('q', { ignoreStartAfter: true }))
    const { startAfter } = await boss.getJobById('q', id)
    assert.ok(startAfter >= before - 1000 + least * HOUR * 1000 && startAfter <= Date.now() + 1000 + most * HOUR * 1000)
  }
})

test('an expired attempt is retried like a failed one', async (t) => {
  const boss = await start(t, { q: { expireInSeconds: 1, heartbeatSeconds: 600 } })
  const id = await boss.send('q')
  await boss.fetch('q')
  assert.deepEqual((await jobIn(boss, 'q', id, 'retry')).output, { value: { message: 'job timed out' } })
})

test('retentionSeconds deletes waiting jobs and deleteAfterSeconds finished ones, unless it is 0', async (t) => {
  const boss = await start(t)
  const kept = await boss.send('q', null, { deleteAfterSeconds: 0 })
  await boss.send('q', null, { deleteAfterSeconds: 1 })
  await boss.complete('q', await fetchIds(boss, 'q'))
  await boss.send('q', null, { retentionSeconds: 1 })
  await eventually('two jobs are deleted', async () => (await boss.findJobs('q')).length === 1)
  assert.equal(await stateOf(boss, 'q', kept), 'completed')
})

test("a dead letter keeps the job's identity, takes its queue's settings and records its source", async (t) => {
  const own = { retryLimit: 0, expireInSeconds: 77, heartbeatSeconds: 88, deleteAfterSeconds: 99 }
  const boss = await start(t, { dead: { ...own, retentionSeconds: HOUR }, q: { retryLimit: 1, deadLetter: 'dead' } })
  const id = await boss.send('q', { n: 1 }, { priority: 3, singletonKey: 'k', group: { id: 'g', tier: 'gold' } })
  await boss.fail('q', await boss.fetch('q'))
  assert.deepEqual(await boss.findJobs('dead'), [])
  await boss.fail('q', await boss.fetch('q'), { why: 'no' })
  const [copy] = await boss.findJobs('dead')
  const { createdOn, state } = await boss.getJobById('q', id)
  assert.equal(state, 'failed')
  assert.equal(copy.keepUntil - copy.startAfter, HOUR * 1000)
  assert.deepEqual(
    ...like(copy, {
      ...{ ...own, data: { n: 1 }, priority: 3, singletonKey: 'k', groupId: 'g', groupTier: 'gold', output: null },
      ...{ sourceName: 'q', sourceId: id, sourceCreatedOn: createdOn, sourceRetryCount: 1, sourceRootId: id },
      sourceOutput: { why: 'no' }
    })
  )
})

test('sourceRootId survives redrives', async (t) => {
  const boss = await start(t, { dead: {}, q: { retryLimit: 0, deadLetter: 'dead' } })
  const root = await boss.send('q')
  for (let round = 0; round < 3; round++) {
    const [job] = await boss.fetch('q')
    await boss.fail('q', job)
    assert.deepEqual(...like((await boss.findJobs('dead'))[0], { sourceId: job.id, sourceRootId: root }))
    assert.equal(await boss.redrive('dead'), 1)
  }
})

test('a backlog above warningQueueSize emits a warning, counting deferred jobs', async (t) => {
  const boss = await start(t, { q: { warningQueueSize: 1 }, other: {} }, { superviseIntervalSeconds: 1 })
  const warnings = []
  boss.on('warning', (warning) => warnings.push(warning))
  await boss.insert('other', [{}, {}])
  await boss.send('q')
  await boss.supervise()
  assert.deepEqual(warnings, [])
  await boss.sendAfter('q', null, null, HOUR)
  const { message, data } = await eventually('the periodic check warns', () => warnings[0])
  assert.match(message, /queue "q" has 2 jobs .* threshold of 1/)
  assert.deepEqual(...like(data, { type: 'queue_backlog', name: 'q', queuedCount: 2 }))
})
