// The six queue policies.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { fetchIds, HOUR, stateOf, useServer } from './support.mjs'

const start = useServer()

async function queueWith(t, policy, settings) {
  const boss = await start(t, { q: { policy, ...settings } })
  const send = (singletonKey, options) => boss.send('q', null, { singletonKey, ...options })
  return { boss, send, fetch: (options) => fetchIds(boss, 'q', options) }
}

test('standard supports deferral, priority and throttling', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'standard')
  const [first, second, urgent] = [await send('k'), await send('k'), await send('k', { priority: 1 })]
  await send('k', { startAfter: HOUR })
  assert.deepEqual(await fetch(), [urgent, first, second])
  assert.ok(await boss.sendThrottled('q', null, null, 1e9, 'k'))
  assert.equal(await boss.sendThrottled('q', null, null, 1e9, 'k'), null)
})

test('short allows one queued job per key and any number of active ones', async (t) => {
  const { send, fetch } = await queueWith(t, 'short')
  for (let round = 0; round < 2; round++) {
    const ids = [await send(), await send('k')]
    assert.deepEqual([await send(), await send('k')], [null, null])
    assert.deepEqual(await fetch(), ids)
  }
})

test('singleton allows one active job per key and any number of queued ones', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'singleton')
  const [first, second, keyed] = [await send(), await send(), await send('k')]
  assert.deepEqual(await fetch(), [first, keyed])
  assert.deepEqual(await fetch(), [])
  assert.ok((await boss.getQueue('q')).singletonsActive.includes('k'))
  await boss.complete('q', first)
  assert.deepEqual(await fetch(), [second])
})

test('stately allows one job per state and key, so a second retry fails for good', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'stately', { retryDelay: HOUR })
  const first = await send('k')
  assert.equal(await send('k'), null)
  await fetch()
  const [second, other] = [await send('k'), await send('other')]
  assert.deepEqual(await fetch(), [other])
  await boss.fail('q', first)
  assert.deepEqual(await fetch(), [second])
  await boss.fail('q', second)
  assert.deepEqual([await stateOf(boss, 'q', first), await stateOf(boss, 'q', second)], ['retry', 'failed'])
})

test('exclusive allows one queued or active job per key', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'exclusive')
  const first = await send()
  assert.equal(await send(), null)
  await fetch()
  assert.equal(await send(), null)
  assert.ok(await send('k'))
  await boss.complete('q', first)
  assert.ok(await send())
})

test('key_strict_fifo holds a key while its job is active, in retry or failed, and no other key', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'key_strict_fifo', { retryLimit: 1, retryDelay: HOUR })
  await assert.rejects(send(), /require a singletonKey/)
  const [first, second] = [await send('k'), await send('k')]
  const onlyOtherKeysRun = async (key) => assert.deepEqual([await send(key)], await fetch())
  assert.deepEqual(await fetch(), [first])
  await onlyOtherKeysRun('while active')
  await boss.fail('q', first)
  await onlyOtherKeysRun('while in retry')
  assert.deepEqual(await boss.getBlockedKeys('q'), [])
  assert.deepEqual(await fetch({ ignoreStartAfter: true }), [first])
  await boss.fail('q', first)
  await onlyOtherKeysRun('while failed')
  assert.deepEqual(await boss.getBlockedKeys('q'), ['k'])
  assert.equal(await stateOf(boss, 'q', second), 'created')
})

test('deleteJob and retry unblock a key, and getBlockedKeys pages', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'key_strict_fifo', { retryLimit: 0 })
  const [deleted, retried, successor] = [await send('a'), await send('b'), await send('a'), await send('b')]
  await boss.fail('q', await fetch())
  assert.deepEqual(await boss.getBlockedKeys('q', { limit: 1 }), ['a'])
  assert.deepEqual(await boss.getBlockedKeys('q', { after: 'a' }), ['b'])
  await boss.deleteJob('q', deleted)
  await boss.retry('q', retried)
  assert.deepEqual(await boss.getBlockedKeys('q'), [])
  assert.deepEqual(await fetch(), [retried, successor])
})

test('priority orders FIFO keys, and neither it nor a priority filter reorders one key', async (t) => {
  const { send, fetch } = await queueWith(t, 'key_strict_fifo')
  const [head, , other] = [await send('a'), await send('a', { priority: 9 }), await send('b', { priority: 1 })]
  assert.deepEqual(await fetch({ minPriority: 5 }), [])
  assert.deepEqual(await fetch(), [other, head])
})

test('a later job runs ahead of a deferred one, and keeps the key through its retries', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'key_strict_fifo')
  const [deferred, later] = [await send('k', { startAfter: HOUR }), await send('k')]
  assert.deepEqual(await fetch(), [later])
  await boss.fail('q', later)
  await boss.update('q', undefined, { id: deferred, startAfter: 0 })
  assert.deepEqual(await fetch(), [later])
  await boss.complete('q', later)
  assert.deepEqual(await fetch(), [deferred])
})

test('a later job runs ahead of one that waits for a dependency', async (t) => {
  const { boss, send, fetch } = await queueWith(t, 'key_strict_fifo')
  await boss.createQueue('parents')
  await boss.flow([
    { ref: 'parent', name: 'parents' },
    { ref: 'child', name: 'q', options: { singletonKey: 'k' }, dependsOn: ['parent'] }
  ])
  assert.deepEqual([await send('k')], await fetch())
})
