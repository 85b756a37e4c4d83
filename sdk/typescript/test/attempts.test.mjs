// Middleware around attempts, their events, and what a task's worker adds.

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { RetryAfterError, SnoozeError, TerminalError } from 'millpond'

import { useClock } from '../dist/base/clock.js'
import { Chains } from '../dist/send/middleware.js'
import { HeartbeatThread } from '../dist/worker/heartbeat/thread.js'
import { untilState, useClient } from './support/client.mjs'
import { heartbeatObserver, HOUR_MS } from './support/heartbeats.mjs'
import { observe } from './support/observed.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const start = async (t, options) => observe(t, fixture.server.url, await fixture.newQueue(options))
const raise = (error) => () => Promise.reject(error)
const untilAborted = (_, { signal }) => once(signal, 'abort')

let blockedMs = 0
useClock({ now: () => performance.now() + blockedMs, setTimeout, clearTimeout })
/** Moves the SDK's clock without firing a timer, as a handler that blocks does. */
const block = (ms) => void (blockedMs += ms)

describe('events', () => {
  const plain = new Error('plain')
  const terminal = new TerminalError('terminal')
  const later = new RetryAfterError('later', { delayMs: 0 })
  for (const [name, handler, expected] of [
    ['a result', () => 7, [['completed', 7]]],
    [
      'an error',
      raise(plain),
      [
        ['retried', plain],
        ['failed', plain]
      ]
    ],
    ['a TerminalError', raise(terminal), [['failed', terminal]]],
    [
      'a RetryAfterError',
      raise(later),
      [
        ['retried', later],
        ['failed', later]
      ]
    ],
    [
      'a retry that succeeds',
      (job) => job.retryCount || Promise.reject(plain),
      [
        ['retried', plain],
        ['completed', 1]
      ]
    ]
  ]) {
    test(`follow ${name}, and precede the end of a stop`, async (t) => {
      const { queue, events, work } = await start(t, { retryLimit: 1 })
      const { id } = await queue.send({})
      const worker = await work(handler)
      await untilState(queue, id, expected.at(-1)[0])
      await worker.stop()
      assert.deepEqual(events, expected)
    })
  }

  test('include timeouts, also of one job of a batch', async (t) => {
    const { queue, events, work, workBatches } = await start(t, { retryLimit: 0 })
    await queue.send({})
    await (await work(untilAborted, { timeoutMs: 1 })).stop()
    await queue.sendAll([{ data: 1, expireInMs: 1000 }, { data: 2 }])
    const handler = async () => void (await eventually('the short job fails', () => events.length === 2))
    await (await workBatches(handler, { batchSize: 2 })).stop()
    const timeout = ['failed', 'handler_timeout']
    assert.deepEqual(
      events.map(([name, error]) => [name, error?.code]),
      [timeout, timeout, ['completed', undefined]]
    )
  })

  test('say failed if the server does not use a remaining retry', async (t) => {
    const { queue, events, work } = await start(t, { policy: 'stately', retryDelayMs: 3_600_000 })
    for (const data of [1, 2]) {
      await queue.send(data)
      await (await work(raise(plain))).stop()
    }
    await queue.send({}, { singletonKey: 'other' })
    const handler = (job) => queue.cancelJobs([job.id], { finishActive: true }).then(raise(plain))
    await (await work(handler)).stop()
    assert.deepEqual(
      events.map(([name]) => name),
      ['retried', 'failed', 'failed']
    )
  })

  test('omit a snooze, a cancellation and a stop', async (t) => {
    const { queue, events, work } = await start(t)
    for (const [handler, timeoutMs] of [
      [raise(new SnoozeError({ delayMs: 3_600_000 }))],
      [async (job) => void (await queue.cancelJobs([job.id]))],
      [untilAborted, 0]
    ]) {
      await queue.send({})
      await (await work(handler)).stop({ timeoutMs })
    }
    assert.deepEqual(events, [])
  })

  test('pass the errors of listeners to onError', async (t) => {
    const { session, queue, errors, work } = await start(t)
    session.listeners
      .of('completed')
      .add(() => assert.fail('thrown'))
      .add(raise(new Error('rejected')))
    const { id } = await queue.send({})
    await work(() => 1)
    await eventually('both are reported', () => errors.length === 2)
    assert.deepEqual(errors.map(({ message }) => message).sort(), ['rejected', 'thrown'])
    assert.equal(await queue.result(id), 1)
  })
})

describe('middleware', () => {
  test('encloses the handlers of jobs, batches and tasks, and can be a class instance', async (t) => {
    const { session, queue, events, work, workBatches, workTask } = await start(t)
    const scope = new (class {
      storage = new AsyncLocalStorage()
      attempt({ job }, next) {
        return this.storage.run(job.data, next)
      }
    })()
    session.middleware.use(scope)
    const handler = async () => scope.storage.getStore()
    const batches = () => workBatches((jobs) => Promise.allSettled(jobs.map(handler)), { batchSize: 2 })
    for (const [data, begin] of [() => work(handler), batches, () => workTask(handler)].entries()) {
      await queue.send(data)
      const worker = await begin()
      await eventually('the job completes', () => events.length > data)
      await worker.stop()
    }
    assert.deepEqual(
      events.map(([, output]) => output),
      [0, 1, 2]
    )
  })

  for (const kind of ['send', 'attempt']) {
    test(`of the kind ${kind} cannot skip, repeat or lose its action`, async () => {
      let calls = 0
      const run = (layer, action = async () => ++calls) => {
        const chains = new Chains()
        chains.use({ [kind]: layer })
        return chains[kind].run([], action)
      }
      await assert.rejects(
        run(async () => 1),
        { code: 'invalid_middleware', effect: 'none' }
      )
      await assert.rejects(
        run((_, next) =>
          next()
            .then(next)
            .catch(() => 1)
        ),
        /twice/
      )
      assert.equal(calls, 1)
      assert.equal(await run(async (_, next) => void next()), 2)
      await assert.rejects(
        run((_, next) => next().catch(() => {}), raise(new Error('inner'))),
        /inner/
      )
      assert.equal(await run((_, next) => next().then(() => 'own')), kind === 'send' ? 3 : 'own')
    })
  }

  test('without a known function is refused', () => {
    assert.throws(() => new Chains().use({ atempt() {} }), { code: 'unknown_field' })
    assert.throws(() => new Chains().use(new (class {})()), { code: 'invalid_field' })
  })
})

describe("a task's worker", () => {
  test('fails a job whose result cannot be stored, without a retry', async (t) => {
    const { queue, events, errors, workTask } = await start(t)
    const cycle = {}
    cycle.self = cycle
    const results = [
      [1n, /BigInt/],
      [cycle, /circular/],
      [{ mean: NaN }, /"mean" is NaN/],
      [() => {}, /a function/],
      [new Map(), /a Map/],
      ['x'.repeat(2 << 20), /1048576/]
    ]
    const [repaired, ...sent] = await queue.sendAll([null, ...results.keys()].map((data) => ({ data })))
    await workTask(({ data }) => (data === null ? 'a\ud800' : results[data][0]), { concurrency: 10 })
    assert.equal(await queue.result(repaired.id), 'a\ufffd')
    for (const [index, { id }] of sent.entries())
      assert.match((await untilState(queue, id, 'failed')).output.message, results[index][1])
    await eventually('all are announced', () => events.length > results.length)
    assert.deepEqual(events.map(([name]) => name).sort(), ['completed', ...results.map(() => 'failed')])
    assert.deepEqual(errors, [])
  })

  test('logs one bounded line per failure', async (t) => {
    const { mock } = t.mock.method(console, 'error', () => {})
    const { queue, workTask } = await start(t, { retryLimit: 1 })
    const { id } = await queue.send({})
    await workTask(
      raise(new RangeError(`a\n\x1b[2Jb${'c'.repeat(5000)}`, { cause: new Error('root') })),
      {},
      { logFailures: true }
    )
    await eventually('both are logged', () => mock.callCount() === 2)
    const line = (number, fate) =>
      `millpond: task ${queue.name}: job ${id} failed in attempt ${number} of 2 and ${fate} be retried: ` +
      'RangeError: a [2Jb'.padEnd(500, 'c') +
      '; caused by Error: root'
    assert.deepEqual(
      mock.calls.map((call) => call.arguments),
      [[line(1, 'will')], [line(2, 'will not')]]
    )
  })

  test('times out a handler that blocks past its timeout, but not the others of its fetch', async (t) => {
    const { queue, workTask } = await start(t, { retryLimit: 0 })
    const [before, blocking, after] = await queue.sendAll([0, 110_000, 0].map((data) => ({ data })))
    await workTask(({ data }) => block(data), { concurrency: 3, timeoutMs: 100_000 })
    assert.equal((await untilState(queue, blocking.id, 'failed')).output.code, 'handler_timeout')
    await Promise.all([queue.result(before.id), queue.result(after.id)])
  })

  test('does not count the time of other blocking handlers after they renew their leases together', async (t) => {
    const { session, queue, workTask } = await start(t, { heartbeatMs: 200_000, retryLimit: 0 })
    const jobs = await queue.sendAll(Array(4).fill({ data: 110_000 }))
    const handler = ({ data }) => {
      block(data)
      // Their heartbeat timers would now be overdue.
      for (const lease of session.leases.values()) void lease.renew()
    }
    await workTask(handler, { concurrency: 4, timeoutMs: 200_000 })
    for (const { id } of jobs) await queue.result(id)
    assert.equal((await queue.get()).status.completedCount, 4)
  })

  test('keeps every lease of a fetch while its first handler blocks', async (t) => {
    const { session, queue, errors, workTask } = await start(t, { retryLimit: 0, heartbeatMs: HOUR_MS })
    const thread = HeartbeatThread.of(session.connection)
    const keep = thread.keep.bind(thread)
    t.mock.method(thread, 'keep', (name, job) => keep(name, { ...job, heartbeatMs: 1000 }))
    const sent = await queue.sendAll([true, false].map((data) => ({ data })))
    const observer = heartbeatObserver({ url: fixture.server.url }, queue, sent, 2)
    await workTask(({ data }) => void (data && execFileSync(...observer)), { concurrency: 2 })
    await Promise.all(sent.map(({ id }) => queue.result(id)))
    assert.deepEqual(errors, [])
  })
})
