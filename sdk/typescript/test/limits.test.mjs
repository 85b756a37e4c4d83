// Named limits, costs and holds.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Millpond, SnoozeError } from 'millpond'
import { Millpond as EdgeMillpond } from 'millpond/edge'
import { TestServer } from 'millpond/testing'
import { z } from 'zod'

import { collect, useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const HOUR_MS = 3_600_000
const hourly = (max) => ({ max, perMs: HOUR_MS })
const untilDeferred = (queue, count) =>
  eventually('the jobs have snoozed', async () => (await queue.get()).status.deferredCount === count)

function newApp(t, options) {
  const app = new Millpond({ url: fixture.server.url, ...options })
  t.after(() => app.close({ timeoutMs: 0 }))
  return app
}

test('tasks share a limit, which a sender creates and only a worker changes', async (t) => {
  function declare(max) {
    const app = newApp(t)
    const limit = app.limit('model', hourly(max))
    const summarize = app.task('summarize', { limit, cost: (doc) => doc.tokens, defaultCost: 2 }, () => {})
    const translate = app.task('translate', { limit: 'model', defaultCost: 3 }, () => {})
    return { app, limit, summarize, translate }
  }
  const { app, limit, summarize, translate } = declare(10)
  const jobs = [await summarize.enqueue({ tokens: 4 }), await translate.enqueue()]
  jobs.push(summarize.job((await summarize.queue.send({})).id))
  await app.work()
  for (const job of jobs) await job.result()

  const next = declare(20)
  const waiting = await next.translate.enqueue()
  assert.deepEqual(await limit.get(), { name: 'model', ...limit.options, queues: ['summarize', 'translate'], used: 9 })
  assert.match(await waiting.why(), /model/)
  await next.app.work()
  await waiting.result()
  assert.equal((await limit.get()).used, 12)
})

test("every way to send stores the cost of the schema's output, or the send's own", async (t) => {
  const app = newApp(t, { codec: { encode: (text) => btoa(text), decode: (text) => atob(text) } })
  const schema = z.object({ bytes: z.number().default(10) }).refine(async () => true)
  const schedule = { expression: '0 0 29 2 *', input: {} }
  const options = { schema, schedule, limit: app.limit('ways', hourly(1e12)), cost: ({ bytes }) => bytes / 4 }
  const task = app.task('priced', options, (_, job) => job.cost)
  const caller = app.task('caller', (args, job) => job.call('child', task.prepare(...args)))
  const final = app.task('final', async (_, job) => (await collect(job.batch.members()))[0].output)
  await app.work()
  assert.equal((await collect(app.schedules('priced')))[0].job.cost, 3)
  const ways = [
    (args) => task.enqueue(...args),
    (args) => caller.enqueue(args),
    (args) => app.enqueueAll([task.prepare(...args)]).then(([job]) => job),
    (args) => app.sendBatch([task.prepare(...args)], { final: final.prepare() }),
    (args) => app.sendBatch([], { final: task.prepare(...args) }),
    (args) => {
      const flow = app.flow()
      const job = flow.add('only', task.prepare(...args))
      return flow.enqueue().then(() => job)
    }
  ]
  const agree = async (bytes, cost) => {
    const costs = await Promise.all(ways.map(async (send) => (await send([{ bytes }, { cost }])).result()))
    assert.deepEqual(costs, Array(ways.length).fill(cost ?? Math.ceil((bytes ?? 10) / 4)))
  }
  const optional = fc.option(fc.nat(), { nil: undefined, freq: 2 })
  const examples = [
    [undefined, undefined],
    [1, 0]
  ]
  await fc.assert(fc.property(optional, optional, agree), { seed: 1, numRuns: 10, examples, endOnFailure: true })
})

test('bad limits, costs and holds are refused by name, and store nothing', async (t) => {
  const app = newApp(t)
  const limit = app.limit('small', hourly(10))
  const task = app.task('strict', { limit, cost: (doc) => doc.tokens })
  for (const [field, message, call] of [
    ['name', /declared as/, () => app.limit('small', hourly(11))],
    ['max', /is 0/, () => app.limit('a', hourly(0))],
    ['perMs', /1000/, () => app.limit('a', { max: 1, perMs: 60 })],
    ['per', /perMs/, () => app.limit('a', { max: 1, per: 60 })],
    ['limit', /limit\(\)/, () => app.task('a', { limit: hourly(1) })],
    ['cost', /defaultCost/, () => app.task('a', { limit, cost: 1 })],
    ['cost', /no limit/, () => app.task('a', { cost: () => 1 })],
    ['defaultCost', /no limit/, () => app.task('a', { defaultCost: 1 })],
    ['limit', /typo/, () => app.task('bad-1', { limit: 'typo' }).enqueue()],
    ['defaultCost', /11.*small/, () => app.task('bad-2', { limit, defaultCost: 11 }).enqueue()],
    ['circuitBreaker.maxOpenMs', /bad-3/, () => app.task('bad-3', { circuitBreaker: { maxOpenMs: 1 } }).enqueue()],
    ['cost', /11.*small/, () => task.enqueue({ tokens: 11 })],
    ['cost', /threw.*strict/, () => task.enqueue()],
    ['cost', /undefined.*strict/, () => app.enqueueAll([task.prepare({ tokens: 1 }), task.prepare({})])],
    ['groupId', /undefined/, () => limit.hold({ delayMs: 1, groupId: undefined })],
    ['hold', /tenant/, () => new SnoozeError({ delayMs: 1, hold: 'tenant' })],
    ['hold', /holdQueue/, () => new SnoozeError({ delayMs: 1, hold: 'group', holdQueue: true })]
  ])
    await assert.rejects(async () => call(), { field, message })
  assert.equal((await task.queue.get()).status.totalCount, 0)
  assert.ok((await collect(app.jobQueues())).every(({ id }) => !id.startsWith('bad-')))
})

test('a limit without a task is created on first use, applied by work, and can be held', async (t) => {
  const limit = newApp(t).limit('alone', hourly(1))
  const until = new Date(Date.now() + HOUR_MS)
  assert.deepEqual((await limit.hold({ until })).heldUntil, until)
  assert.deepEqual((await limit.hold({ until, groupId: 'a' })).heldGroups, [{ id: 'a', until }])
  assert.equal((await limit.clearHold({ groupId: 'a' })).heldGroups, undefined)
  assert.equal((await limit.clearHold()).heldUntil, undefined)
  const app = newApp(t)
  app.limit('alone', hourly(2))
  app.task('unlimited', () => {})
  await app.work()
  assert.deepEqual([(await limit.get()).max, (await limit.ensure()).max], [2, 1])
  assert.deepEqual(
    (await collect(app.limits())).find(({ name }) => name === 'alone'),
    await limit.get()
  )
})

for (const [hold, ownStarts, otherStarts] of [
  ['queue', [], ['a', 'b']],
  ['group', ['b'], ['b']],
  ['limit', [], []]
]) {
  test(`a snooze holds the ${hold} before its slot fetches again, until runDeferred`, async (t) => {
    const server = await TestServer.start()
    t.after(() => server.stop())
    const app = server.client
    const limit = app.limit('api', { ...hourly(100), perGroup: true })
    const starts = []
    const own = app.task('own', { limit, concurrency: 1 }, (id) => {
      if (starts.push(id) === 1) throw new SnoozeError({ delayMs: HOUR_MS, hold })
    })
    const other = app.task('other', { limit })
    const jobs = (task, ids) => ids.map((id) => task.prepare(id, { group: { id } }))
    await app.enqueueAll([...jobs(own, ['a', 'a', 'b']), ...jobs(other, ['a', 'b'])])
    const workers = await app.work()
    await untilDeferred(own.queue, 1)
    await eventually('the other groups have started', () => starts.length > ownStarts.length)
    await workers.stop()
    assert.deepEqual(starts.slice(1), ownStarts)
    assert.deepEqual(
      (await other.queue.fetch({ maxJobs: 2 })).map(({ data }) => data),
      otherStarts
    )
    await server.runDeferred()
    await server.drain({ queues: ['own'] })
    assert.equal(starts.length, 4)
  })
}

test('a batch holds each of its groups, and warns of the holds that cannot apply', async () => {
  const queue = await fixture.newQueue()
  await queue.sendAll([
    ...['a', 'b', undefined].map((id) => ({ data: 'group', group: id && { id } })),
    { data: 'limit' }
  ])
  const errors = []
  const snooze = ({ data: hold }) => Promise.reject(new SnoozeError({ delayMs: HOUR_MS, hold }))
  const options = { batchSize: 4, onError: (error) => errors.push(error) }
  await queue.workBatches((jobs) => Promise.allSettled(jobs.map(snooze)), options)
  await untilDeferred(queue, 4)
  const { heldGroups, heldUntil } = (await queue.get()).status
  assert.deepEqual([heldGroups.map(({ id }) => id).sort(), heldUntil], [['a', 'b'], undefined])
  assert.deepEqual(
    errors.map(({ field, value }) => `${field} ${value}`),
    ['hold group', 'hold limit']
  )
  assert.match(errors[1].message, /of the limit: the queue \S+ has no limit$/)
})

test('a snooze of a month holds for 14 days', async (t) => {
  const app = newApp(t)
  const dayMs = 24 * HOUR_MS
  const limit = app.limit('quota', hourly(10))
  const task = app.task('monthly', { limit }, () => {
    throw new SnoozeError({ delayMs: 30 * dayMs, hold: 'limit' })
  })
  const handle = await task.enqueue()
  await app.work()
  await untilDeferred(task.queue, 1)
  const { startAt, createTime, retryCount } = await handle.get()
  const days = [startAt, (await limit.get()).heldUntil].map((end) => Math.round((end - createTime) / dayMs))
  assert.deepEqual([days, retryCount], [[30, 14], 0])
})

for (const retries of [undefined, 1]) {
  test(`parallel steps with retries ${retries} keep the longest hold of each scope`, async (t) => {
    const app = newApp(t)
    const limit = app.limit(`parallel-${retries}`, hourly(10))
    const holds = ['group', 'limit', 'group']
    const task = app.task(limit.name, { limit }, (_, job) => {
      const snooze = (hold, index) => Promise.reject(new SnoozeError({ delayMs: (index + 1) * 24 * HOUR_MS, hold }))
      return Promise.all(holds.map((hold, index) => job.step(`s${index}`, () => snooze(hold, index), { retries })))
    })
    const handle = await task.enqueue(null, { group: { id: 'a' } })
    await app.work()
    await untilDeferred(task.queue, 1)
    const { createTime, retryCount } = await handle.get()
    const ends = [(await task.queue.get()).status.heldGroups[0].until, (await limit.get()).heldUntil]
    assert.deepEqual([ends.map((end) => Math.round((end - createTime) / (24 * HOUR_MS))), retryCount], [[3, 2], 0])
  })
}

test('a snooze that the handler has handled holds nothing', async (t) => {
  const app = newApp(t)
  const snooze = (hold) => () => Promise.reject(new SnoozeError({ delayMs: HOUR_MS, hold }))
  const task = app.task('handled', (_, job) =>
    job.step('first', snooze('queue')).catch(() => job.step('fallback', snooze()))
  )
  await task.enqueue()
  await app.work()
  await untilDeferred(task.queue, 1)
  assert.equal((await task.queue.get()).status.heldUntil, undefined)
})

test('a default cost that cannot fit is refused in an existing queue', async (t) => {
  await newApp(t).limit('tight', hourly(10)).ensure()
  const queue = newApp(t).jobQueue('dear')
  await queue.create({ limit: 'tight' })
  for (const app of [newApp(t), new EdgeMillpond({ url: fixture.server.url })]) {
    const task = app.task('dear', { limit: app.limit('tight', hourly(10)), defaultCost: 11 })
    await assert.rejects(task.enqueue(), { message: /11.*tight/ })
  }
  assert.equal((await queue.get()).status.totalCount, 0)
})

test('a handle follows a later declaration of its limit', async (t) => {
  const app = newApp(t)
  const limit = app.limit('later')
  app.limit('later', hourly(3))
  assert.deepEqual([(await limit.get()).max, (await limit.ensure()).max], [3, 3])
})

test('a limit without options is a handle that declares nothing', async (t) => {
  const [owner, app] = [newApp(t), newApp(t)]
  const limit = app.limit('theirs')
  await assert.rejects(limit.get(), { code: 'limit_not_found' })
  await assert.rejects(limit.ensure(), { field: 'options', message: /max and perMs/ })
  const declared = owner.limit('theirs', hourly(7))
  assert.equal(owner.limit('theirs'), declared)
  await declared.ensure()
  const task = app.task('borrower', { limit }, () => {})
  await app.work()
  await (await task.enqueue()).result()
  const { max, used } = await limit.get()
  assert.deepEqual([max, used], [7, 1])
})

test('an older server refuses limits and breakers by name', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const notFound = { status: 404, body: '{"code":"not_found","effect":"none"}' }
  proxy.refuse = ({ url }) => /:declare|:closeBreaker|\/limits/.test(url) && notFound
  const app = newApp(t, { url: proxy.url })
  const limit = app.limit('old', hourly(1))
  await assert.rejects(limit.get(), /does not support named limits/)
  await assert.rejects(collect(app.limits()), /does not support named limits/)
  await assert.rejects(app.jobQueue('old').closeBreaker(), /does not support circuit breakers/)
  proxy.lacks = 'limit'
  await assert.rejects(app.task('old-limit', { limit }).enqueue(), /does not support limit/)
  proxy.lacks = 'circuit_breaker'
  app.task('old-breaker', { circuitBreaker: true }, () => {})
  await assert.rejects(app.work(), /does not support circuitBreaker/)
})
