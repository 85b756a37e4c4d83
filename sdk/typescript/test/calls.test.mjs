// Jobs that call jobs: results, errors, and every way in which a child or its caller can end.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { beforeEach, test } from 'node:test'
import * as fc from 'fast-check'
import { CallError, CallTimeoutError, TerminalError } from 'millpond'
import { z } from 'zod'

import { collect } from './support/client.mjs'
import { AT_ONCE, declare as declareTask, HOUR, logOf, server, statesOf } from './support/step-tasks.mjs'

const LATER = { delayMs: HOUR }
const jobsOf = (task, filter) => collect(task.queue.findJobs(filter))
const refuse = (message) => Promise.reject(new TerminalError(message))

let queues
beforeEach(() => (queues = []))

function declare(handler, options) {
  const task = declareTask(handler, options)
  queues.push(task.name)
  return task
}

const enqueue = (handler, options) => declare((_, job) => handler(job), options).enqueue()

/** Works the tasks of this test, and returns the job. */
async function drained(handle) {
  await server.drain({ queues })
  return handle.get()
}

test('a task that calls itself needs one slot, and creates each child once', async () => {
  const fibonacci = declare(
    async (n, job) => {
      if (n < 2) return n
      const [a, b] = await job.callAll('parts', [fibonacci.prepare(n - 1), fibonacci.prepare(n - 2)])
      return a + b
    },
    { concurrency: 1, concurrencyMax: 1, retryLimit: 0 }
  )
  assert.equal((await drained(await fibonacci.enqueue(5))).output, 5)
  assert.equal((await jobsOf(fibonacci)).length, 15)
  assert.equal(await fibonacci.run(5), 5)
})

test('results keep their form, and a child knows its caller and group', async () => {
  const values = [{ start_time: 'a', delay: 1 }, 0, '', false]
  const echo = declare((value) => value)
  const inspect = declare((_, { caller, group, priority }) => ({ caller, group, priority }), { priority: 4 })
  const handle = await declare(async (_, job) => [
    await job.callAll(
      'all',
      values.map((value) => echo.prepare(value))
    ),
    await Promise.all(values.map((data) => job.call('each', { queue: echo.name, data }))),
    await job.callAll('none', []),
    await job.call('inspect', inspect.prepare())
  ]).enqueue(null, { group: { id: 'acme' } })
  const caller = { queue: handle.queue, id: handle.id, name: 'inspect', depth: 1 }
  assert.deepEqual((await drained(handle)).output, [values, values, [], { caller, group: { id: 'acme' }, priority: 4 }])
})

test('a waiting caller can be found, and gets each ending of its children once all have ended', async () => {
  const child = declare((n) => (n === 1 ? refuse('no') : n))
  const errors = []
  const handle = await enqueue(async (job) => {
    const children = [child.prepare(0), child.prepare(1), child.prepare(2, LATER), child.prepare(3, LATER)]
    const [first, ...rest] = await job.callAll('all', children, { settled: true })
    errors.push(...rest.map(({ reason }) => reason))
    return first
  })
  assert.deepEqual((await drained(handle)).waitingFor, { kind: 'call', name: 'all' })
  const queue = server.client.jobQueue(handle.queue)
  assert.equal((await jobsOf({ queue }, { waitingFor: ['call'] })).length, 1)
  assert.deepEqual(await jobsOf({ queue }, { waitingFor: ['wait'] }), [])
  assert.equal((await queue.get()).status.waitingCount, 1)
  const ids = (await jobsOf(child)).map(({ id }) => id)
  await child.queue.cancelJobs(ids[2])
  await child.queue.deleteJobs(ids[3])
  assert.deepEqual((await drained(handle)).output, { status: 'fulfilled', value: 0 })
  for (const [position, state] of ['failed', 'cancelled', 'deleted'].entries()) {
    const index = position + 1
    assert.ok(errors[position] instanceof CallError)
    assert.deepEqual(
      { ...errors[position] },
      { name: 'CallError', call: 'all', queue: child.name, id: ids[index], index, state, failedCount: 3 }
    )
  }
  assert.deepEqual([errors[0].output.message, errors[0].cause.message], ['no', 'no'])
})

test("a child's failure fails its callers at once, and a retry of the root reruns only what failed", async () => {
  const ran = []
  const leaf = declare((n) => (ran.push(n) <= 3 && n > 0 ? refuse(`bug ${n}`) : n))
  const middle = declare((_, job) =>
    job.callAll(
      'leaves',
      [0, 1, 2].map((n) => leaf.prepare(n))
    )
  )
  const handle = await enqueue((job) => job.call('middle', middle.prepare()))
  const { state, retryCount, output, attempts } = await drained(handle)
  assert.deepEqual([state, retryCount, attempts[0].step], ['failed', 0, 'middle'])
  assert.match(output.message, /^call "middle": job .* failed: call "leaves" \(2 children .*TerminalError: bug 1$/)
  await handle.retry()
  assert.deepEqual((await drained(handle)).output, [0, 1, 2])
  assert.deepEqual([ran.sort(), (await jobsOf(leaf)).length], [[0, 1, 1, 2, 2], 3])
})

const JOINS = {
  'a step that was called before the failure': (job, [first, second]) =>
    Promise.all([first.then(() => job.step('save', () => {})), second]),
  'a suspension': async (job, calls) => {
    const [, { reason }] = await Promise.allSettled([...calls, job.receiveSignal('go')])
    if (reason) throw reason
  }
}
for (const [event, join] of Object.entries(JOINS)) {
  test(`a retry reopens a failed call after ${event} in another branch`, async () => {
    const child = declare(() => {})
    const handle = await enqueue((job) =>
      join(
        job,
        [0, 1].map((n) => job.call(`part ${n}`, child.prepare(n)))
      )
    )
    await server.drain({ queues: [handle.queue] })
    const [first, second] = (await child.queue.fetch({ maxJobs: 2 })).sort((a, b) => a.data - b.data)
    await child.queue.complete(first)
    await child.queue.fail(second, { terminal: true })
    if ((await drained(handle)).waitingFor) await handle.sendSignal('go')
    assert.equal((await drained(handle)).state, 'failed')
    await handle.retry()
    assert.equal((await drained(handle)).state, 'completed')
  })
}

test('a failure that was compensated stands, even if the child is retried', async () => {
  let runs = 0
  const child = declare(() => (++runs === 1 ? refuse('no') : 'yes'))
  const handle = await enqueue((job) =>
    job.call('book', child.prepare()).catch(async (error) => {
      await job.step('undo', () => {})
      throw error
    })
  )
  await drained(handle)
  await child.queue.retryJobs(await jobsOf(child))
  await handle.retry()
  assert.deepEqual([(await drained(handle)).output.cause.message, runs], ['no', 2])
})

test('a failure stands after a step of a sibling, which can compensate for it, and the log says so at once', async () => {
  let runs = 0
  const child = declare(() => (++runs === 1 ? refuse('no') : 'paid'))
  const handle = await enqueue(async (job) => {
    const paying = (async () => await job.call('pay', child.prepare()))()
    const holding = job.receiveSignal('held').then(() => paying.catch(() => job.step('release', () => {})))
    await Promise.allSettled([paying, holding])
    return paying
  })
  await drained(handle)
  await handle.sendSignal('held')
  await drained(handle)
  assert.match(await logOf(handle), /call "pay" is final.*a retry will not reopen it/)
  await handle.retry()
  assert.deepEqual([(await drained(handle)).state, runs], ['failed', 1])
})

const wrap = (cause) => Promise.reject(new Error('own', { cause }))
const WRAPPERS = {
  'a cause': (job, child) => job.call('c', child).catch(wrap),
  'a member of a group': (job, child) => Promise.any([job.call('c', child)]),
  'a settled result': (job, child) =>
    job.callAll('c', [child], { settled: true }).then(([{ value, reason }]) => value ?? wrap(reason))
}
for (const [form, call] of Object.entries(WRAPPERS)) {
  test(`a CallError that is passed on as ${form} spends no retries, and a manual retry reopens the call`, async () => {
    let runs = 0
    const child = declare(() => (++runs === 1 ? refuse('no') : 'yes'))
    const handle = await enqueue((job) => call(job, child.prepare()), AT_ONCE)
    const { state, retryCount } = await drained(handle)
    assert.deepEqual([state, retryCount, await logOf(handle)], ['failed', 0, ''])
    await handle.retry()
    assert.equal((await drained(handle)).output, 'yes')
  })
}

test("a call's wrapped timeout spends no retries, and a manual retry waits again", async () => {
  const child = declare(() => 'yes')
  const handle = await enqueue((job) => job.call('c', child.prepare(), { timeoutMs: HOUR }).catch(wrap), AT_ONCE)
  await server.timeOutWait(handle, 'c')
  const { state, retryCount } = await drained(handle)
  assert.deepEqual([state, retryCount], ['failed', 0])
  await handle.retry()
  assert.equal((await drained(handle)).output, 'yes')
})

test('the error of an existing job says to retry or delete it first', async () => {
  const child = declare((text) => (text === 'new' ? text : refuse('no')))
  for (const options of [{}, LATER]) {
    const existing = await child.enqueue('old', options)
    if (options === LATER) await existing.cancel()
    const handle = await enqueue((job) => job.call('same', child.prepare('new', { id: existing.id })))
    const { output } = await drained(handle)
    assert.match(output.message, /; it is an existing job with the same ID or key, so retry or delete it first$/)
    await child.queue.deleteJobs(existing.id)
    await handle.retry()
    assert.equal((await drained(handle)).output, 'new')
  }
})

test('a call between two items does not make them share an idempotency key', async () => {
  const child = declare(() => {})
  const keys = new Set()
  await drained(
    await enqueue(async (job) => {
      for (const item of ['a', 'b']) {
        await job.call('price', child.prepare(item))
        await job.step('charge', ({ idempotencyKey }) => keys.add(idempotencyKey) && refuse('no')).catch(() => {})
      }
    })
  )
  assert.equal(keys.size, 2)
})

const ENDINGS = {
  'a timeout': (handle) => server.timeOutWait(handle, 'slow'),
  'a lost race': (handle) => handle.sendSignal('stop'),
  "the caller's cancellation": (handle) => handle.cancel()
}
for (const [ending, end] of Object.entries(ENDINGS)) {
  test(`${ending} cancels a child unless it is detached`, async () => {
    const child = declare(() => {})
    const parent = declare((detached, job) =>
      job.race([job.call('slow', child.prepare(null, LATER), { detached, timeoutMs: HOUR }), job.receiveSignal('stop')])
    )
    for (const detached of [true, false]) {
      const handle = await parent.enqueue(detached)
      await drained(handle)
      await end(handle)
      assert.ok((await drained(handle)).finishTime)
    }
    assert.deepEqual(
      (await jobsOf(child)).map(({ state }) => state),
      ['created', 'cancelled']
    )
  })
}

test('timeOutWait runs the children of earlier calls, and a retry after the timeout resumes the same child', async () => {
  const child = declare((n) => n + 1)
  const handle = await enqueue(async (job) =>
    job.call('second', child.prepare(await job.call('first', child.prepare(0))), { timeoutMs: HOUR })
  )
  await server.timeOutWait(handle, 'second')
  const { state, output } = await drained(handle)
  assert.deepEqual([state, output.name, output.call], ['failed', 'CallTimeoutError', 'second'])
  await handle.retry()
  assert.deepEqual([(await drained(handle)).output, (await jobsOf(child)).length], [2, 2])
  assert.deepEqual(await statesOf(handle), ['first completed', 'second completed'])
})

test('a child that a key refuses is the existing job', async () => {
  const child = declare((text) => text)
  await child.enqueue('existing', { dedupKey: 'k', dedupWindowMs: HOUR })
  const handle = await enqueue((job) => job.call('same', child.prepare('new', { dedupKey: 'k' })))
  assert.equal((await drained(handle)).output, 'existing')
})

test('a call that nothing awaits runs, with a warning unless it is detached', async () => {
  const child = declare(() => {})
  const handle = await enqueue((job) => {
    job.call('forgotten', child.prepare())
    job.call('intended', child.prepare(), { detached: true })
  })
  await drained(handle)
  assert.equal((await jobsOf(child, { states: ['completed'] })).length, 2)
  assert.match(await logOf(handle), /^warning: nothing awaited call "forgotten".*$/)
})

test("a replay never gets other children's results silently", async () => {
  const echo = declare(({ item }) => item)
  let runs = 0
  const inputOf = (item) => (runs % 2 ? { item, other: 0 } : { other: 0, item })
  let list
  const parent = declare(async (_, job) => {
    runs += 1
    await job.step('fails', () => refuse('so the receipt has replay data of its own')).catch(() => {})
    const results = await job.callAll(
      'c',
      list.map((item) => echo.prepare(inputOf(item), { id: randomUUID(), startAt: new Date() }))
    )
    await job.receiveSignal('go')
    return results
  })
  const changes = fc.array(fc.integer({ min: 0, max: 3 }), { minLength: 2, maxLength: 4 }).chain((first) => {
    const size = { minLength: first.length, maxLength: first.length }
    const later = fc.oneof(fc.shuffledSubarray(first, size), fc.array(fc.integer({ min: 0, max: 3 }), size))
    return fc.tuple(fc.constant(first), later, fc.boolean())
  })
  const check = async ([first, later, isReceived]) => {
    list = first
    const handle = await parent.enqueue()
    await server.drain({ queues: isReceived ? queues : [parent.name] })
    list = later
    await handle.sendSignal('go')
    const { state, output } = await drained(handle)
    if (`${first}` !== `${later}` && `${first.toSorted()}` === `${later.toSorted()}`) {
      assert.equal(state, 'failed')
      assert.match(output.message, /call "c".*another order/)
    } else {
      assert.deepEqual([output, /other children/.test(await logOf(handle))], [first, `${first}` !== `${later}`])
    }
  }
  const examples = [false, true].map((isReceived) => [[[1, 2], [2, 1], isReceived]])
  await fc.assert(fc.property(changes, check), { numRuns: 20, examples })
})

test('misuse fails the job by the name of the call, even if it is caught', async () => {
  const child = declare(() => {}, { schema: z.number() })
  const huge = server.client.jobQueue('huge')
  await huge.create()
  queues.push(huge.name)
  await huge.work(() => 'x'.repeat(5 << 20), { onError() {} })
  const growing = []
  const named = [randomUUID(), randomUUID()].map((id) => child.prepare(1, { id }))
  const cases = [
    [/jobs\[1\]\.input/, (job) => job.callAll('c', [child.prepare(1), child.prepare('a')])],
    [/prepare\(\)/, (job) => job.call('c', child)],
    [/expected an array/, (job) => job.callAll('c', child.prepare(1))],
    [/db is not an option/, (job) => job.call('c', child.prepare(1), { db: {} })],
    [/db is not an option/, (job) => job.call('c', { queue: child.name, db: {} })],
    [/settled is not an option/, (job) => job.call('c', child.prepare(1), { settled: true })],
    [/jobs\[0\]\.expireInMs/, (job) => job.call('c', child.prepare(1, { expireInMs: 1 }))],
    [/BigInt/, (job) => job.call('c', { queue: child.name, data: 1n })],
    [/absent/, (job) => job.call('c', { queue: 'absent' })],
    [/inside step "s"/, (job) => job.step('s', () => job.call('c', child.prepare(1)))],
    [
      /2 children, but had 1/,
      (job) => growing.push(child.prepare(1)) && Promise.all([job.callAll('c', growing), job.receiveSignal('never')])
    ],
    [/another order/, (job) => Promise.all([job.callAll('c', named.reverse()), job.receiveSignal('never')])],
    [/\d{7}/, (job) => job.call('c', { queue: huge.name })],
    [/whose ID or key it holds/, (job) => job.call('c', { queue: job.queue, id: job.id })]
  ]
  const parent = declare((index, job) => cases[index][1](job).catch(() => {}))
  const handles = await Promise.all(cases.map((_, index) => parent.enqueue(index)))
  await drained(handles[0])
  for (const [index, [message]] of cases.entries()) {
    const { state, retryCount, output } = await handles[index].get()
    assert.deepEqual([state, retryCount], ['failed', 0], String(message))
    assert.match(output.message, /call "c"/)
    assert.match(output.message, message)
  }
})

test('endless recursion fails by name, with an error that stays small and keeps its root', async () => {
  const endless = declare((_, job) => job.call('deeper', endless.prepare()))
  const { output } = await drained(await endless.enqueue())
  for (const error of [output, await endless.run().catch((error) => error)]) {
    assert.match(error.message, /^call "deeper".* … .*TerminalError: .*"deeper".*\b100\b/)
    assert.ok(JSON.stringify(error.cause).length < 50_000)
  }
})

test('onFailure runs once with the input and the error, after a failure or a cancellation', async () => {
  const seen = {}
  const cleanUp = declare((input, { failure }) => void (seen[input] = failure))
  const task = declare((input) => (input === 'bad' ? Promise.reject(new RangeError('no')) : input), {
    ...AT_ONCE,
    onFailure: cleanUp
  })
  const [bad, cancelled, bare, nested] = await Promise.all(
    ['bad', 'cancelled', 'bare', 'nested', 'good'].map((input) => task.enqueue(input))
  )
  await cancelled.cancel()
  await task.queue.fail(bare.id, { terminal: true })
  await task.queue.fail(nested.id, { terminal: true, output: { value: { message: 'job timed out' } } })
  await cleanUp.enqueue('direct')
  const { output } = await drained(bad)
  const failure = ({ queue, id }, reason, error) => ({ queue, id, reason, error })
  assert.deepEqual(seen, {
    bad: failure(bad, 'failed', output),
    cancelled: failure(cancelled, 'cancelled', { message: 'the job was cancelled' }),
    bare: failure(bare, 'failed', { message: 'the job failed' }),
    nested: failure(nested, 'failed', { message: 'job timed out', value: { message: 'job timed out' } }),
    direct: undefined
  })
  assert.equal((await jobsOf(cleanUp)).length, 5)
  assert.throws(() => declare(() => {}, { onFailure() {} }), { field: 'onFailure' })
  await assert.rejects(task.enqueue('a', { onFailure: cleanUp }), { field: 'onFailure' })
})

test('task.run runs children in place, or their stubs', async () => {
  const remote = declare()
  const child = declare((_, job) => job.callAll('remote', [remote.prepare(1), remote.prepare(2)]))
  const parent = declare((_, job) => job.call('child', child.prepare()))
  const run = (steps) => parent.run(null, { steps, sent: [] })
  assert.equal(await run({ child: new Date(0) }), '1970-01-01T00:00:00.000Z')
  assert.deepEqual(await run({ remote: ['a', 'b'] }), ['a', 'b'])
  assert.deepEqual(await run({ remote: (n) => n * 2 }), [2, 4])
  await assert.rejects(run({ remote: (n) => n === 2 && refuse('no') }), ({ cause }) => cause.index === 1)
  await assert.rejects(run({ child: () => Promise.reject(new CallTimeoutError('child')) }), CallTimeoutError)
  await assert.rejects(run({ remote: ['a'] }), /an array of 2 results/)
  await assert.rejects(run({}), { message: /^call "remote": .* has no handler/ })
  await assert.rejects(run({ child: new RangeError('no') }), CallError)
  const sent = []
  await parent.run(null, { sent, steps: { remote: [1, 2] } })
  assert.deepEqual(
    sent.map(({ queue }) => queue),
    [child.name, remote.name, remote.name]
  )
  const racer = declare((_, job) => job.race([job.call('c', remote.prepare()), job.receiveSignal('stop')]))
  assert.equal(await racer.run(null, { steps: { c: 'done' }, signals: { stop: 'stopped' } }), 'stopped')
})
