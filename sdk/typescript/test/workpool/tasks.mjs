import assert from 'node:assert/strict'
import { test } from 'node:test'
import { action, mutation, NonRetryableError, Queue } from 'millpond/workpool'

import { collect } from '../support/client.mjs'
import { eventually } from '../support/wait.mjs'
import { fail, forever, gate, HOUR_MS, setUp } from './support.mjs'

const FAILURES = 'workpool~failures'
const FAST = { maxAttempts: 3, initialBackoffMs: 1 }

export function taskTests(store) {
  test('a task goes from pending to running to success, and onComplete gets its context', async (t) => {
    const [finish, calls] = [gate(), []]
    const { workpool, ctx, until, drained, lines } = await setUp(t, store, {
      echo: action((ctx, args) => finish.then(() => args.n)),
      done: mutation((ctx, args) => void calls.push(args))
    })
    const queue = new Queue('q')
    const context = { z: [1.5, null], a: 'nul \0 and lone \ud800', snake_case: {} }
    const id = await queue.enqueueAction(ctx, 'echo', { n: { some_key: 7 } }, { onComplete: 'done', context })
    assert.deepEqual(await queue.status(ctx, id), { state: 'pending', attempts: 0 })
    workpool.start()
    assert.deepEqual(await until(queue, id, 'running'), { state: 'running', attempts: 1 })
    finish.open()
    const returnValue = { some_key: 7 }
    assert.deepEqual(await until(queue, id, 'success'), { state: 'success', attempts: 1, returnValue })
    await drained('q~done')
    assert.deepEqual(calls, [{ workId: id, context, result: { kind: 'success', returnValue } }])
    assert.deepEqual(lines, [])
    assert.equal(await queue.status(ctx, crypto.randomUUID()), null)
    assert.equal(await queue.status(ctx, 'not an id'), null)
    assert.equal(await new Queue('missing').status(ctx, id), null)
  })

  test('the defaults are 10 at a time, no retry, a 30 s sweep and one day of retention', async (t) => {
    const { workpool, ctx, millpond, counts } = await setUp(t, store, { wait: action(forever) })
    const [id] = await new Queue('q').enqueueActionBatch(ctx, 'wait', Array(11).fill({}))
    const { retryLimit, heartbeatMs, deleteAfterMs } = await millpond.jobQueue('q').getJob(id)
    assert.deepEqual([retryLimit, heartbeatMs, deleteAfterMs], [0, 30_000, 24 * HOUR_MS])
    workpool.start()
    await eventually('the pool is full', async () => (await counts('q')).why.reason === 'concurrency_full')
    assert.equal((await counts('q')).activeCount, 10)
  })

  test("the last call's parallelism wins across processes, and lowering it lets tasks finish", async (t) => {
    const gates = []
    const { workpool, ctx, connect, counts } = await setUp(t, store, {
      wait: action(() => gates[gates.push(gate()) - 1])
    })
    const one = new Queue('q', { maxParallelism: 1 })
    const full = (started) =>
      eventually(`${started} tasks have started`, async () => {
        return gates.length === started && (await counts('q')).why.reason === 'concurrency_full'
      })
    await one.enqueueActionBatch(ctx, 'wait', Array(400).fill({}))
    workpool.start()
    await full(1)
    await new Queue('q', { maxParallelism: 300 }).enqueueAction((await connect()).ctx, 'wait')
    await full(300)
    await one.enqueueAction(ctx, 'wait')
    for (const finish of [...gates]) finish.open()
    await eventually('the running tasks finish', async () => (await counts('q')).completedCount === 300)
    await full(301)
    assert.equal((await counts('q')).activeCount, 1)
  })

  test('runAfter and runAt defer a task, and a past runAt runs now', async (t) => {
    const { workpool, ctx, millpond, until } = await setUp(t, store, { now: action(() => Date.now()) })
    workpool.start()
    const queue = new Queue('q')
    const runAt = Date.now() + 300
    const [later, at, past] = await Promise.all(
      [{ runAfter: HOUR_MS }, { runAt }, { runAt: new Date(0) }].map((o) => queue.enqueueAction(ctx, 'now', {}, o))
    )
    await until(queue, past, 'success')
    assert.ok((await until(queue, at, 'success')).returnValue >= runAt)
    const job = await millpond.jobQueue('q').getJob(later)
    assert.deepEqual([job.state, job.startAt - job.createTime], ['created', HOUR_MS])
  })

  test('retry options fill from the defaults, and an enqueue overrides its queue', async (t) => {
    const { ctx, millpond } = await setUp(t, store)
    const queue = new Queue('q', { retry: { maxAttempts: 9, base: 1.5 } })
    async function stored(retry) {
      const job = await millpond.jobQueue('q').getJob(await queue.enqueueAction(ctx, 'f', {}, { retry }))
      return [job.retryLimit + 1, job.retryDelayMs, job.retryFactorPermille]
    }
    assert.deepEqual(await stored(undefined), [9, 250, 1500])
    assert.deepEqual(await stored(true), [5, 250, 2000])
    assert.deepEqual(await stored({ initialBackoffMs: 0 }), [5, 0, 2000])
    assert.equal((await stored(false))[0], 1)
  })

  test('backoff grows by base, with jitter from 0.5 to 1.5', async (t) => {
    const { ctx, millpond } = await setUp(t, store)
    const queue = new Queue('q', { maxParallelism: 20, retry: { initialBackoffMs: HOUR_MS } })
    await queue.enqueueActionBatch(ctx, 'f', Array(20).fill({}))
    const jobs = millpond.jobQueue('q')
    for (const hours of [1, 2, 4, 8]) {
      const active = await jobs.fetch({ maxJobs: 20, ignoreStartAt: true })
      const before = Date.now()
      assert.equal((await jobs.fail(active)).length, 20)
      const after = Date.now()
      const starts = (await collect(jobs.findJobs())).map((job) => job.startAt.getTime())
      assert.ok(Math.min(...starts) >= before + 0.5 * hours * HOUR_MS - 1)
      assert.ok(Math.max(...starts) <= after + 1.5 * hours * HOUR_MS + 1)
      assert.ok(new Set(starts).size > 10)
    }
  })

  test('retry applies to actions and mutations, unless the error is non-retryable', async (t) => {
    const runs = { action: 0, mutation: 0 }
    const { workpool, ctx, until } = await setUp(t, store, {
      action: action(() => (++runs.action < 3 ? fail('not yet') : 'sent')),
      mutation: mutation(() => fail(`run ${++runs.mutation}`)),
      fatal: action(() => Promise.reject(new NonRetryableError('bad address')))
    })
    workpool.start()
    const queue = new Queue('q', { retry: FAST })
    const succeeded = await until(queue, await queue.enqueueAction(ctx, 'action'), 'success')
    assert.deepEqual(succeeded, { state: 'success', attempts: 3, returnValue: 'sent' })
    const failed = await until(queue, await queue.enqueueMutation(ctx, 'mutation'), 'failed')
    assert.deepEqual(failed, { state: 'failed', attempts: 3, error: 'run 3' })
    const fatal = await until(queue, await queue.enqueueAction(ctx, 'fatal'), 'failed')
    assert.deepEqual(fatal, { state: 'failed', attempts: 1, error: 'bad address' })
  })

  test('a failure leaves one line and one record, with 300 characters and no arguments', async (t) => {
    const error = `a\nb\x1b${'😀'.repeat(400)}`
    const results = []
    const { workpool, ctx, millpond, until, drained, lines } = await setUp(t, store, {
      'email:send': action((ctx, args) => Promise.reject(Object.assign(new Error(error), { args }))),
      done: mutation((ctx, { result }) => void results.push(result))
    })
    workpool.start()
    const queue = new Queue('emails', { retry: FAST })
    const id = await queue.enqueueAction(ctx, 'email:send', { to: 'secret' }, { onComplete: 'done' })
    assert.equal((await until(queue, id, 'failed')).error, error)
    await drained(FAILURES, 'emails~done')
    const line = `queue emails: task ${id} (email:send) failed for good after 3 attempts: a b ${'😀'.repeat(296)}`
    assert.deepEqual(lines, [line])
    assert.deepEqual(results, [{ kind: 'failed', error }])
    const { attempts } = await millpond.jobQueue('emails').getJob(id)
    assert.deepEqual(
      attempts.map((attempt) => attempt.error.slice(0, 10)),
      Array(3).fill('Error: a\nb')
    )
    const records = await collect(millpond.jobQueue(FAILURES).findJobs())
    assert.deepEqual(
      records.map(({ state, output }) => [state, output.name, output.message]),
      [['failed', 'queue:reportFailure', line]]
    )
  })

  test('a failing or missing onComplete is recorded and logged, and the task stays finished', async (t) => {
    const { workpool, ctx, until, drained, counts, lines } = await setUp(t, store, {
      f: action(() => {}),
      broken: mutation(() => fail('no table'))
    })
    workpool.start()
    const queue = new Queue('q', { retry: FAST })
    const expected = []
    for (const [onComplete, error] of [
      ['broken', 'no table'],
      ['gone', 'the function gone does not exist; it may have been renamed or removed']
    ]) {
      const id = await queue.enqueueAction(ctx, 'f', {}, { onComplete, context: 'secret' })
      await until(queue, id, 'success')
      await drained('q~done')
      assert.deepEqual(await queue.status(ctx, id), { state: 'success', attempts: 1, returnValue: null })
      expected.push(`queue q: onComplete of task ${id} (${onComplete}) failed: ${error}`)
    }
    assert.deepEqual(lines, expected)
    assert.equal((await counts('q~done')).failedCount, 2)
  })

  test('cancel removes a pending task, and lets a running one finish without a retry', async (t) => {
    const [finish, results] = [gate(), {}]
    const { workpool, ctx, until, drained, counts } = await setUp(t, store, {
      f: action((ctx, { ok }) => finish.then(() => ok ?? fail('broken'))),
      done: mutation((ctx, { context, result }) => void (results[context] ??= []).push(result.kind))
    })
    workpool.start()
    const queue = new Queue('q', { retry: FAST })
    const enqueue = (context, args, options) =>
      queue.enqueueAction(ctx, 'f', args, { onComplete: 'done', context, ...options })
    const pending = await enqueue('pending', {}, { runAfter: HOUR_MS })
    assert.equal(await queue.cancel(ctx, pending), true)
    assert.deepEqual(await queue.status(ctx, pending), { state: 'canceled', attempts: 0 })
    const running = [
      await enqueue('succeeds', { ok: true }),
      await enqueue('has retries', {}),
      await enqueue('last attempt', {}, { retry: false })
    ]
    for (const id of running) {
      await until(queue, id, 'running')
      assert.deepEqual([await queue.cancel(ctx, id), await queue.cancel(ctx, id)], [true, false])
    }
    assert.equal((await counts('q')).activeCount, 3)
    finish.open()
    await drained('q', 'q~done')
    assert.deepEqual(results, {
      pending: ['canceled'],
      succeeds: ['success'],
      'has retries': ['canceled'],
      'last attempt': ['failed']
    })
    assert.deepEqual(await queue.status(ctx, running[1]), { state: 'canceled', attempts: 1 })
    for (const id of [pending, ...running, 'unknown']) assert.equal(await queue.cancel(ctx, id), false)
    assert.equal((await counts(FAILURES)).totalCount, 1)
  })

  test('cancelAll takes ready, deferred and retrying tasks, but not running or later ones', async (t) => {
    const finish = gate()
    const { workpool, ctx, until } = await setUp(t, store, { wait: action(() => finish) })
    workpool.start()
    const queue = new Queue('q', { maxParallelism: 1 })
    assert.equal(await queue.cancelAll(ctx), 0)
    const retrying = await queue.enqueueAction(ctx, 'missing', {}, { retry: { initialBackoffMs: HOUR_MS } })
    const running = await queue.enqueueAction(ctx, 'wait')
    await until(queue, running, 'running')
    const { error, ...status } = await queue.status(ctx, retrying)
    assert.deepEqual(status, { state: 'pending', attempts: 1 })
    assert.match(error, /missing does not exist/)
    const ready = await queue.enqueueAction(ctx, 'wait')
    const deferred = await queue.enqueueAction(ctx, 'wait', {}, { runAfter: HOUR_MS })
    assert.equal(await queue.cancelAll(ctx), 3)
    const later = await queue.enqueueAction(ctx, 'wait')
    finish.open()
    for (const id of [retrying, ready, deferred]) await until(queue, id, 'canceled')
    for (const id of [running, later]) await until(queue, id, 'success')
  })

  test('a paused pool waits while others run, and pools of other processes are discovered', async (t) => {
    const { workpool, connect, until } = await setUp(t, store, { f: action(() => {}) })
    const [paused, other] = [new Queue('paused'), new Queue('other')]
    await paused.pause(workpool.ctx)
    const id = await paused.enqueueAction(workpool.ctx, 'f')
    workpool.start()
    const { ctx } = await connect()
    await until(other, await other.enqueueAction(ctx, 'f'), 'success')
    assert.equal((await paused.status(ctx, id)).state, 'pending')
    await paused.resume(ctx)
    await until(paused, id, 'success')
    assert.equal(await workpool.run('queue:dispatch', { queue: 'paused' }), null)
    await assert.rejects(workpool.run('queue:dispatch', { queue: 'typo' }), /expected the name of an existing pool/)
  })

  test('a renamed function, a wrong kind, an unusable result and a timeout fail with clear errors', async (t) => {
    const { workpool, ctx, millpond, until } = await setUp(t, store, {
      write: mutation(() => {}),
      big: action(() => 'x'.repeat(1_000_000)),
      bigint: action(() => 1n),
      surrogate: action(() => '\ud800'),
      deep: action((ctx, { levels }) => JSON.parse('['.repeat(levels) + ']'.repeat(levels))),
      string: action(() => Promise.reject('just text')),
      slow: action(forever)
    })
    workpool.start()
    const queue = new Queue('q')
    for (const [fn, expected, args, options] of [
      ['old:name', /^the function old:name does not exist/],
      ['write', /^the function write is a mutation, expected an action$/],
      ['big', /^the return value is 1000002 bytes as JSON, over the limit of 1000000/],
      ['bigint', /^the return value cannot be serialized/],
      ['surrogate', /lone surrogate/],
      ['deep', /nested deeper than 59 levels/, { levels: 60 }],
      ['string', /^just text$/],
      ['slow', /timed out after 1000 ms/, {}, { timeoutMs: 1000 }]
    ]) {
      assert.match((await until(queue, await queue.enqueueAction(ctx, fn, args, options), 'failed')).error, expected)
    }
    const oversized = await queue.enqueueAction(ctx, 'big', {}, { retry: true })
    assert.equal((await until(queue, oversized, 'failed')).attempts, 1)
    const deepest = await until(queue, await queue.enqueueAction(ctx, 'deep', { levels: 59 }), 'success')
    assert.equal(JSON.stringify(deepest.returnValue).length, 118)
    const { id } = await millpond.jobQueue('q').send({ not: 'a task' })
    assert.match((await until(queue, id, 'failed')).error, /not a task/)
  })

  test('a task with retries survives a deployment that lacks its function', async (t) => {
    const { workpool, ctx, connect, until } = await setUp(t, store)
    const queue = new Queue('q', { retry: { maxAttempts: 100_000, initialBackoffMs: 20, base: 1 } })
    const id = await queue.enqueueAction(ctx, 'f')
    const old = await connect({})
    old.start()
    await eventually('an attempt has failed', async () => (await queue.status(workpool.ctx, id)).error)
    await old.stop()
    ;(await connect({ f: action(() => 'back') })).start()
    assert.equal((await until(queue, id, 'success')).returnValue, 'back')
  })

  test('finished tasks are removed after retentionMs, which does not apply to pending ones', async (t) => {
    const calls = []
    const { workpool, ctx, millpond, until } = await setUp(t, store, {
      f: action(() => 1),
      done: mutation((ctx, { result }) => void calls.push(result))
    })
    const [brief, lasting] = [new Queue('q', { retentionMs: 0 }), new Queue('q', { retentionMs: Infinity })]
    const removed = await brief.enqueueAction(ctx, 'f', {}, { onComplete: 'done' })
    const kept = await lasting.enqueueAction(ctx, 'f')
    assert.equal((await brief.status(ctx, removed)).state, 'pending')
    workpool.start()
    await eventually('the task is removed', async () => calls.length > 0 && !(await brief.status(ctx, removed)))
    assert.deepEqual(calls, [{ kind: 'success', returnValue: 1 }])
    await until(lasting, kept, 'success')
    assert.equal((await millpond.jobQueue('q').getJob(kept)).deleteAfterMs, 0)
  })

  test('leases are renewed, and a task whose job is deleted is aborted', async (t) => {
    let signal
    const { workpool, ctx, millpond } = await setUp(t, store, {
      wait: action((ctx) => forever((signal = ctx.signal)))
    })
    workpool.start()
    const id = await new Queue('q', { sweepMs: 3000 }).enqueueAction(ctx, 'wait')
    const jobs = millpond.jobQueue('q')
    await eventually('the lease is renewed', async () => {
      const job = await jobs.getJob(id)
      return job.heartbeatTime > job.startTime
    })
    await jobs.deleteJobs(id)
    await eventually('the task is aborted', () => signal.aborted)
    assert.equal(signal.reason.code, 'lease_lost')
  })

  test('a stop waits for tasks, then fails unfinished actions and releases unfinished mutations', async (t) => {
    const [finish, started] = [gate(), []]
    const { ctx, connect, until } = await setUp(t, store)
    const stopping = await connect({
      finishes: action(() => (started.push('finishes'), finish)),
      act: action(() => forever(started.push('act'))),
      write: mutation(() => forever(started.push('write')))
    })
    const queue = new Queue('q')
    const finishes = await queue.enqueueAction(ctx, 'finishes')
    const [act, write] = [await queue.enqueueAction(ctx, 'act'), await queue.enqueueMutation(ctx, 'write')]
    stopping.start()
    await eventually('all have started', () => started.length === 3)
    const stopped = stopping.stop({ graceMs: HOUR_MS })
    finish.open()
    await until(queue, finishes, 'success')
    await Promise.all([stopping.stop({ graceMs: 0 }), stopped])
    const error = 'the process stopped before the action finished'
    assert.deepEqual(await queue.status(ctx, act), { state: 'failed', attempts: 1, error })
    assert.deepEqual(await queue.status(ctx, write), { state: 'pending', attempts: 0 })
  })
}
