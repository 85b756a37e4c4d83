import assert from 'node:assert/strict'
import { test } from 'node:test'
import { action, mutation, Queue } from 'millpond/workpool'

import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { forever, gate, HOUR_MS, notes, setUp } from './support.mjs'

const CANCELLED_TASKS = Number(process.env.MILLPOND_TEST_TASKS ?? 2000)
const LOST = 'the task was lost: its process stopped renewing the lease'

export function crashTests(store) {
  test('a killed process loses no mutation or notification, and repeats no action without retry', async (t) => {
    const { ctx, spawn, until, drained, counts, millpond } = await setUp(t, store)
    const queue = new Queue('q', { sweepMs: 1000 })
    await new Queue('effects').resume(ctx)
    const retry = { maxAttempts: 20, initialBackoffMs: 0 }
    const write = await queue.enqueueMutation(ctx, 'write', { note: 'kill mutation' })
    const once = await queue.enqueueAction(ctx, 'act', { name: 'once' })
    const retried = await queue.enqueueAction(ctx, 'act', { name: 'retried' }, { retry })
    const options = { retry, onComplete: 'done', context: 'kill onComplete' }
    const notified = await queue.enqueueAction(ctx, 'act', { name: 'notified' }, options)

    // The mutation and onComplete have written but not committed, and the two actions have had their effect.
    const reached = new Set()
    const victim = spawn((name) => reached.add(name) && name !== 'notified' && forever())
    await eventually('every function is at its checkpoint', () => reached.size === 5)
    await victim.kill()
    assert.equal((await queue.status(ctx, notified)).state, 'success')
    assert.equal((await counts('effects')).totalCount, 0)

    const repeated = new Set()
    spawn((name) => repeated.add(name))
    assert.deepEqual(await until(queue, once, 'failed'), { state: 'failed', attempts: 1, error: LOST })
    assert.ok((await until(queue, retried, 'success')).attempts >= 2)
    assert.equal((await until(queue, write, 'success')).attempts, 1)
    await drained('q~done', 'workpool~failures')
    assert.deepEqual([...repeated].sort(), ['kill mutation', 'kill onComplete success', 'retried'])
    assert.equal((await counts('effects')).totalCount, 2)
    const { completedCount, totalCount } = await counts('q~done')
    assert.deepEqual([completedCount, totalCount], [1, 1])
    if (store.databaseUrl) assert.deepEqual(await notes(store, 'kill'), ['kill mutation', 'kill onComplete success'])
    const { value: record } = await millpond.jobQueue('workpool~failures').findJobs().next()
    assert.equal(record.output.message, `queue q: task ${once} (act) failed for good after 1 attempts: ${LOST}`)
  })

  test('1,000 tasks over two processes never exceed maxParallelism, across a server kill', async (t) => {
    const databaseUrl = await store.cluster?.createDatabase()
    const server = await startServer({ databaseUrl })
    const { ctx, spawn, drained, counts } = await setUp(t, { server, databaseUrl })
    t.after(() => server.stop())
    const maxParallelism = 20
    const queue = new Queue('q', { maxParallelism, sweepMs: HOUR_MS })
    const names = Array.from({ length: 1000 }, (_, name) => ({ name }))
    await queue.enqueueActionBatch(ctx, 'act', names)

    const [bothWork, restarted, started] = [gate(), gate(), []]
    let [running, most] = [0, 0]
    const onStart = async (name) => {
      most = Math.max(most, ++running)
      // Holding every slot during the kill leaves no lease whose response could be lost.
      await (started.push(name) > 500 ? restarted : bothWork)
      running -= 1
    }
    await Promise.all([spawn(onStart).started, spawn(onStart).started])
    bothWork.open()
    await eventually('the pool is full halfway', () => started.length === 500 + maxParallelism)
    await server.stop('SIGKILL')
    await server.restart()
    await eventually('the pool is still full', async () => (await counts('q')).why.reason === 'concurrency_full')
    restarted.open()
    await drained('q')
    assert.equal(most, maxParallelism)
    assert.deepEqual([started.length, new Set(started).size, (await counts('q')).completedCount], [1000, 1000, 1000])
  })

  test(`cancelAll notifies each of ${CANCELLED_TASKS} tasks once while another queue works`, async (t) => {
    const notified = []
    const { workpool, ctx, until, drained, counts, lines } = await setUp(t, store, {
      f: action(() => {}),
      done: mutation((ctx, { workId, result }) => void notified.push(`${workId} ${result.kind}`))
    })
    const [queue, other] = [new Queue('q', { sweepMs: HOUR_MS }), new Queue('other')]
    const options = { onComplete: 'done', runAfter: HOUR_MS }
    const ids = await queue.enqueueActionBatch(ctx, 'f', Array(CANCELLED_TASKS).fill({}), options)
    workpool.start()
    assert.equal(await queue.cancelAll(ctx), CANCELLED_TASKS)
    // The deadline applies to each step of progress, so it holds for any number of tasks.
    for (let seen = 0; seen < CANCELLED_TASKS; seen = notified.length) {
      await until(other, await other.enqueueAction(ctx, 'f'), 'success')
      await eventually('more tasks are notified', () => notified.length > seen)
    }
    await drained('q', 'q~done')
    assert.deepEqual(notified.sort(), ids.map((id) => `${id} canceled`).sort())
    assert.equal((await counts('q')).cancelledCount, CANCELLED_TASKS)
    assert.deepEqual(lines, [])
  })
}
