// The concurrency of named limits.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { SnoozeError, TerminalError } from 'millpond'
import { Millpond as EdgeMillpond } from 'millpond/edge'

import { useApps, work } from './support/apps.mjs'
import { eventually } from './support/wait.mjs'

const { fixture, newApp, newName, proxiedApp } = useApps()
const HOUR_MS = 3_600_000
const RATE = { max: 100, perMs: HOUR_MS }
const raise = (error) => Promise.reject(error)
const untilAborted = ({ signal }) => signal.aborted || once(signal, 'abort')

/** What a handler does once the other task's job waits, and what the test then does to it. */
const ENDINGS = {
  completes: { handler() {} },
  'waits for a retry': { handler: () => raise(new Error('failed')) },
  'fails for good': { handler: () => raise(new TerminalError('failed')) },
  snoozes: { handler: () => raise(new SnoozeError({ delayMs: HOUR_MS })) },
  sleeps: { handler: (job) => job.sleepFor('sleep', HOUR_MS) },
  'waits for a signal': { handler: (job) => job.receiveSignal('signal') },
  'is cancelled': { end: ({ job }) => job.cancel() },
  'is deleted': { end: ({ job, task }) => task.queue.deleteJobs([job.id]) },
  'loses its queue': { end: ({ task }) => task.queue.delete() },
  'is released by a stop': { end: ({ workers }) => workers.stop({ timeoutMs: 0 }) }
}

/** Starts a task's worker on the client of the file, which spares each test a heartbeat thread of its own. */
async function workShared(t, task) {
  const workers = await work(fixture.millpond, { tasks: [task] })
  t.after(() => workers.stop({ timeoutMs: 0 }))
  return workers
}

/** Starts a job that takes the only place of a limit, and enqueues one of another task that has its own worker. */
async function occupy(t, options, handler) {
  const app = fixture.millpond
  const limit = app.limit(newName(), { concurrency: 1 })
  const started = Promise.withResolvers()
  const task = app.task(newName(), { limit, retryDelayMs: HOUR_MS, logFailures: false, ...options }, (_, job) => {
    started.resolve()
    return handler(job)
  })
  const job = await task.enqueue()
  const workers = await workShared(t, task)
  await started.promise
  const other = app.task(newName(), { limit }, () => 'ran')
  const waiting = await other.enqueue()
  await workShared(t, other)
  return { limit, task, job, workers, waiting }
}

describe('the end of an attempt', { concurrency: true }, () => {
  for (const [name, { handler = untilAborted, end }] of Object.entries(ENDINGS)) {
    test(`a job that ${name} frees its place`, async (t) => {
      const gate = Promise.withResolvers()
      const occupied = await occupy(t, {}, (job) => gate.promise.then(() => handler(job)))
      assert.equal((await occupied.limit.get()).active, 1)
      assert.equal((await occupied.waiting.get()).state, 'created')
      gate.resolve()
      await end?.(occupied)
      assert.equal(await occupied.waiting.result(), 'ran')
    })
  }

  test('a job that times out frees its place, although its handler runs on', async (t) => {
    const { waiting } = await occupy(t, { timeoutMs: 1 }, () => new Promise(() => {}))
    assert.equal(await waiting.result(), 'ran')
  })

  test('a cancelled handler keeps its place until it returns', async (t) => {
    const gate = Promise.withResolvers()
    const { limit, job, waiting } = await occupy(t, {}, () => gate.promise)
    await job.cancel()
    assert.equal((await limit.get()).active, 1)
    assert.equal((await waiting.get()).state, 'created')
    gate.resolve()
    assert.equal(await waiting.result(), 'ran')
  })

  test('a lease that expires frees its place', async (t) => {
    const app = newApp(t)
    const limit = app.limit(newName(), { concurrency: 1 })
    const abandoned = app.task(newName(), { limit, expireInMs: 1000, retryLimit: 0 })
    const job = await abandoned.enqueue()
    await abandoned.queue.fetch()
    const next = await app.task(newName(), { limit }, async () => (await job.get()).state).enqueue()
    await work(app)
    assert.equal(await next.result(), 'failed')
  })
})

test('a workflow calls itself under a limit and a cap of one', async (t) => {
  const app = newApp(t)
  const limit = app.limit(newName(), { concurrency: 1, groupConcurrency: 1 })
  const group = { id: 'account' }
  const sum = app.workflow(newName(), { limit }, async (n, job) => {
    return n && n + (await job.call('rest', sum.prepare(n - 1, { group })))
  })
  const job = await sum.enqueue(3, { group })
  await work(app, { concurrency: 1 })
  assert.equal(await job.result(), 6)
})

for (const concurrency of [undefined, 1]) {
  test(`a drain runs all jobs of tasks that share one place, with the cap ${concurrency}`, async (t) => {
    const app = newApp(t)
    const limit = app.limit(newName(), { concurrency: 1 })
    const tasks = [1, 2, 3].map(() => app.task(newName(), { limit }, async () => (await limit.get()).active))
    const jobs = await app.enqueueAll([0, 0, 0, 0, 1, 1, 2].map((index) => tasks[index].prepare()))
    await work(app, { drain: true, concurrency })
    for (const job of jobs) assert.equal(await job.result({ timeoutMs: 0 }), 1)
  })
}

test('a drain waits for the turn of a worker that has gone', async (t) => {
  const app = newApp(t)
  const limit = app.limit(newName(), { concurrency: 1 })
  const elsewhere = app.task(newName(), { limit })
  const [, unworked] = await app.enqueueAll([elsewhere.prepare(), elsewhere.prepare()])
  const active = await elsewhere.queue.fetch()
  assert.deepEqual(await elsewhere.queue.fetch({ waitMs: 1 }), [])
  const job = await app.task(newName(), { limit }, () => 'ran').enqueue()
  await elsewhere.queue.complete(active)
  await work(app, { drain: true })
  assert.equal(await job.result({ timeoutMs: 0 }), 'ran')
  assert.equal((await unworked.get()).state, 'created')
})

/** Returns job queues that share a new limit, each with `count` jobs. */
async function limitedQueues(app, options, ...counts) {
  const limit = app.limit(newName(), options)
  await limit.ensure()
  const queues = counts.map(() => app.jobQueue(newName()))
  for (const [index, queue] of queues.entries()) {
    await queue.ensure({ limit: limit.name })
    await queue.sendAll(Array.from({ length: counts[index] }, () => ({ data: 1 })))
  }
  return queues
}

const readyIn = async (queue) => (await queue.get()).status.readyCount

describe('a drain of a job queue', { concurrency: true }, () => {
  const drain = { drain: true }

  for (const options of [drain, { ...drain, maxMs: HOUR_MS }]) {
    test(`shares one place with another drain, given ${Object.keys(options)}`, async (t) => {
      const [a, b] = await limitedQueues(newApp(t), { concurrency: 1 }, 10, 10)
      let count = 0
      await Promise.all([
        a.work(() => void count++, options),
        b.workBatches((jobs) => void (count += jobs.length), { ...options, batchSize: 2 })
      ])
      assert.equal(count, 20)
    })
  }

  test('waits for a handler of its own client only with a job that could start', async (t) => {
    const { app, proxy } = await proxiedApp(t)
    const [busy, empty, paused, waiting] = await limitedQueues(app, { concurrency: 1 }, 1, 0, 1, 1)
    const [started, gate] = [Promise.withResolvers(), Promise.withResolvers()]
    await busy.work(() => (started.resolve(), gate.promise))
    await started.promise
    await paused.pause()
    for (const queue of [empty, paused]) await queue.work(() => {}, drain)
    const elsewhere = newApp(t).jobQueue(waiting.name)
    await elsewhere.work(() => {}, drain)
    assert.equal(await readyIn(elsewhere), 1)

    const draining = waiting.work(() => {}, drain)
    const reads = () => proxy.requests.filter(({ url }) => url.endsWith(`/jobQueues/${waiting.name}`))
    await eventually('it keeps checking', () => reads().length >= 3)
    gate.resolve()
    await draining
    assert.equal(await readyIn(waiting), 0)
  })

  test('does not wait for a handler of its own client if the rate holds its job back', async (t) => {
    const [busy, waiting] = await limitedQueues(newApp(t), { concurrency: 20, max: 1, perMs: 3_600_000 }, 1, 1)
    const [started, gate] = [Promise.withResolvers(), Promise.withResolvers()]
    await busy.work(() => (started.resolve(), gate.promise))
    await started.promise
    await waiting.work(() => {}, drain)
    gate.resolve()
    assert.equal(await readyIn(waiting), 1)
  })

  for (const [name, options, refused] of [
    ['with only a rate', {}],
    ['if it may not read its queue', { concurrency: 1 }, /jobQueues\/[\w-]+$/],
    ['if it may not read its limit', { concurrency: 1 }, /limits\//]
  ]) {
    test(`does not wait ${name}`, async (t) => {
      const { app, proxy } = await proxiedApp(t)
      const [queue] = await limitedQueues(app, { max: 1, perMs: 1000, ...options }, 2)
      proxy.refuse = ({ url }) => refused?.test(url) && 403
      await queue.work(() => {}, drain)
      assert.ok(!proxy.requests.some(({ body }) => body.includes('include_limit_delay')))
    })
  }
})

describe('a drain under a rate', { concurrency: true }, () => {
  for (const [name, options, isDeclared, waits] of [
    ['waits a second if the limit has a concurrency', { perMs: 1000, concurrency: 1 }, true, true],
    ['waits a second if a limit that it only names has one', { perMs: 1000, groupConcurrency: 1 }, false, true],
    ['does not wait for longer', { perMs: HOUR_MS, concurrency: 1 }, true, false],
    ['does not wait without a concurrency', { perMs: 1000 }, true, false],
    ['does not wait if a limit that it only names has none', { perMs: 1000 }, false, false]
  ]) {
    test(name, async (t) => {
      const { app, proxy } = await proxiedApp(t)
      const limit = (isDeclared ? app : newApp(t)).limit(newName(), { max: 1, ...options })
      await limit.ensure()
      const task = app.task(newName(), { limit: limit.name }, () => {})
      const [, second] = await app.enqueueAll([task.prepare(), task.prepare()])
      await work(app, { drain: true })
      // On a slow machine, the second job also runs without a wait.
      const hasAsked = proxy.requests.some(({ body }) => body.includes('include_limit_delay'))
      if (!waits && options.perMs === 1000) assert.equal(hasAsked, false)
      else assert.equal((await second.get()).state, waits ? 'completed' : 'created')
    })
  }
})

test('each group has its own places, and why names the limit', async (t) => {
  const edge = new EdgeMillpond({ url: fixture.server.url })
  const limit = edge.limit(newName(), { groupConcurrency: 1 })
  const task = edge.task(newName(), { limit })
  for (const id of ['a', 'a', 'b']) await task.enqueue(id, { group: { id } })
  const queue = newApp(t).jobQueue(task.name)
  assert.deepEqual(
    (await queue.fetch({ maxJobs: 3 })).map(({ data }) => data),
    ['a', 'b']
  )
  assert.equal((await queue.get()).status.why.reason, 'limit_full')
  assert.deepEqual(await limit.get(), { name: limit.name, ...limit.options, queues: [task.name], used: 0, active: 2 })
})

for (const [way, apply] of Object.entries({ ensure: (_, limit) => limit.ensure(), work: (app) => work(app) })) {
  test(`${way} removes a concurrency that the code no longer has`, async (t) => {
    const [name, task] = [newName(), newName()]
    for (const options of [{ concurrency: 2, groupConcurrency: 1 }, { ...RATE, groupConcurrency: 3 }, RATE]) {
      const app = newApp(t)
      const limit = app.limit(name, options)
      app.task(task, { limit }, () => {})
      await apply(app, limit)
      const stored = await limit.get()
      assert.deepEqual([stored.concurrency, stored.groupConcurrency], [options.concurrency, options.groupConcurrency])
      await app.close()
    }
  })
}

test('an older server takes a rate, and a concurrency fails by name', async (t) => {
  const { app } = await proxiedApp(t, { lacks: 'concurrency' })
  const rate = app.limit(newName(), RATE)
  const rated = await app.task(newName(), { limit: rate }, () => 'ran').enqueue()
  await rate.ensure()
  await work(app, { drain: true })
  assert.equal(await rated.result(), 'ran')

  const limit = app.limit(newName(), { concurrency: 1 })
  const task = app.task(newName(), { limit }, () => {})
  const message = /does not support concurrency in a named limit; upgrade it$/
  for (const call of [() => limit.ensure(), () => task.enqueue(), () => work(app)])
    await assert.rejects(call, { code: 'unknown_field', field: 'concurrency', message })
})

test('bad options and those that need a rate are refused', async (t) => {
  const app = newApp(t)
  for (const [options, field, message] of [
    [{}, 'max', /max and perMs, concurrency or groupConcurrency/],
    [{ concurrency: 0 }, 'concurrency', /is 0, expected an integer from 1 to 1000000/],
    [{ groupConcurrency: null }, 'groupConcurrency', /is null/],
    [{ concurrency: 1, max: 5 }, 'perMs', /is undefined/],
    [{ concurrency: 1, perGroup: true }, 'perGroup', /none without max and perMs/]
  ])
    assert.throws(() => app.limit('bad', options), { code: 'invalid_field', field, message })
  const limit = app.limit(newName(), { concurrency: 1 })
  for (const [field, value] of Object.entries({ cost: () => 2, defaultCost: 2 }))
    await assert.rejects(app.task(newName(), { limit, [field]: value }).enqueue(), { field, message: /has no max/ })
})
