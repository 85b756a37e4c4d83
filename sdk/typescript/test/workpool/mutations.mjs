import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mutation, query, Queue } from 'millpond/workpool'

import { eventually } from '../support/wait.mjs'
import { fail, gate, HOUR_MS, setUp } from './support.mjs'

const LATER = { runAfter: HOUR_MS }

export function mutationTests(store) {
  /** On PostgreSQL, a statement makes the mutation commit through SQL. */
  const transactional = (handler) =>
    mutation(async (ctx, args) => {
      if (store.databaseUrl) await ctx.sql`select 1`
      return handler(ctx, args)
    })

  test('enqueues and cancels take effect at the commit, and not at all after a throw', async (t) => {
    const queue = new Queue('q')
    let id
    const { workpool, ctx, counts } = await setUp(t, store, {
      change: transactional(async (inner, { old, throws }) => {
        id = await queue.enqueueAction(inner, 'f')
        await queue.cancel(inner, old)
        assert.equal(await queue.status(ctx, id), null)
        assert.equal((await queue.status(ctx, old)).state, 'pending')
        if (throws) fail('changed my mind')
      })
    })
    const old = await queue.enqueueAction(ctx, 'f')
    await assert.rejects(workpool.run('change', { old, throws: true }), /changed my mind/)
    assert.equal(await queue.status(ctx, id), null)
    assert.equal((await counts('q')).readyCount, 1)
    await workpool.run('change', { old })
    assert.equal((await queue.status(ctx, old)).state, 'canceled')
    assert.equal((await queue.status(ctx, id)).state, 'pending')
  })

  test('a mutation sees its own enqueues and cancels, also from a nested query', async (t) => {
    const queue = new Queue('q')
    const { workpool, ctx, until } = await setUp(t, store, {
      state: query(async (ctx, { id }) => (await queue.status(ctx, id)).state),
      change: transactional(async (ctx, { stored }) => {
        const state = (id) => ctx.runQuery('state', { id })
        const own = await queue.enqueueMutationBatch(ctx, 'f', [{}, {}])
        assert.deepEqual(await queue.status(ctx, own[0]), { state: 'pending', attempts: 0 })
        for (const id of [own[0], stored[0]]) {
          assert.deepEqual([await queue.cancel(ctx, id), await queue.cancel(ctx, id)], [true, false])
          assert.equal(await state(id), 'canceled')
        }
        assert.equal(await queue.cancelAll(ctx), 3)
        const later = await queue.enqueueAction(ctx, 'f')
        const states = await Promise.all([own[1], stored[1], later].map(state))
        assert.deepEqual(states, ['canceled', 'canceled', 'pending'])
        return { own, later }
      })
    })
    const stored = await queue.enqueueActionBatch(ctx, 'f', [{}, {}, {}])
    const { own, later } = await workpool.run('change', { stored })
    for (const id of [...own, ...stored]) await until(queue, id, 'canceled')
    assert.equal((await queue.status(ctx, later)).state, 'pending')
  })

  test("a task's enqueues commit with its completion, and a failed attempt leaves none", async (t) => {
    const [queue, next] = [new Queue('q'), new Queue('next')]
    const { workpool, ctx, until, counts, millpond } = await setUp(t, store, {
      step: transactional(async (ctx, { outcome }) => {
        const id = await next.enqueueAction(ctx, 'f', { text: 'nul \0' }, { ...LATER, retry: true, onComplete: 'g' })
        if (outcome === 'throw') fail('broken')
        return outcome === 'big' ? 'x'.repeat(1_000_000) : id
      })
    })
    workpool.start()
    const [thrown, big, ok] = await queue.enqueueMutationBatch(ctx, 'step', [
      { outcome: 'throw' },
      { outcome: 'big' },
      {}
    ])
    assert.equal((await until(queue, thrown, 'failed')).error, 'broken')
    assert.match((await until(queue, big, 'failed')).error, /over the limit/)
    const job = await millpond.jobQueue('next').getJob((await until(queue, ok, 'success')).returnValue)
    assert.deepEqual([job.retryLimit, job.retryFactorPermille, job.onComplete], [4, 2000, 'next~done'])
    assert.equal((await counts('next')).totalCount, 1)
  })

  test('a nested mutation that throws undoes only its own enqueues', async (t) => {
    const queue = new Queue('q')
    let leaked
    const { workpool, counts } = await setUp(t, store, {
      inner: transactional((ctx, { throws }) => queue.enqueueAction(ctx, 'f').then(() => throws && fail('no'))),
      outer: transactional(async (ctx) => {
        leaked = ctx
        await Promise.allSettled([
          ctx.runMutation('inner', { throws: true }),
          queue.enqueueAction(ctx, 'f'),
          ctx.runMutation('inner', {})
        ])
        void queue.enqueueAction(ctx, 'f')
      })
    })
    await workpool.run('outer')
    assert.equal((await counts('q')).totalCount, 3)
    await assert.rejects(queue.enqueueAction(leaked, 'f'), /after its function returned/)
  })

  test('a mutation whose lease was lost commits nothing, and its rerun is the first attempt', async (t) => {
    const [queue, next] = [new Queue('q'), new Queue('next')]
    const finish = gate()
    let runs = 0
    const { workpool, ctx, millpond, until, counts } = await setUp(t, store, {
      step: transactional(async (ctx) => {
        await next.enqueueAction(ctx, 'f', {}, LATER)
        const run = ++runs
        await finish
        return run
      })
    })
    await next.resume(ctx)
    await queue.resume(ctx)
    workpool.start()
    const id = await queue.enqueueMutation(ctx, 'step')
    await eventually('the first run waits', () => runs === 1)
    await millpond.jobQueue('q').release(id)
    await eventually('the second run waits', () => runs === 2)
    finish.open()
    const { attempts, returnValue } = await until(queue, id, 'success')
    assert.ok(attempts === 1 && returnValue > 1)
    await workpool.stop()
    assert.equal((await counts('next')).totalCount, 1)
  })
}

export function sqliteTests(store) {
  test('a mutation with more than 10,000 enqueues fails as a whole', async (t) => {
    const { workpool, counts } = await setUp(t, store, {
      fill: mutation((ctx) => new Queue('q').enqueueActionBatch(ctx, 'f', Array(10_001).fill({})))
    })
    await assert.rejects(workpool.run('fill'), /has 10001 enqueues.*the limit is 10000/)
    assert.equal((await counts('q')).totalCount, 0)
  })
}
