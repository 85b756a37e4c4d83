// `drain` and `maxMs`. A test reaches the limit by moving the SDK's clock, so the machine's speed does not matter.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { describe, test } from 'node:test'
import { promisify } from 'node:util'
import * as fc from 'fast-check'
import { Millpond, TerminalError } from 'millpond'

import { useClock } from '../dist/base/clock.js'
import { collect, useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const fixture = useClient()
const maxMs = 600_000
const LONG = { expireInMs: 36_000_000, heartbeatMs: null, logFailures: false }
const BEFORE_FIRST_FETCH = { code: 'worker_stopped', message: /before the first fetch/ }

let skippedMs = 0
const limitTimers = new Map()
useClock({
  now: () => performance.now() + skippedMs,
  setTimeout(callback, delayMs) {
    const timer = setTimeout(callback, delayMs)
    if (delayMs > maxMs / 2 && delayMs < maxMs * 2) limitTimers.set(timer, callback)
    return timer
  },
  clearTimeout(timer) {
    limitTimers.delete(timer)
    clearTimeout(timer)
  }
})

function reachLimit() {
  skippedMs += maxMs
  for (const [timer, callback] of limitTimers) {
    clearTimeout(timer)
    setImmediate(callback)
  }
  limitTimers.clear()
}

function newApp(t, options) {
  const app = new Millpond({ url: fixture.server.url, ...options })
  t.after(() => app.close({ timeoutMs: 0 }))
  return app
}

function gate() {
  let open
  return Object.assign(new Promise((resolve) => (open = resolve)), { open })
}

async function stateOf(handle) {
  const { state, retryCount } = await handle.get()
  return `${state} ${retryCount}`
}

test('a drain works the jobs that its jobs cause, and leaves those that wait', async (t) => {
  const app = newApp(t)
  const ran = []
  const note = app.task('note', (text) => void ran.push(text))
  const failing = app.task('failing', { ...LONG, onFailure: note }, () => Promise.reject(new TerminalError('no')))
  const retried = app.task('retried', { ...LONG, retryDelayMs: 3_600_000 }, () => Promise.reject(new Error('later')))
  const parent = app.task('parent', async (_, job) => {
    await job.call('child', note.prepare('child'))
    await (await note.enqueue('awaited')).result()
    await failing.enqueue('onFailure')
    await app.sendBatch([note.prepare('member')], { final: note.prepare('final') })
    void note.enqueue('not awaited')
  })
  const handles = [await parent.enqueue(), await retried.enqueue(), await note.enqueue('x', { delayMs: 3_600_000 })]
  const listeners = process.listenerCount('SIGTERM')
  const workers = await app.work({ drain: true, maxMs })
  assert.deepEqual(ran.sort(), ['awaited', 'child', 'final', 'member', 'not awaited', 'onFailure'])
  const states = await Promise.all(handles.map(async (handle) => (await handle.get()).state))
  assert.deepEqual(states, ['completed', 'retry', 'created'])
  assert.deepEqual([process.listenerCount('SIGTERM'), limitTimers.size], [listeners, 0])
  await workers.stop()

  await app.enqueueAll(Array.from({ length: 30 }, () => note.prepare('again')))
  await Promise.all([app.work({ drain: true }), app.work({ drain: true })])
  assert.equal(ran.filter((text) => text === 'again').length, 30)
})

test('a drain works the job that takes the place of a cancelled one', async (t) => {
  const app = newApp(t)
  const task = app.task('replaced', { policy: 'singleton' }, async (cancels, job) => {
    if (cancels) await task.job(job.id).cancel()
  })
  await task.enqueue(true)
  const next = await task.enqueue(false)
  await app.work({ drain: true, onError() {} })
  assert.equal(await stateOf(next), 'completed 0')
})

test('a drain fetches again after a lost response', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const app = newApp(t, { url: proxy.url })
  const handle = await app.task('lost', () => {}).enqueue()
  let dropped = 0
  proxy.drop = ({ verbs }, body) => verbs.includes('fetch') && body.includes(handle.id) && ++dropped <= 2
  await app.work({ drain: true })
  assert.equal(await stateOf(handle), 'completed 0')
})

test('the limit lets a step and a plain handler finish, and releases a job before its next step', async (t) => {
  const app = newApp(t)
  const [ran, proceed] = [[], gate()]
  const run = (name) => (ran.push(name), proceed)
  const plain = app.task('plain', { ...LONG, concurrency: 1 }, run)
  const stepped = app.task('stepped', LONG, async (_, job) => {
    for (const name of ['one', 'two']) await job.step(name, () => run(name))
  })
  const handles = await app.enqueueAll([plain.prepare('first'), plain.prepare('second'), stepped.prepare()])
  const working = app.work({ maxMs })
  await eventually('both run', () => ran.length === 2)
  reachLimit()
  proceed.open()
  await working
  assert.deepEqual(ran.toSorted(), ['first', 'one'])
  assert.deepEqual(await Promise.all(handles.map(stateOf)), ['completed 0', 'created 0', 'created 0'])
  await app.work({ drain: true })
  assert.deepEqual(ran.toSorted(), ['first', 'one', 'second', 'two'])
})

test('a handler that outlasts the stop timeout is released, and close ends a run', async (t) => {
  const app = newApp(t)
  const started = gate()
  const handle = await app.task('outlasts', LONG, () => (started.open(), gate())).enqueue()
  const working = app.work({ maxMs, shutdownTimeoutMs: 0 })
  await started
  reachLimit()
  await working
  assert.equal(await stateOf(handle), 'created 0')

  const idle = newApp(t)
  const closed = await idle.task('closed', () => {}).enqueue()
  const waiting = idle.work({ maxMs })
  await closed.result()
  await Promise.all([waiting, idle.close()])
})

for (const options of [{ drain: true }, { maxMs }]) {
  const [name] = Object.keys(options)
  test(`with ${name}, a handler runs on in an outage, and the run rejects if that lasts`, async (t) => {
    const proxy = await startProxy(t, fixture.server.url)
    const app = newApp(t, { url: proxy.url, requestTimeoutMs: 500 })
    const [started, proceed] = [gate(), gate()]
    app.task(name, { ...LONG, concurrency: 2 }, (_, job) => (started.open(job.signal), proceed))
    await newApp(t).task(name, LONG).enqueue()
    let errorCount = 0
    let failure
    const onError = () => void (errorCount += 1)
    const working = app.work({ ...options, shutdownTimeoutMs: 0, onError }).catch((error) => (failure = error))
    const signal = await Promise.race([started, working])
    proxy.refuse = () => 503
    proxy.drop = () => true
    // Ends the watch that is in flight.
    await app
      .jobQueue(name)
      .work(() => {}, { onError() {} })
      .catch(() => {})
    for (const count of [1, 2]) {
      await eventually('the worker reports the outage', () => errorCount >= count || failure)
      skippedMs += 60_000
    }
    assert.deepEqual([signal.aborted, failure], [false, undefined])
    proceed.open()
    if (options.maxMs) reachLimit()
    else await eventually('the drain gives up', () => ((skippedMs += 60_000), failure))
    assert.equal((await working).name, 'MillpondError')
  })
}

for (const [kind, work] of Object.entries({
  tasks: (app, name, options) => app.work({ ...options, tasks: [app.task(name, LONG, () => {})] }),
  queue: (app, name, options) => app.jobQueue(name).work(() => {}, options)
})) {
  /** Starts a run whose connections are closed without a response, and returns once it has reported that. */
  async function startWithoutServer(t, name, options) {
    const proxy = await startProxy(t, fixture.server.url)
    const [app, reported] = [newApp(t, { url: proxy.url }), gate()]
    // Each try takes as long as `connect` waits.
    proxy.drop = () => ((skippedMs += 3000), true)
    const working = work(app, name, { ...options, onError: reported.open })
    assert.equal((await Promise.race([reported, working])).code, 'unreachable')
    return { app, proxy, working }
  }

  test(`${kind}: a drain waits for its server at the start`, async (t) => {
    const handle = await newApp(t).task(`late-${kind}`, LONG).enqueue()
    const { proxy, working } = await startWithoutServer(t, `late-${kind}`, { drain: true })
    proxy.drop = () => false
    await working
    assert.equal(await stateOf(handle), 'completed 0')
  })

  test(`${kind}: that wait ends after 60 s, at the limit, or with a stop`, async (t) => {
    const drain = await startWithoutServer(t, 'never', { drain: true })
    skippedMs += 60_000
    await assert.rejects(drain.working, { code: 'unreachable' })

    const limited = await startWithoutServer(t, 'never', { maxMs })
    skippedMs += 60_000
    const tries = limited.proxy.requests.length
    await eventually('without drain, it tries on', () => limited.proxy.requests.length > tries + 1)
    reachLimit()
    await assert.rejects(limited.working, { code: 'unreachable' })

    const stopped = await startWithoutServer(t, 'never', { drain: true })
    await Promise.all([stopped.working, stopped.app.close()])
  })

  test(`${kind}: a limit that passes before the first fetch fails the run`, async (t) => {
    const app = newApp(t)
    const handle = await newApp(t).task(`short-${kind}`, LONG).enqueue()
    await app.findJob(handle.id)
    const working = work(app, `short-${kind}`, { maxMs })
    reachLimit()
    await assert.rejects(working, BEFORE_FIRST_FETCH)
    assert.equal(await stateOf(handle), 'created 0')
  })
}

test("a drain also waits for an attached server's database", async (t) => {
  let tries = 0
  const database = createServer((socket) => ((tries += 1), socket.destroy()))
  await once(database.listen(0, '127.0.0.1'), 'listening')
  t.after(() => database.close())
  const app = newApp(t, { url: undefined, database: `postgres://app@127.0.0.1:${database.address().port}/app` })
  app.task('attached', () => {})
  const working = app.work({ drain: true, onError() {} })
  await Promise.race([working, eventually('it tries again', () => tries > 2)])
  skippedMs += 60_000
  await assert.rejects(working, /Connection terminated|ECONNRESET/)
})

test('a drain rejects after SIGTERM if a settlement is not confirmed', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const [app, started] = [newApp(t, { url: proxy.url }), gate()]
  await app.task('unconfirmed', LONG, () => (started.open(), gate())).enqueue()
  const working = app.work({ drain: true, shutdownTimeoutMs: 0, onError() {} })
  await started
  proxy.refuse = () => 503
  // Without a listener of the application, the signal would be raised again.
  const ignore = () => {}
  process.on('SIGTERM', ignore)
  t.after(() => process.off('SIGTERM', ignore))
  process.listeners('SIGTERM')[0]('SIGTERM')
  await assert.rejects(working, { code: 'worker_stopped', effect: 'unknown' })
})

test('an idle worker does not report success at the limit if the server has gone', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const app = newApp(t, { url: proxy.url })
  app.task('gone', () => {})
  const working = app.work({ maxMs })
  await eventually('it watches', () => proxy.requests.some(({ verbs }) => verbs.includes('watch')))
  proxy.refuse = () => 500
  reachLimit()
  await assert.rejects(working, { status: 500 })
})

test('the process exits after a run, with the client open', async () => {
  const script = `
    const app = new (await import('millpond')).Millpond()
    const handle = await app.task('exits', { schedule: '0 0 1 1 *' }, () => {}).enqueue()
    await app.work({ drain: true, maxMs: 3_600_000, healthPort: 0, healthHost: '127.0.0.1' })
    await app.work({ maxMs: 1 }).catch((error) => error.code === 'worker_stopped' || Promise.reject(error))
    console.log((await handle.get()).state, process.getActiveResourcesInfo().includes('TCPServerWrap'))`
  const env = { ...process.env, MILLPOND_URL: fixture.server.url }
  const options = { env, cwd: import.meta.dirname, timeout: DEADLINE_MS }
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], options)
  assert.equal(stdout, 'completed false\n')
})

test("a queue's workers take the same options, and bad values are refused", async (t) => {
  const queue = await fixture.newQueue()
  const ran = []
  await queue.sendAll([1, 2, 3].map((data) => ({ data })))
  const next = ({ data }) => (ran.push(data), data === 3 ? queue.send(4) : undefined)
  await (
    await queue.work(next, { drain: true })
  ).stopped
  await queue.send(5)
  await queue.workBatches((jobs) => void jobs.map(next), { batchSize: 2, drain: true })
  assert.deepEqual(ran, [1, 2, 3, 4, 5])
  await queue.send(6)
  await queue.work(reachLimit, { maxMs })
  await assert.rejects(fixture.millpond.jobQueue('missing').work(next, { drain: true }), { code: 'queue_not_found' })

  const app = newApp(t)
  app.task('refuses', () => {})
  assert.throws(() => app.task('drains', { drain: true }, () => {}), { code: 'unknown_field' })
  for (const bad of [{ drain: 1 }, ...[0, 1.5, '5', null, Infinity, 2 ** 31].map((maxMs) => ({ maxMs }))]) {
    const refusal = { code: 'invalid_field', field: Object.keys(bad)[0] }
    await assert.rejects(app.work(bad), refusal)
    await assert.rejects(queue.work(next, bad), refusal)
  }
})

/** Declares a task that interprets a list of actions. `effect` runs in each step, child and final job. */
function declareGenerated(app, prefix, concurrency, effect) {
  const options = { ...LONG, concurrency, retryLimit: 100, retryDelayMs: 0, retryBackoff: false }
  const leaf = app.task(`${prefix}-leaf`, options, effect)
  const failed = new Set()
  const failOnce = (key) => {
    if (failed.has(key)) return effect(key)
    failed.add(key)
    throw new Error('once')
  }
  const actions = {
    step: (job, key) => job.step(key, () => effect(key)),
    parallel: (job, key) => Promise.all(['a', 'b'].map((branch) => actions.step(job, key + branch))),
    sleep: (job, key) => job.sleepFor(key, 5),
    call: (job, key) => job.callAll(key, [leaf.prepare(`${key}a`), leaf.prepare(`${key}b`)]),
    fail: (job, key) => job.step(key, () => failOnce(key)),
    batch: (job, key) =>
      job.step(
        key,
        async () => void (await app.sendBatch([leaf.prepare(`${key}a`)], { final: leaf.prepare(`${key}b`) }))
      )
  }
  const main = app.task(`${prefix}-main`, options, async ({ number, program }, job) => {
    for (const [index, action] of program.entries()) await actions[action](job, `${number}.${index}`)
  })
  return { main, leaf }
}

test('over repeated runs every job completes, no step runs twice, and no stop uses a retry', async (t) => {
  const SUFFIXES = { step: [''], fail: [''], sleep: [], parallel: ['a', 'b'], call: ['a', 'b'], batch: ['a', 'b'] }
  const programs = fc.array(fc.array(fc.constantFrom(...Object.keys(SUFFIXES)), { maxLength: 4 }), {
    minLength: 1,
    maxLength: 3
  })
  // Each run reaches its limit in that effect, or with 0 while it starts.
  const limits = fc.array(fc.nat(4), { maxLength: 4 })
  let cases = 0
  const property = fc.property(
    programs,
    limits,
    fc.integer({ min: 1, max: 3 }),
    async (programs, limits, concurrency) => {
      const [app, effects, errors] = [newApp(t), [], []]
      let left
      const { main, leaf } = declareGenerated(app, `generated-${++cases}`, concurrency, (key) => {
        effects.push(key)
        if (--left === 0) reachLimit()
      })
      await leaf.enqueue('first')
      const handles = await app.enqueueAll(programs.map((program, number) => main.prepare({ number, program })))
      await eventually('every job completes', async () => {
        left = limits.shift() ?? Infinity
        const working = app.work({ drain: true, maxMs, onError: (error) => errors.push(error) })
        if (left === 0) reachLimit()
        await (left === 0 ? assert.rejects(working, BEFORE_FIRST_FETCH) : working)
        const jobs = [...(await collect(main.queue.findJobs())), ...(await collect(leaf.queue.findJobs()))]
        assert.ok(!jobs.some(({ state }) => state === 'active' || state === 'failed'))
        const isDone = jobs.every(({ state }) => state === 'completed')
        // Only a sleep makes a job wait for a time.
        if (left > 0 && !programs.flat().includes('sleep')) assert.ok(isDone, 'the drain left a job that could start')
        return isDone
      })
      const expected = programs.flatMap((program, number) =>
        program.flatMap((action, index) => SUFFIXES[action].map((suffix) => `${number}.${index}${suffix}`))
      )
      assert.deepEqual(effects.sort(), [...expected, 'first'].sort())
      const states = programs.map((program) => `completed ${program.filter((action) => action === 'fail').length}`)
      assert.deepEqual(await Promise.all(handles.map(stateOf)), states)
      assert.ok((await collect(leaf.queue.findJobs())).every(({ retryCount }) => retryCount === 0))
      assert.deepEqual(errors, [])
      await app.close()
    }
  )
  await fc.assert(property, { numRuns: Number(process.env.MILLPOND_TEST_DRAIN_RUNS ?? 2), endOnFailure: true })
})

describe('rate limits', { concurrency: true }, () => {
  for (const [name, declare] of Object.entries({
    "a queue's rate limit": () => ({ rateLimit: { max: 1, perMs: 1000 } }),
    "a group's rate limit": () => ({ groupRateLimit: { max: 1, perMs: 1000 } }),
    'a named limit': (app) => ({ limit: app.limit('drained', { max: 1, perMs: 1000 }) })
  })) {
    test(`a drain with time to spare waits for ${name}, but not for deferred jobs`, async (t) => {
      const app = newApp(t)
      const task = app.task(name.replace(/\W/g, '-'), declare(app), () => {})
      const group = { id: 'tenant' }
      const handles = await app.enqueueAll([0, 0, 300_000].map((delayMs) => task.prepare(null, { group, delayMs })))
      await app.work({ drain: true, maxMs })
      assert.deepEqual(await Promise.all(handles.map(stateOf)), ['completed 0', 'completed 0', 'created 0'])
    })
  }

  for (const [name, perMs, limits, lacks] of [
    ['ends too late', 3_600_000, { maxMs }],
    ['has no time limit to compare with', 300_000, {}],
    ['an older server does not report', 300_000, { maxMs }, 'include_limit_delay']
  ]) {
    test(`a drain leaves the jobs behind a pause that ${name}`, async (t) => {
      t.after(() => app.close({ timeoutMs: 0 }))
      const proxy = Object.assign(await startProxy(t, fixture.server.url), { lacks })
      const app = new Millpond({ url: proxy.url })
      const task = app.task(name.replace(/\W/g, '-'), { rateLimit: { max: 1, perMs } }, () => {})
      const handles = await app.enqueueAll([task.prepare(), task.prepare()])
      await app.work({ drain: true, ...limits, onError: assert.ifError })
      assert.deepEqual(await Promise.all(handles.map(stateOf)), ['completed 0', 'created 0'])
    })
  }

  for (const [name, change] of Object.entries({
    cancelled: (handle) => handle.cancel(),
    held: (_, queue) => queue.hold({ delayMs: 300_000 })
  })) {
    test(`a drain stops waiting for a rate limit once its job is ${name}`, async (t) => {
      t.after(() => app.close({ timeoutMs: 0 }))
      const proxy = await startProxy(t, fixture.server.url)
      const app = new Millpond({ url: proxy.url })
      const task = app.task(`limited-${name}`, { rateLimit: { max: 1, perMs: 300_000 } }, () => {})
      const [, waiting] = await app.enqueueAll([task.prepare(), task.prepare()])
      let changed
      proxy.delay = (_, response) => response.includes('limit_delay') && void (changed ??= change(waiting, task.queue))
      await app.work({ drain: true, maxMs })
      assert.ok(await changed)
      assert.notEqual(await stateOf(waiting), 'completed 0')
    })
  }
})
