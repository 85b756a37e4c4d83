// Which handlers use an attempt when the time limit of `serve` cuts them off.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { z } from 'zod'

import { collect, useClient } from '../support/client.mjs'
import { startProxy } from '../support/proxy.mjs'
import { eventually } from '../support/wait.mjs'
import { call, gate, joining, LONG, maxMs, newApp, skip, stateOf, stretchGracePeriods } from './support.mjs'
import { secret, signed } from './target.mjs'

stretchGracePeriods()
const fixture = useClient()
const RETRIED = { ...LONG, retryLimit: 1, retryDelayMs: 0, retryBackoff: false }

/** `hang` is a handler that never ends. `cutOff` makes a call, and passes its limit once `count` of those are running. */
function newFunction(t, options, url = fixture.server.url) {
  const app = newApp(t, { url })
  const errors = []
  const onError = (error) => errors.push(error)
  const handler = app.serve({ secret, maxMs, shutdownTimeoutMs: 0, onError, ...options })
  let hungCount = 0
  const hang = () => (++hungCount, gate())
  async function untilHung(count = 1) {
    await eventually('the handlers are running', () => hungCount === count)
    hungCount = 0
  }
  async function cutOff(count) {
    const responding = call(handler)
    await untilHung(count)
    skip(maxMs)
    assert.equal((await responding).worked, true)
  }
  return { app, handler, errors, hang, untilHung, cutOff }
}

async function outcomeOf(handle) {
  const { state, retryCount, output, warnings = [] } = await handle.get()
  return [state, retryCount, output?.code, warnings.length]
}

const RELEASED = ['created', 0, undefined, 1]
const CHARGED = ['retry', 0, 'handler_timeout', 0]
const FAILED = ['failed', 1, 'handler_timeout', 0]

test('a task that never fits fails as a timeout, until its retry limit ends the loop', async (t) => {
  const { app, handler, errors, hang, cutOff } = newFunction(t)
  const [heard, reasons, cleaned] = [[], [], []]
  const onFailure = app.task('after-endless', (_, { failure }) => void cleaned.push(failure.queue))
  const options = { ...RETRIED, schema: z.object({ id: z.number().default(1) }), onFailure }
  const task = app.task('endless', options, (_, { signal }) => {
    signal.addEventListener('abort', () => reasons.push(signal.reason.code))
    return hang()
  })
  for (const name of ['retried', 'failed'])
    task.on(name, async ({ job, error }) => void heard.push([name, error.code, await stateOf(task.job(job.id))]))
  const handle = await task.enqueue({})
  await cutOff()
  assert.deepEqual([await outcomeOf(handle), heard], [CHARGED, [['retried', 'handler_timeout', 'retry 0']]])
  await cutOff()
  assert.deepEqual([await outcomeOf(handle), heard[1]], [FAILED, ['failed', 'handler_timeout', 'failed 1']])
  assert.equal(
    (await handle.get()).output.message,
    'the handler was cut off after maxMs (600000) and shutdownTimeoutMs (0); split it into steps that fit, or raise the limits'
  )
  await call(handler)
  assert.deepEqual([cleaned, reasons, errors], [['endless'], ['handler_timeout', 'handler_timeout'], []])
})

for (const kind of ['task', 'workflow']) {
  test(`a ${kind} is released after it has stored a step, and charged once it only replays that`, async (t) => {
    const { app, handler, hang, untilHung, cutOff } = newFunction(t)
    const [inStep, finishStep] = [gate(), gate()]
    const task = app[kind](`steps-of-${kind}`, RETRIED, async (_, job) => {
      await job.step('fits', () => (inStep.open(), finishStep))
      await job.step('never-fits', hang)
    })
    const handle = await task.enqueue()
    const responding = call(handler)
    await inStep
    skip(maxMs * 0.4)
    finishStep.open()
    await untilHung()
    skip(maxMs * 0.6)
    await responding
    assert.deepEqual(await outcomeOf(handle), RELEASED)
    await cutOff()
    assert.deepEqual(await outcomeOf(handle), ['retry', 0, 'handler_timeout', 1])
    await cutOff()
    assert.equal(await stateOf(handle), 'failed 1')
  })
}

for (const kind of ['task', 'workflow']) {
  test(`a ${kind} that reaches its first step only after the limit is charged, unless it started late`, async (t) => {
    const { app, handler } = newFunction(t, { shutdownTimeoutMs: maxMs })
    const reached = gate()
    const [started, heard] = [[], []]
    const task = app[kind](`slow-start-of-${kind}`, RETRIED, async (_, job) => {
      started.push(job.id)
      await reached
      await job.step('first', () => assert.fail('no step starts after the limit'))
    })
    task.on('retried', ({ error }) => void heard.push(error.code))
    const handles = [await task.enqueue()]
    const responding = call(handler)
    await eventually('the first is running', () => started.length === 1)
    skip(maxMs * 0.4)
    handles.push(await task.enqueue())
    await eventually('the second is running', () => started.length === 2)
    // The steps are reached before the limit's timer fires, as after code that blocks the event loop.
    reached.open()
    skip(maxMs * 0.6)
    await responding
    assert.deepEqual(await Promise.all(handles.map(outcomeOf)), [CHARGED, ['created', 0, undefined, 0]])
    assert.deepEqual(heard, ['handler_timeout'])
  })
}

test('a job that starts late because another of its fetch blocks the event loop is released', async (t) => {
  const { app, handler, hang, untilHung } = newFunction(t)
  const task = app.task('blocked', RETRIED, ({ blocks }) => (blocks ? skip(maxMs * 0.4) : hang()))
  await task.enqueue({ blocks: true })
  const handle = await task.enqueue({ blocks: false })
  const responding = call(handler)
  await untilHung()
  skip(maxMs * 0.6)
  await responding
  assert.deepEqual(await outcomeOf(handle), RELEASED)
})

test('close() releases a handler that reaches its step during the shutdown timeout', async (t) => {
  const { app, handler } = newFunction(t, { shutdownTimeoutMs: maxMs })
  const [started, reached] = [gate(), gate()]
  const task = app.task('closed-at-step', RETRIED, async (_, job) => {
    started.open()
    await reached
    await job.step('first', () => {})
  })
  const { id } = await task.enqueue()
  const responding = handler(signed('wake'))
  await started
  skip(maxMs)
  await new Promise((resolve) => setImmediate(() => setImmediate(resolve)))
  const closing = app.close()
  setImmediate(reached.open)
  await Promise.all([closing, responding])
  assert.deepEqual(await outcomeOf(fixture.millpond.task('closed-at-step').job(id)), ['created', 0, undefined, 0])
})

test('the members of a batch that never fit fail, and reach their dead-letter queue', async (t) => {
  const { app, handler, hang, cutOff } = newFunction(t)
  const member = app.task('member', { ...LONG, retryLimit: 0, deadLetter: 'dead-members' }, hang)
  const final = app.task('after-members', async (_, job) => (await job.batch.status()).counts.failed)
  const batch = await app.sendBatch([member.prepare(), member.prepare()], { final: final.prepare() })
  await cutOff(2)
  await call(handler)
  assert.deepEqual([await batch.result(), (await collect(app.jobQueue('dead-members').findJobs())).length], [2, 2])
})

test('every task of a first fetch is charged, also under a concurrency and after a slow start-up', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  for (const concurrency of [undefined, 2]) {
    const { app, hang, cutOff } = newFunction(t, { concurrency }, proxy.url)
    const names = concurrency ? ['capped'] : ['first', 'second']
    const handles = await app.enqueueAll(names.map((name) => app.task(name, RETRIED, hang).prepare()))
    proxy.refuse = ({ body }) => void (body.includes('"mode":"apply"') && skip(2000))
    await cutOff(names.length)
    for (const handle of handles) assert.deepEqual(await outcomeOf(handle), CHARGED)
  }
})

test('a slow start-up does not charge a job that has run for under nine tenths of the limit', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const { app, handler, hang, untilHung } = newFunction(t, {}, proxy.url)
  const handle = await app.task('slow-start-up', RETRIED, hang).enqueue()
  proxy.refuse = ({ body }) => void (body.includes('"mode":"apply"') && skip(maxMs * 0.2))
  const responding = call(handler)
  await untilHung()
  skip(maxMs * 0.8)
  await responding
  assert.deepEqual(await outcomeOf(handle), RELEASED)
})

const WRITES = {
  step: (job) => job.step('stored', () => {}),
  call: (job, child) => job.call('stored', child.prepare())
}

for (const [verb, write] of Object.entries(WRITES)) {
  test(`a handler that is cut off while the server has not confirmed its ${verb} is released`, async (t) => {
    const proxy = await startProxy(t, fixture.server.url)
    const { app, handler } = newFunction(t, {}, proxy.url)
    const [writing, aborted] = [gate(), gate()]
    const task = app.workflow(`unconfirmed-${verb}`, RETRIED, (_, job) => {
      job.signal.addEventListener('abort', aborted.open)
      return write(job, child)
    })
    const child = app.task('child-elsewhere')
    const handle = await task.enqueue()
    proxy.refuse = ({ verbs }) => verbs.includes(verb) && (writing.open(), aborted.then(() => 503))
    const responding = call(handler)
    await writing
    skip(maxMs)
    await responding
    assert.deepEqual(await outcomeOf(handle), ['created', 0, undefined, 0])
  })
}

test('the wait for a write does not count if its repetition finds the step stored', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const { app, handler, hang, untilHung } = newFunction(t, {}, proxy.url)
  const task = app.workflow('lost-response', RETRIED, async (_, job) => {
    await job.step('stored', () => {})
    await job.step('cut-off', hang)
  })
  const handle = await task.enqueue()
  let writeCount = 0
  proxy.drop = ({ verbs }) => verbs.includes('step') && ++writeCount === 1 && (skip(maxMs * 0.4), true)
  const responding = call(handler)
  await untilHung()
  skip(maxMs * 0.6)
  await responding
  assert.deepEqual(await outcomeOf(handle), RELEASED)
})

/** The verb that creates each kind of step, and a use of it that ends by itself. */
const CREATIONS = {
  step: ['step', (job) => job.step('stored', () => {})],
  sleep: ['step', (job) => job.sleepFor('stored', 0)],
  wait: ['step', (job) => job.receiveSignal('sent')],
  call: ['call', (job, child) => job.call('stored', child.prepare(), { timeoutMs: 1 }).catch(() => {})]
}

for (const [kind, [verb, create]] of Object.entries(CREATIONS)) {
  test(`a ${kind} counts as progress although the first response to its write is lost`, async (t) => {
    const proxy = await startProxy(t, fixture.server.url)
    const { app, handler, hang, untilHung } = newFunction(t, {}, proxy.url)
    const child = app.task('child-elsewhere')
    const created = gate()
    const task = app.workflow(`found-${kind}`, RETRIED, async (_, job) => {
      // A running step keeps the job from being suspended.
      const running = job.step('cut-off', hang)
      await untilHung()
      skip(maxMs * 0.4)
      await create(job, child)
      created.open()
      await running
    })
    const handle = await task.enqueue()
    await handle.sendSignal('sent')
    let writeCount = 0
    proxy.drop = ({ verbs }) => verbs.includes(verb) && ++writeCount === 1
    const responding = call(handler)
    await created
    skip(maxMs * 0.6)
    await responding
    assert.deepEqual(await outcomeOf(handle), RELEASED)
  })
}

test('a job that has waited for a slot is released', async (t) => {
  const { app, handler, hang, untilHung } = newFunction(t, { concurrency: 1 })
  const [started, finish] = [gate(), gate()]
  await app.task('ahead', LONG, () => (started.open(), finish)).enqueue()
  const behind = app.task('behind', RETRIED, hang)
  const responding = call(handler)
  await started
  const handle = await behind.enqueue()
  skip(maxMs * 0.4)
  finish.open()
  await untilHung()
  skip(maxMs * 0.6)
  await responding
  assert.deepEqual(await outcomeOf(handle), RELEASED)
})

test('a job that started late is charged only if the shutdown timeout has made up for that', async (t) => {
  const { app, handler, hang, untilHung } = newFunction(t, { shutdownTimeoutMs: maxMs * 0.3 })
  const task = app.task('staggered', RETRIED, hang)
  const handles = [await task.enqueue()]
  const responding = call(handler)
  await untilHung()
  for (const share of [0.35, 0.1]) {
    skip(maxMs * share)
    handles.push(await task.enqueue())
    await untilHung()
  }
  skip(maxMs * 0.55)
  // The stop sets its timer after the limit's has fired.
  await new Promise((resolve) => setImmediate(() => setImmediate(resolve)))
  skip(maxMs * 0.3)
  await responding
  assert.deepEqual(await Promise.all(handles.map(outcomeOf)), [CHARGED, CHARGED, RELEASED])
})

test("the first job of a request's second run is released, because it has less than a call", async (t) => {
  const { app, handler, hang, untilHung } = newFunction(t)
  await app.task('earlier-run', { ...LONG, retryLimit: 0 }, hang).enqueue()
  const first = call(handler)
  await untilHung()
  const handle = await app.task('second-run', RETRIED, hang).enqueue()
  skip(maxMs * 0.4)
  const { responding } = await joining(handler)
  skip(maxMs * 0.6)
  await Promise.all([first, untilHung()])
  skip(maxMs * 0.6)
  await responding
  assert.deepEqual(await outcomeOf(handle), RELEASED)
})

test('a request that arrives during a stop charges a task that never fits', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const { app, handler, hang, untilHung } = newFunction(t, {}, proxy.url)
  const handle = await app.task('back-to-back', RETRIED, hang).enqueue()
  const first = call(handler)
  await untilHung()
  const joined = gate()
  proxy.delay = ({ verbs }) => verbs.includes('fail') && joined
  skip(maxMs)
  const { responding } = await joining(handler)
  joined.open()
  await Promise.all([first, untilHung()])
  skip(maxMs)
  await responding
  assert.deepEqual(await outcomeOf(handle), FAILED)
})

test('close() releases a handler during the shutdown timeout', async (t) => {
  const { app, handler, hang, untilHung } = newFunction(t, { shutdownTimeoutMs: maxMs })
  const { id } = await app.task('closed-late', RETRIED, hang).enqueue()
  const responding = handler(signed('wake'))
  await untilHung()
  skip(maxMs)
  await new Promise((resolve) => setImmediate(() => setImmediate(resolve)))
  await Promise.all([app.close({ timeoutMs: 0 }), responding])
  assert.deepEqual(await outcomeOf(fixture.millpond.task('closed-late').job(id)), ['created', 0, undefined, 0])
})
