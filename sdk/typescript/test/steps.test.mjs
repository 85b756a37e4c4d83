// Steps, sleeps and signals of tasks, on a TestServer.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import { SignalTimeoutError, SuspendedError } from 'millpond'
import { z } from 'zod'

import { declare, drained, enqueue, HOUR, server, statesOf } from './support/step-tasks.mjs'
import { pathsOf, registerTelemetry } from './support/telemetry.mjs'

test('every run gets the JSON of the first result, until a retry discards the steps', async () => {
  const [keys, seen] = [[], []]
  const handler = async ({ step }) => {
    await step('key', ({ idempotencyKey }) => keys.push(idempotencyKey))
    seen.push([
      await step('x', () => ({ end_time: new Date(0) })),
      await step('x', () => null),
      await step('x', () => {})
    ])
    throw new Error('again')
  }
  const handle = await enqueue(handler, { retryLimit: 0 })
  await drained(handle)
  await handle.retry()
  await drained(handle)
  assert.deepEqual(seen, Array(2).fill([{ end_time: '1970-01-01T00:00:00.000Z' }, null, undefined]))
  assert.deepEqual(keys, [
    createHash('sha256')
      .update(`${(await handle.get()).stepScope}/1/key`)
      .digest('hex')
      .slice(0, 32)
  ])
  await assert.rejects(handle.retry({ discardSteps: 'yes' }), { field: 'discardSteps' })
  await handle.retry({ discardSteps: true })
  await drained(handle)
  assert.equal(new Set(keys).size, 2)
})

test('signals before and after their waits arrive in order, through the schema', async () => {
  const schema = z.string().transform((text) => text.length)
  const handle = await enqueue(async (job) => [
    await job.waitForSignal('go'),
    await job.waitForSignal('go', { schema })
  ])
  assert.equal((await handle.sendSignal('go', { by_whom: 1 }, { idempotencyKey: 'k' })).created, true)
  assert.equal((await handle.sendSignal('go', 'repeat', { idempotencyKey: 'k' })).created, false)
  assert.deepEqual((await drained(handle)).waitingFor, { kind: 'wait', name: 'go' })
  await handle.sendSignal('go', 'four')
  const { output, retryCount } = await drained(handle)
  assert.deepEqual([output, retryCount], [[{ by_whom: 1 }, 4], 0])
})

test('a timeout is stored, and fails the job for good unless it is caught', async () => {
  const caught = []
  const handle = await enqueue(async (job) => {
    await job.waitForSignal('a', { timeoutMs: HOUR }).catch((error) => caught.push(error instanceof SignalTimeoutError))
    await job.waitForSignal('b', { timeoutMs: HOUR })
  })
  await server.timeOutWait(handle)
  await handle.sendSignal('a', 'late')
  await server.timeOutWait(handle, 'b')
  const { state, retryCount, output } = await drained(handle)
  assert.deepEqual([state, retryCount, output.signalName, caught], ['failed', 0, 'b', [false, true, true]])
  await assert.rejects(server.skipSleep(handle), /no pending sleep: it is failed/)
})

test('a retry repeats the wait that failed the job, also if its error is the cause of another', async () => {
  for (const endWait of [(handle) => handle.sendSignal('go', 'no number'), (handle) => server.timeOutWait(handle)]) {
    let payments = 0
    const handler = async (job) => {
      await job.step('pay', () => ++payments)
      return job.waitForSignal('go', { schema: z.number(), timeoutMs: HOUR }).catch((cause) => {
        throw job.retryCount === 0 ? new Error('own', { cause }) : cause
      })
    }
    const handle = await enqueue(handler, { retryLimit: 0 })
    for (const name of ['Error', /TerminalError|SignalTimeoutError/]) {
      assert.equal((await drained(handle)).waitingFor.name, 'go')
      await endWait(handle)
      assert.match((await drained(handle)).output.name, new RegExp(name))
      assert.equal(await handle.retry(), true)
    }
    await handle.sendSignal('go', 7)
    assert.deepEqual([(await drained(handle)).output, payments], [7, 1])
    const waits = (await handle.steps()).filter(({ kind }) => kind === 'wait')
    assert.deepEqual(
      waits.map(({ superseded }) => superseded),
      [true, true, undefined]
    )
  }
})

test('a catch around a sleep does not keep the job running', async () => {
  const seen = []
  const handle = await enqueue(async (job) => {
    try {
      await job.sleep('rest', HOUR)
      return 'rested'
    } catch (error) {
      seen.push(
        error,
        await job.step('undo', () => 'ran').catch((own) => own),
        await job.complete({ db: {} }).catch((own) => own)
      )
      return 'caught'
    }
  })
  assert.ok((await drained(handle)).waitingFor.deadline instanceof Date)
  await server.runDeferred()
  await drained(handle)
  assert.deepEqual(
    seen.map((error) => error instanceof SuspendedError),
    [true, true, true]
  )
  await server.skipSleep(handle)
  assert.equal((await drained(handle)).output, 'rested')
})

test('a loop that catches every error is suspended too', async () => {
  const handle = await enqueue(async (job) => {
    for (;;) await job.sleep('poll', HOUR).catch(() => {})
  })
  assert.equal((await drained(handle)).waitingFor.name, 'poll')
})

test('parallel branches go as far as they can, and any of their waits resumes the job', async () => {
  const ran = []
  const handle = await enqueue(async (job) => {
    const step = (name) => job.step(name, () => handle.get().then(() => ran.push(name)))
    const unawaited = job.sleep('rest', HOUR)
    await Promise.all([step('a').then(() => step('b')), job.waitForSignal('go').then(() => step('c'))])
    await unawaited
  })
  await drained(handle)
  assert.deepEqual(ran, ['a', 'b'])
  await handle.sendSignal('go')
  assert.deepEqual([(await drained(handle)).waitingFor.name, ran], ['rest', ['a', 'b', 'c']])
  await server.skipSleep(handle, 'rest')
  assert.deepEqual([(await drained(handle)).state, ran.length], ['completed', 3])
})

for (const cleansUp of [false, true]) {
  test(`a failed step fails the attempt once the steps beside it are stored${cleansUp ? ', after a slow cleanup' : ''}`, async () => {
    const handler = async (job) => {
      const rest = job.sleep('rest', HOUR)
      const all = Promise.all([
        rest,
        job.step('bad', () => assert.fail('broken')),
        job.step('slow', () => handle.why())
      ])
      await all.finally(() => cleansUp && rest.catch(() => {}))
    }
    const handle = await enqueue(handler, { retryLimit: 0 })
    assert.deepEqual(
      [(await drained(handle)).output.message, (await statesOf(handle)).sort()],
      ['broken', ['bad failed', 'rest pending', 'slow completed']]
    )
  })
}

test('a job that is cancelled during a wait refuses signals until it is resumed', async () => {
  const handle = await enqueue((job) => job.waitForSignal('go'))
  await drained(handle)
  assert.equal(await handle.cancel(), true)
  await assert.rejects(handle.sendSignal('go', 1), { code: 'invalid_state' })
  assert.equal((await drained(handle)).state, 'cancelled')
  await server.client.jobQueue(handle.queue).resumeJobs(handle.id)
  await handle.sendSignal('go', 2)
  assert.equal((await drained(handle)).output, 2)
})

test('a deploy that adds a step runs only that step', async () => {
  const [names, ran] = [['a', 'b'], []]
  const handle = await enqueue(async (job) => {
    const results = []
    for (const name of names) results.push(await job.step(name, () => ran.push(name)))
    await job.sleep('rest', HOUR)
    return results
  })
  await server.skipSleep(handle)
  names.unshift('added')
  assert.deepEqual(
    [(await drained(handle)).output, ran],
    [
      [3, 1, 2],
      ['a', 'b', 'added']
    ]
  )
})

test('results that span several pages are all replayed', async () => {
  let runs = 0
  const handle = await enqueue(async (job) => {
    for (const name of 'abc') await job.step(name, () => String(++runs).repeat(600_000))
    await job.sleep('rest', HOUR)
  })
  await server.skipSleep(handle)
  assert.deepEqual([(await drained(handle)).state, runs], ['completed', 3])
})

test('a misused step fails its job for good and by name, even if the handler catches that', async () => {
  const cases = [
    [(job) => job.step('map', () => new Map()), /"map".*a Map/],
    [(job) => job.step('big', () => 'x'.repeat(1 << 20)), /"big".*1048578 bytes.*1048576/],
    [(job) => job.step('', () => 1), /name is "", expected 1 to 255 bytes/],
    [(job) => job.step('promise', Promise.resolve()), /"promise".*expected a function/],
    [(job) => job.sleep('rest', '1h'), /"rest".*"1h", expected a number of milliseconds/],
    [(job) => job.sleepUntil('rest', Date.now()), /"rest".*expected a valid Date/],
    [(job) => job.step('pay', () => 1, { retries: -1 }), /"pay".*retries is -1/],
    [(job) => job.step('pay', () => 1, { retryDelayMs: 1 }), /"pay".*none without retries/],
    [(job) => job.race([]), /one or more promises/],
    [(job) => job.waitForSignal('go', { timeout: 1 }), /"go".*timeout is not an option/],
    [
      (job) => job.step('outer', () => Promise.resolve().then(() => job.sleep('inner', 1))),
      /"inner".*inside step "outer"/
    ],
    [(job) => Promise.all(Array.from({ length: 1001 }, (_, index) => job.step(`n${index}`, () => {}))), /n1000/]
  ]
  const task = declare((index, job) => cases[index][0](job).catch(() => 'caught'))
  const handles = await Promise.all(cases.map((_, index) => task.enqueue(index)))
  await drained(handles[0])
  for (const [index, handle] of handles.entries()) {
    const { state, retryCount, output } = await handle.get()
    assert.match(output.message, cases[index][1])
    assert.deepEqual([state, retryCount], ['failed', 0])
  }
})

test('a signal that fails its schema fails the job for good', async () => {
  const handle = await enqueue((job) => job.waitForSignal('go', { schema: z.object({ by: z.string() }) }))
  await assert.rejects(handle.sendSignal('go', new Map()), { field: 'data' })
  await handle.sendSignal('go', { by: 1 })
  const { state, output } = await drained(handle)
  assert.equal(state, 'failed')
  assert.match(output.message, /signal "go" does not match its schema: data\.by/)
})

test('a step that runs is a span, and a suspension is no failure', async (t) => {
  const { spans } = registerTelemetry(t)
  const errors = []
  const handler = (job) => job.step('a', () => 1).then(() => job.sleep('rest', HOUR))
  const handle = await enqueue(handler, { retryOn: RangeError })
  server.client.use({ attempt: (_, next) => next().catch((error) => void errors.push(error)) })
  await server.skipSleep(handle)
  await server.drain({ queues: [handle.queue], raiseErrors: true })
  const paths = pathsOf(spans()).map((path) => path.replaceAll(` ${handle.queue}`, '').replace('send > ', ''))
  assert.deepEqual(paths, ['send', 'process', 'process', 'process > complete', 'process > release', 'process > step a'])
  assert.deepEqual(errors, [])
})

test('run needs no server: steps run, sleeps return, and waits take the given signals', async () => {
  const task = declare(async (options, job) => {
    await job.sleep('rest', HOUR)
    return [await job.step('a', () => new Date(0)), await job.waitForSignal('go', options)]
  })
  assert.deepEqual(await task.run({}, { signals: { go: 1 } }), ['1970-01-01T00:00:00.000Z', 1])
  await assert.rejects(task.run({ timeoutMs: HOUR }), SignalTimeoutError)
  await assert.rejects(task.run({}), /"go" would never end/)
})
