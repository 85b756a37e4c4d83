// ctx.scheduler. On PostgreSQL each mutation also writes a note, so that it commits in SQL.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import { action, mutation, query } from 'millpond/workpool'

import { startProxy } from '../support/proxy.mjs'
import { eventually } from '../support/wait.mjs'
import { fail, gate, HOUR_MS, notes, setUp } from './support.mjs'

const POOL = 'workpool~scheduled'

export function schedulerTests(store) {
  const note = (ctx, text = randomUUID()) => store.databaseUrl && ctx.sql`insert into notes values (${text})`

  async function setUpScheduler(t, functions = {}) {
    let body
    const all = {
      noop: action(() => {}),
      body: mutation(async (ctx) => (await note(ctx), body(ctx))),
      ...functions
    }
    const context = await setUp(t, store, all)
    const queue = context.millpond.jobQueue(POOL)
    const stateOf = async (id) => (await queue.getJob(id))?.state
    return {
      ...context,
      queue,
      stateOf,
      mutate: (handler) => ((body = handler), context.workpool.run('body')),
      reaches: (id, state) => eventually(`${id} is ${state}`, async () => (await stateOf(id)) === state)
    }
  }

  test('scheduled functions run once with their arguments, and not before their time', async (t) => {
    const ran = []
    const { workpool, ctx, queue, mutate, reaches } = await setUpScheduler(t, {
      write: mutation((_, { n }) => void ran.push(n)),
      broken: action((_, { n }) => (ran.push(n), fail('broken')))
    })
    const at = new Date(Date.now() + HOUR_MS)
    const [now, past, later, dated] = await mutate(({ scheduler }) =>
      Promise.all([
        scheduler.runAfter(0, 'write', { n: 1 }),
        scheduler.runAt(Date.now() - HOUR_MS, 'broken', { n: 2 }),
        scheduler.runAfter(HOUR_MS, 'write', { n: 3 }),
        scheduler.runAt(at, 'write', { n: 4 })
      ])
    )
    const direct = await ctx.scheduler.runAfter(0, 'write', { n: 5 })
    workpool.start()
    await Promise.all([reaches(now, 'completed'), reaches(past, 'failed'), reaches(direct, 'completed')])
    assert.deepEqual(ran.sort(), [1, 2, 5])
    assert.ok((await queue.getJob(later)).startAt >= at)
    assert.deepEqual((await queue.getJob(dated)).startAt, at)
  })

  test('a mutation that throws schedules and cancels nothing, also when it is nested', async (t) => {
    let dropped
    const undone = async ({ scheduler }, { id }) => {
      dropped = await scheduler.runAfter(0, 'noop')
      await scheduler.cancel(id)
      fail('undone')
    }
    const { mutate, stateOf, counts } = await setUpScheduler(t, { undone: mutation(undone) })
    const id = await mutate((ctx) => ctx.scheduler.runAfter(HOUR_MS, 'noop'))
    await assert.rejects(
      mutate((ctx) => undone(ctx, { id })),
      /undone/
    )
    assert.deepEqual([await stateOf(id), await stateOf(dropped)], ['created', undefined])

    await mutate(async (ctx) => {
      await assert.rejects(ctx.runMutation('undone', { id }), /undone/)
      void ctx.scheduler.runAfter(HOUR_MS, 'noop')
    })
    assert.deepEqual([await stateOf(id), await stateOf(dropped)], ['created', undefined])
    assert.equal((await counts(POOL)).queuedCount, 2)
  })

  test('cancel stops a pending function, can be repeated, and throws for a completed one', async (t) => {
    const { workpool, ctx, mutate, stateOf, reaches } = await setUpScheduler(t)
    await ctx.scheduler.cancel(randomUUID())
    for (const call of [mutate, (handler) => handler(ctx)]) {
      const id = await ctx.scheduler.runAfter(HOUR_MS, 'noop')
      const own = await call(async ({ scheduler }) => {
        const own = await scheduler.runAfter(HOUR_MS, 'noop')
        for (const target of [id, id, own]) await scheduler.cancel(target)
        return own
      })
      assert.deepEqual([await stateOf(id), await stateOf(own)], ['cancelled', 'cancelled'])

      workpool.start()
      const done = await ctx.scheduler.runAfter(0, 'noop')
      await reaches(done, 'completed')
      await assert.rejects(
        call(({ scheduler }) => scheduler.cancel(done)),
        /already completed/
      )
    }
  })

  test('a cancelled function that an operator resumes can be cancelled again, or run', async (t) => {
    const { workpool, ctx, queue, mutate, reaches } = await setUpScheduler(t, { write: mutation(() => {}) })
    const id = await ctx.scheduler.runAfter(0, 'write')
    for (let round = 0; round < 2; round++) {
      await mutate((ctx) => ctx.scheduler.cancel(id))
      assert.deepEqual(await queue.resumeJobs(id), [id])
    }
    workpool.start()
    await reaches(id, 'completed')
  })

  /** Cancels in a mutation whose commit is the last request that reaches the server, as after a crash. */
  async function cancelAndDisconnect({ connect, stateOf }, id, t) {
    const proxy = await startProxy(t, store.server.url)
    const cancel = mutation(async (ctx) => {
      // A mutation runs again after a serialization conflict, and must then reach the server again.
      proxy.refuse = () => {}
      await note(ctx)
      await ctx.scheduler.cancel(id)
      proxy.refuse = ({ url }) => !url.endsWith('jobs:commit') && 400
    })
    await (await connect({ cancel }, { url: proxy.url })).run('cancel')
    assert.equal(await stateOf(id), 'active')
  }

  for (const [caller, cancel] of Object.entries({
    'a mutation': ({ mutate }, id) => mutate((ctx) => ctx.scheduler.cancel(id)),
    'an action': ({ ctx }, id) => ctx.scheduler.cancel(id),
    'the last commit of a process': cancelAndDisconnect
  })) {
    test(`a running mutation that ${caller} cancels rolls back`, async (t) => {
      const [started, cancelled, prefix] = [gate(), gate(), randomUUID()]
      const context = await setUpScheduler(t, {
        slow: mutation(async (ctx) => {
          await note(ctx, prefix)
          started.open(await ctx.scheduler.runAfter(0, 'noop'))
          await cancelled
        })
      })
      const id = await context.ctx.scheduler.runAfter(0, 'slow')
      context.workpool.start()
      const child = await started
      await cancel(context, id, t)
      cancelled.open()
      await context.workpool.stop()
      assert.deepEqual([await context.stateOf(id), await context.stateOf(child)], ['cancelled', undefined])
      if (store.databaseUrl) assert.deepEqual(await notes(store, prefix), [])
    })

    test(`a running action that ${caller} cancels continues, but schedules nothing more`, async (t) => {
      const [started, cancelled] = [gate(), gate()]
      const later = (ctx) => ctx.scheduler.runAfter(HOUR_MS, 'noop')
      const context = await setUpScheduler(t, {
        later: mutation(async (ctx) => (await note(ctx), later(ctx))),
        slow: action(async (ctx) => {
          started.open(await later(ctx))
          await cancelled
          return [await later(ctx), await ctx.runMutation('later')]
        })
      })
      const id = await context.ctx.scheduler.runAfter(0, 'slow')
      context.workpool.start()
      const earlier = await started
      await cancel(context, id, t)
      cancelled.open()
      await context.reaches(id, 'completed')
      const { returnValue } = (await context.queue.getJob(id)).output
      const states = await Promise.all([earlier, ...returnValue].map(context.stateOf))
      assert.deepEqual(states, ['created', undefined, undefined])
    })
  }

  test('a scheduled mutation that cancels itself fails', async (t) => {
    let id
    const { workpool, ctx, queue, reaches } = await setUpScheduler(t, {
      self: mutation((ctx) => ctx.scheduler.cancel(id))
    })
    id = await ctx.scheduler.runAfter(0, 'self')
    workpool.start()
    await reaches(id, 'failed')
    assert.match((await queue.getJob(id)).output.message, /ScheduledFunctionCancelingItself/)
  })

  test('a process without a newly scheduled function leaves it to another', async (t) => {
    const { workpool, ctx, queue } = await setUpScheduler(t)
    const { data } = await queue.getJob(await ctx.scheduler.runAfter(HOUR_MS, 'noop'))
    const { id } = await queue.send({ ...data, function: 'newer' }, { retryLimit: 0 })
    workpool.start()
    await eventually('it is deferred', async () => {
      const job = await queue.getJob(id)
      assert.notEqual(job.state, 'failed')
      return job.state === 'created' && job.startAt > job.createTime
    })
  })

  test('invalid calls are refused', async (t) => {
    const { workpool, ctx } = await setUpScheduler(t, {
      read: query((ctx) => ctx.scheduler.runAfter(0, 'noop'))
    })
    const { runAfter, runAt, cancel } = ctx.scheduler
    const sixYears = 6 * 365 * 24 * HOUR_MS
    for (const delay of [-1, NaN, Infinity, '1', sixYears])
      await assert.rejects(runAfter(delay, 'noop'), { field: 'delayMs' })
    for (const time of [new Date(NaN), 'today', Date.now() - sixYears, Date.now() + sixYears])
      await assert.rejects(runAt(time, 'noop'), { field: 'timestamp' })
    for (const id of [undefined, 'id']) await assert.rejects(cancel(id), { field: 'id' })
    await assert.rejects(runAfter(0, 'missing'), /missing does not exist/)
    await assert.rejects(runAfter(0, 'read'), /read is a query/)
    await assert.rejects(runAfter(0, 'noop', []), /must be an object/)
    await assert.rejects(workpool.run('read'), /a query cannot enqueue/)
  })
}
