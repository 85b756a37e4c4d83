// Workflows on real workers. The tests run side by side, since a departure is found only after its grace period.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, before, describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { Millpond, RetryAfterError, SnoozeError, TerminalError } from 'millpond'
import { TestServer } from 'millpond/testing'
import { z } from 'zod'

import { startProxy } from './support/proxy.mjs'
import { clockAhead, dynamicBinary, startServer } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

const HOUR = 3_600_000
const QUICK = { retryDelayMs: 10, retryBackoff: false, logFailures: false }
const boom = (message = 'HTTP 503') => Promise.reject(new Error(message))
const never = () => new Promise(() => {})

let server
let names = 0
before(async () => (server = await startServer()))
after(() => server.stop())

/** Starts a worker with its own client. `handler` gets the job, and a step that records its name in `effects`. */
async function deploy(t, handler, options = {}) {
  const { name = `w${++names}`, effects = [], url = server.url, kind = 'workflow', others, ...rest } = options
  const app = new Millpond({ url })
  t.after(() => app.close({ timeoutMs: 0 }))
  const declared = others?.(app)
  const task = app[kind](name, { ...QUICK, ...rest }, (_, job) => {
    const act = (step, run, stepOptions) =>
      job.step(step, async (context) => (await run?.(context)) ?? void effects.push(step), stepOptions)
    return handler(job, act, declared)
  })
  const warnings = []
  const workers = await app.work({ handleSignals: false, onError: ({ message }) => warnings.push(message) })
  const next = (code, more) => app.close().then(() => deploy(t, code, { ...options, name, effects, ...more }))
  return { app, task, name, effects, warnings, workers, next }
}

const until = (handle, what, condition) =>
  eventually(what, async () => {
    const job = await handle.get()
    return condition(job) && job
  })
const ended = (handle) => until(handle, 'the job ends', (job) => job.finishTime)
const waiting = (handle) =>
  until(handle, 'the job waits', (job) => job.waitingFor?.kind === 'wait' && job.state !== 'active')

/** Runs one job, and returns its end with the effects. */
async function run(t, handler, options) {
  const release = await deploy(t, handler, options)
  const handle = await release.task.enqueue()
  return { ...(await ended(handle)), ...release, handle }
}

/** Returns a step's function that throws the first `count` times. */
function failing(count) {
  let calls = 0
  return () => (++calls <= count ? boom() : undefined)
}

const others = (app) => app.task(`child${++names}`, (input) => input)

describe('workflows', { concurrency: true }, () => {
  test('a step retries by itself, with one key, and listeners hear of each try', async (t) => {
    const keys = []
    const flaky = failing(3)
    const { app, task, effects } = await deploy(t, (_, act) =>
      act('pay', ({ idempotencyKey }) => keys.push(idempotencyKey) && flaky())
    )
    const events = []
    app.on('retried', ({ step, error }) => events.push(`${step}: ${error.message}`))
    const { state, retryCount } = await ended(await task.enqueue())
    assert.deepEqual([state, retryCount, effects, keys.length, new Set(keys).size], ['completed', 0, ['pay'], 4, 1])
    assert.deepEqual(events, Array(3).fill('pay: HTTP 503'))
  })

  test("the job's retryLimit, retryOn, a snooze and RetryAfterError decide a step's tries", async (t) => {
    const tries = { plain: 0, terminal: 0, filtered: 0, snoozed: 0, later: 0 }
    const errors = {
      plain: () => new Error('no'),
      terminal: () => new TerminalError('no'),
      filtered: () => new RangeError('no'),
      snoozed: () => (tries.snoozed < 4 ? new SnoozeError({ delayMs: 1 }) : new TerminalError('no')),
      later: () => new RetryAfterError('429', { delayMs: 1 })
    }
    const handler = async (job) => {
      for (const name of Object.keys(tries))
        await job.step(name, () => (tries[name]++, Promise.reject(errors[name]()))).catch(() => {})
    }
    const { task } = await deploy(t, handler, { noRetryOn: RangeError })
    assert.equal((await ended(await task.enqueue(undefined, { retryLimit: 1 }))).state, 'completed')
    assert.deepEqual(tries, { plain: 2, terminal: 1, filtered: 1, snoozed: 4, later: 2 })
  })

  test('a compensation waits for the other steps, and only a retry that names the step undoes it', async (t) => {
    let isFull = true
    const flight = failing(2)
    const { handle, effects, state, output } = await run(t, async (_, act) => {
      try {
        await Promise.all([
          act('hotel', () => (isFull ? Promise.reject(new TerminalError('full')) : undefined)),
          act('flight', flight)
        ])
      } catch (error) {
        await act('cancel flight')
        throw error
      }
      await act('confirm')
    })
    assert.deepEqual([state, output.message, effects], ['failed', 'full', ['flight', 'cancel flight']])
    isFull = false
    await handle.retry()
    assert.equal((await ended(handle)).state, 'failed')
    await assert.rejects(handle.retry({ steps: ['flight'] }), { code: 'invalid_field', message: /flight/ })
    await handle.retry({ steps: ['hotel'] })
    assert.equal((await ended(handle)).state, 'completed')
    assert.deepEqual(effects, ['flight', 'cancel flight', 'hotel', 'confirm'])
  })

  test('a named step that fails again stays compensated', async (t) => {
    const ship = failing(2)
    const handler = (_, act) => act('ship', ship).catch((error) => act('refund').then(() => Promise.reject(error)))
    const { handle, effects } = await run(t, handler, { retryLimit: 0 })
    for (const options of [{ steps: ['ship'] }, {}]) {
      await handle.retry(options)
      assert.deepEqual([(await ended(handle)).state, effects], ['failed', ['refund']])
    }
  })

  test('a named step does not run after the handler has thrown the failure of another', async (t) => {
    const steps = { hotel: failing(1), flight: failing(1) }
    const handler = (_, act) =>
      Promise.all([act('hotel', steps.hotel), act('flight', steps.flight)]).catch((error) =>
        act('cancel').then(() => Promise.reject(error))
      )
    const { handle, effects, warnings } = await run(t, handler, { retryLimit: 0 })
    await handle.retry({ steps: ['hotel'] })
    assert.deepEqual([(await ended(handle)).state, effects], ['failed', ['cancel']])
    assert.match(warnings.join(), /step "hotel" was not tried again/)
    await handle.retry({ steps: ['flight'] })
    assert.deepEqual([(await ended(handle)).state, effects.sort()], ['completed', ['cancel', 'flight', 'hotel']])
  })

  test("a child's failure waits for the steps, and a plain retry repeats none after the compensation", async (t) => {
    let hasCarFailed = false
    const others = (app) =>
      app.task(`car${++names}`, QUICK, () => Promise.reject(new TerminalError(String((hasCarFailed = true)))))
    const steps = { hotel: failing(1), refund: failing(1) }
    const flight = () => eventually('the child fails', () => hasCarFailed).then(() => setTimeout(1500))
    const handler = (job, act, car) =>
      Promise.all([job.call('car', car.prepare()), act('hotel', steps.hotel), act('flight', flight)]).catch(() =>
        act('cancel').then(() => act('refund', steps.refund))
      )
    const { handle, effects } = await run(t, handler, { retryLimit: 0, others })
    await handle.retry()
    assert.deepEqual([(await ended(handle)).state, effects], ['completed', ['flight', 'cancel', 'refund']])
  })

  test('a named call does not start after the handler has thrown the failure of a step', async (t) => {
    let children = 0
    const others = (app) =>
      app.task(`hotel${++names}`, { ...QUICK, retryLimit: 0 }, () => (++children === 1 ? boom() : 'booked'))
    const flight = failing(1)
    const together = (job, act, hotel) => {
      const calling = job.call('hotel', hotel.prepare())
      const failsLater = () =>
        eventually('the call fails', async () => (await handle.steps()).some(({ state }) => state === 'failed')).then(
          flight
        )
      return Promise.all([calling, act('flight', failsLater)]).catch((error) =>
        act('refund').then(() => Promise.reject(error))
      )
    }
    const { task, warnings } = await deploy(t, together, { retryLimit: 0, others })
    const handle = task.job(randomUUID())
    await task.enqueue(undefined, { id: handle.id })
    await ended(handle)
    await handle.retry({ steps: ['hotel'] })
    assert.deepEqual([(await ended(handle)).state, children], ['failed', 1])
    assert.match(warnings.join(), /call "hotel" was not tried again/)
  })

  test('a compensation from before a named retry does not pass for that of a later failure', async (t) => {
    const steps = { charge: failing(1), ship: failing(1) }
    const handler = (_, act) =>
      act('charge', steps.charge)
        .then(() => act('ship', steps.ship))
        .catch((error) => act('refund').then(() => Promise.reject(error)))
    const { handle, effects } = await run(t, handler, { retryLimit: 0 })
    await handle.retry({ steps: ['charge'] })
    assert.match(
      (await ended(handle)).output.message,
      /^step "refund": it ran before a manual retry.* the failure of step "ship"/
    )
    await handle.retry()
    assert.deepEqual([(await ended(handle)).state, effects], ['completed', ['refund', 'charge', 'ship']])
  })

  test('an old compensation does not pass for that of a later wait for the same signal', async (t) => {
    let timeoutMs = 1
    const handler = (job, act) =>
      job
        .receiveSignal('ok', { timeoutMs })
        .then(() => job.receiveSignal('ok', { timeoutMs: 1 }))
        .catch((error) => act('refund').then(() => Promise.reject(error)))
    const { handle } = await run(t, handler, { retryLimit: 0 })
    timeoutMs = HOUR
    await handle.retry({ steps: ['ok'] })
    await handle.sendSignal('ok')
    assert.match((await ended(handle)).output.message, /^step "refund": it ran before a manual retry.* of wait "ok"/)
  })

  test('a call that has lost a race does not depart when it is awaited again', async (t) => {
    let state = 'sent'
    const others = (app) =>
      app.task(`child${++names}`, () => {
        if (state === 'sent') state = 'started'
        return eventually('the race has ended', () => state === 'lost')
      })
    const handler = async (job, act, child) => {
      const calling = job.call('slow', child.prepare())
      await job.race([calling, act('fast', () => eventually('the child starts', () => state === 'started'))])
      await act('next', () => (state = 'lost'))
      return calling
    }
    const { output, warnings } = await run(t, handler, { others })
    assert.equal(output, true)
    assert.doesNotMatch(warnings.join(), /other children/)
  })

  test('a call whose children a named retry has changed fails at once', async (t) => {
    const mail = failing(1)
    const handler = async (job, act, report) => {
      const { status } = (await Promise.allSettled([act('mail', mail)]))[0]
      await job.call('report', report.prepare(status))
      throw new TerminalError(status)
    }
    const { handle } = await run(t, handler, { retryLimit: 0, others })
    await handle.retry({ steps: ['mail'] })
    assert.match(
      (await ended(handle)).output.message,
      /^call "report": its children have changed since a retry.*into its name/
    )
  })

  test('a manual retry and a redrive renew the failures after which nothing has started', async (t) => {
    const steps = { a: failing(5), b: failing(5) }
    const handler = (_, act) => Promise.all([act('a', steps.a), act('b', steps.b)])
    const { app, handle, effects, name } = await run(t, handler, { retryLimit: 1 })
    await handle.retry()
    assert.deepEqual([(await ended(handle)).state, effects], ['failed', []])
    await handle.retry()
    assert.deepEqual([(await ended(handle)).state, effects.sort()], ['completed', ['a', 'b']])
    const late = failing(1)
    const dead = await run(t, (_, act) => act('first').then(() => act('late', late)), {
      retryLimit: 0,
      deadLetter: `${name}-dead`
    })
    await app.jobQueue(`${name}-dead`).redrive()
    await eventually('the redriven job ends', () => dead.effects.length === 2)
    assert.deepEqual(dead.effects, ['first', 'late'])
  })

  test('a job that is redriven to another workflow goes on there', async (t) => {
    const late = failing(1)
    const handler = (_, act) => act('first').then(() => act('late', late))
    const deadLetter = `dead${++names}`
    const { app, effects } = await run(t, handler, { retryLimit: 0, deadLetter })
    const { name } = await deploy(t, handler, { effects })
    await app.jobQueue(deadLetter).redrive({ destination: name })
    await eventually('the redriven job ends', () => effects.length === 2)
    assert.deepEqual(effects, ['first', 'late'])
  })

  test('retry({ steps }) runs the final failure of a task again', async (t) => {
    const flaky = failing(1)
    const { handle, effects } = await run(t, (_, act) => act('a').then(() => act('b', flaky, { retries: 0 })), {
      kind: 'task'
    })
    await handle.retry({ steps: ['b'] })
    assert.deepEqual([(await ended(handle)).state, effects], ['completed', ['a', 'b']])
  })

  test('a timeout never reaches catch, and each stored step renews the attempts', async (t) => {
    const seen = new Set()
    const caught = []
    const handler = async (job, act) => {
      const once = (name) => () =>
        seen.has(name) ? undefined : seen.add(name) && setTimeout(HOUR, 0, { signal: job.signal })
      for (const name of ['a', 'b', 'c']) await act(name, once(name)).catch((error) => caught.push(error))
    }
    const { state, effects } = await run(t, handler, { timeoutMs: 2500, retryLimit: 2 })
    assert.deepEqual([state, effects, caught], ['completed', ['a', 'b', 'c'], []])
  })

  test('a cancellation never reaches catch, and onFailure cleans up', async (t) => {
    const seen = []
    const others = (app) => app.task('clean-up', (_, job) => void seen.push(job.failure.reason))
    const handler = (job, act) =>
      act('slow', () => seen.push('started') && setTimeout(HOUR, 0, { signal: job.signal })).catch(() =>
        seen.push('caught')
      )
    const { task } = await deploy(t, handler, { others, onFailure: 'clean-up' })
    const handle = await task.enqueue()
    await eventually('the step runs', () => seen.length > 0)
    await handle.cancel()
    await eventually('the clean-up runs', () => seen.length > 1)
    assert.deepEqual(seen, ['started', 'cancelled'])
  })

  test('a stop releases the job before its next step, and runs neither catch nor finally', async (t) => {
    let stopping
    const seen = []
    const handler = (_, act) =>
      act('a', () => void (stopping = release.workers.stop()))
        .then(() => act('b'))
        .finally(() => seen.push('end'))
    const release = await deploy(t, handler)
    const { id } = await release.task.enqueue()
    await eventually('the worker stops', () => stopping?.then(() => true))
    assert.deepEqual([release.effects, seen], [['a'], []])
    const { retryCount } = await ended((await release.next(handler)).task.job(id))
    assert.deepEqual([release.effects, seen, retryCount], [['a', 'b'], ['end'], 0])
  })

  for (const [what, handler, message] of [
    [
      'a repeated step',
      (_, act) => act('a').then(() => act('a')),
      /^step "a": the name is used twice; name each after/
    ],
    ['a repeated sleep', (job) => job.sleepFor('z', 0).then(() => job.sleepFor('z', 0)), /"z": the name is used twice/],
    [
      'two waits for a signal',
      (job) => Promise.all([job.receiveSignal('go'), job.receiveSignal('go')]),
      /"go": another wait.*job\.race/
    ],
    ['a deprecated call', (job) => job.sleep('z', 1), /"z": a workflow has no sleep.*use sleepFor/],
    ['a step in a step', (job) => job.step('a', () => job.step('b', () => {})), /"b": it was called inside step "a"/],
    [
      'a step that awaits another',
      (job) => ((a) => job.step('b', async () => await a))(job.step('a', boom)),
      /"b": it awaits step "a"/
    ]
  ]) {
    test(`${what} fails the job for good, and cannot be caught`, async (t) => {
      const { state, output, retryCount } = await run(t, (job, act) => handler(job, act).catch(() => 'caught'))
      assert.deepEqual([state, retryCount], ['failed', 0])
      assert.match(output.message, message)
    })
  }

  test('a snooze outside a step is refused', async (t) => {
    const { output } = await run(t, () => Promise.reject(new SnoozeError({ delayMs: 1 })))
    assert.match(output.message, /^a snooze outside a step.*throw it inside the step/)
  })

  test('a result that cannot be restored is not repeated once the code discards it', async (t) => {
    let calls = 0
    const notify = (options) => (job, act) =>
      job.step('notify', () => ++calls && new Response(''), options).then(() => act('next'))
    const { id, output, next, effects } = await run(t, notify())
    assert.match(output.message, /^step "notify": it has run, but result is an instance of Response/)
    const handle = (await next(notify({ discardResult: true }))).task.job(id)
    await handle.retry()
    assert.deepEqual([(await ended(handle)).state, calls, effects], ['completed', 1, ['next']])
  })

  const order = (pay, item) => async (job, act) => {
    if (pay) await act(pay)
    await job.call('reserve', { queue: 'shared-child', data: item })
    await job.receiveSignal('packed')
    await act('ship')
  }
  for (const [what, changed, message] of [
    [
      'a renamed step',
      order('bill', 1),
      /stored step "pay", but this one reached step "bill" without it; guard .* job\.version/
    ],
    ['a removed step', order(undefined, 1), /stored step "pay", but this one has not asked for it/],
    ['an early return', () => 'done', /stored step "pay", but this one ended without it/],
    ['another only child', order('pay', 2), /call "reserve" has other children/]
  ]) {
    test(`after ${what}, nothing starts, and the job goes on with a matching release`, async (t) => {
      const old = await deploy(t, order('pay', 1), { others: (app) => void app.task('shared-child', () => {}) })
      const { id } = await waiting(await old.task.enqueue())
      const broken = await old.next((...given) => Promise.resolve(changed(...given)).catch(assert.fail))
      await broken.task.job(id).sendSignal('packed')
      await eventually('the run departs', () => broken.warnings.length > 0)
      assert.match(broken.warnings[0], message)
      const { state, retryCount } = await ended((await broken.next(order('pay', 1))).task.job(id))
      assert.deepEqual([state, retryCount, old.effects], ['completed', 0, ['pay', 'ship']])
    })
  }

  test('a job fails once it has departed for ten minutes', async (t) => {
    const own = await startServer({ program: dynamicBinary })
    const handler = (item) => (job, _, child) => job.call('c', child.prepare(item)).then(() => job.receiveSignal('go'))
    const old = await deploy(t, handler(1), { url: own.url, others: (app) => app.task('child', () => {}) })
    const { id } = await waiting(await old.task.enqueue())
    const { app, task, warnings } = await old.next(handler(2))
    t.after(() => own.stop())
    const failures = []
    app.on('failed', ({ error }) => failures.push(error.message))
    await task.job(id).sendSignal('go')
    await eventually('the run departs', () => warnings.length > 0)
    await own.restart(clockAhead(700))
    assert.match((await ended(task.job(id))).output.message, /call "c" has other children/)
    await eventually('the listener hears of it', () => failures.length === 1)
  })

  test('complete waits for the stored steps, and rejects after a departure', async (t) => {
    const old = await deploy(t, (job, act) => act('pay').then(() => job.receiveSignal('go')))
    const { id } = await waiting(await old.task.enqueue())
    const db = { query: assert.fail }
    const errors = []
    const { task } = await old.next((job) =>
      job.complete({ db }).catch((error) => errors.push(error.message) && never())
    )
    await task.job(id).sendSignal('go')
    await eventually('the run departs', () => errors.length > 0)
    assert.match(errors[0], /stored step "pay"/)
  })

  test('a job keeps its version, and a lower one does not get it', async (t) => {
    const handler = async (job, act) => {
      if (job.version >= 3) await act('added')
      await job.receiveSignal('go')
      return job.version
    }
    const second = await deploy(t, handler, { version: 2 })
    const { id, workflow } = await waiting(await second.task.enqueue())
    assert.deepEqual(workflow, { name: second.name, version: 2 })
    const first = await second.next(handler, { version: 1 })
    await first.task.job(id).sendSignal('go')
    await eventually(
      'no worker fits',
      async () => (await first.task.queue.get()).status.why.reason === 'workers_outdated'
    )
    const third = await first.next(handler, { version: 3 })
    assert.deepEqual([await third.task.job(id).result(), third.effects], [2, []])
  })

  test('a task with waiting jobs cannot become a workflow', async (t) => {
    const handler = (job) => job.receiveSignal('go')
    const old = await deploy(t, handler, { kind: 'task' })
    await waiting(await old.task.enqueue())
    await assert.rejects(old.next(handler, { kind: 'workflow' }), { reason: 'task_has_steps', message: /new name/ })
  })

  test('a signal that its schema refuses is passed by later ones, and waits for a release that accepts it', async (t) => {
    const handler = async (job) => [
      await job.receiveSignal('n'),
      await job.receiveSignal('go'),
      await job.receiveSignal('n')
    ]
    const old = await deploy(t, handler, { signals: { n: z.number(), go: z.string() } })
    const { id } = await old.task.enqueue()
    for (const data of ['one', 2]) await old.task.queue.sendSignal(id, 'n', data)
    await until(
      old.task.job(id),
      'the job waits for go',
      (job) => job.waitingFor?.name === 'go' && job.state !== 'active'
    )
    assert.match(old.warnings[0], /signal "n" does not match its schema.*stays stored/)
    const { task } = await old.next(handler, { signals: { n: z.any(), go: z.string() } })
    await task.job(id).sendSignal('go', 'now')
    assert.deepEqual(await task.job(id).result(), [2, 'now', 'one'])
  })

  test('on an older server, a worker runs its tasks, and its workflows after the upgrade', async (t) => {
    const proxy = await startProxy(t, server.url)
    proxy.lacks = 'workflows'
    const { app, task, warnings, name } = await deploy(t, (job) => job.step('s', () => 'done'), {
      url: proxy.url,
      others
    })
    const handle = await task.enqueue()
    const [plain] = app.registry.tasks.values()
    assert.equal(await (await plain.enqueue('ran')).result(), 'ran')
    assert.deepEqual(warnings, [
      `workflow ${name} starts later, because this Millpond server does not support workflows; upgrade it`
    ])
    proxy.lacks = undefined
    assert.equal(await handle.result({ timeoutMs: 120_000 }), 'done')
  })

  test('the test helpers replay after each step, and skip retry delays', async (t) => {
    const helper = await TestServer.start()
    t.after(() => helper.stop())
    const declare = (name, handler) =>
      helper.client.workflow(name, { retryDelayMs: HOUR, logFailures: false }, (_, job) => handler(job))
    let flaky = failing(2)
    const leaky = declare('leaky', async (job) => {
      let user = 'unset'
      job.log('started')
      job.emit('chunk')
      await job.step('create', () => flaky() ?? void (user = 'ada'))
      return user
    })
    const seen = []
    assert.equal(await leaky.run(undefined, { log: (line) => seen.push(line), emitted: seen }), 'unset')
    assert.deepEqual(seen, ['started', 'chunk'])
    let runs = 0
    const drifting = declare('drifting', (job) => job.step(`charge-${++runs}`, () => {}))
    const departure = /stored step "charge-\d", but this one reached step "charge-\d"/
    await assert.rejects(drifting.run(), departure)
    flaky = failing(2)
    const handles = [await leaky.enqueue(), await drifting.enqueue()]
    await helper.drain({ timeoutMs: 120_000 })
    assert.equal((await handles[0].get()).output, 'unset')
    assert.match((await handles[1].get()).output.message, departure)
  })

  test('run replays through calls, sleeps, signals and races, with a given version', async () => {
    const app = new Millpond({ url: server.url })
    let children = 0
    const child = app.task('double', (n) => ++children && n * 2)
    const workflow = app.workflow('local', { version: 2 }, async (_, job) => {
      const doubled = await job.call('double', child.prepare(await job.step('n', () => 2)))
      const answer = await job.race([job.receiveSignal('answer'), job.sleepFor('expiry', HOUR)])
      await job.sleepFor('pause', HOUR)
      return job.step('last', () => [doubled, answer, job.version])
    })
    assert.deepEqual(
      [await workflow.run(undefined, { signals: { answer: 'yes' }, version: 1 }), children],
      [[4, 'yes', 1], 1]
    )
    assert.deepEqual(await workflow.run(), [4, undefined, 2])
  })

  test('a declaration is checked', () => {
    const app = new Millpond({ url: server.url })
    for (const [field, value] of Object.entries({ version: 0, errors: [Error], policy: 'stately' }))
      assert.throws(() => app.workflow('w', { [field]: value }), { code: 'invalid_field', field })
    assert.throws(() => app.workflow('w', { errors: { Key: 1 } }), { field: 'errors.Key' })
    assert.throws(() => app.task('t', { version: 2 }), { code: 'unknown_field' })
  })
})
