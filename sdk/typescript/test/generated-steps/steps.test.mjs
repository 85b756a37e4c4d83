// Runs generated handlers through the real worker code, with suspensions, stops, crashes and deploys, on a manual clock.
// MILLPOND_TEST_HANDLERS sets their number, and MILLPOND_TEST_SEED the seed.

import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import * as fc from 'fast-check'

import { TerminalError } from '../../dist/base/errors.js'
import { jobKind } from '../../dist/queues/handler.js'
import { Attempt } from '../../dist/worker/attempt.js'
import { Session } from '../../dist/worker/session.js'
import { enclosingStep } from '../../dist/worker/steps/run-step.js'
import { fakeConnection, manualClock } from '../support/clock.mjs'
import { test, testInShards } from '../support/shards.mjs'
import { Checker } from './checker.mjs'
import { cases, DAY, interpret } from './handlers.mjs'
import { MemoryServer, RETRY_LIMIT } from './memory-server.mjs'

const RUNS_MAX = 200
const never = () => new Promise(() => {})
const rootOf = (error) => (error.cause ? rootOf(error.cause) : error)
const isFromCall = (error) => Boolean(error.call ?? (error.cause && isFromCall(error.cause)))
const isRefusal = (error) => /was called again after it threw/.test(error.message)
const outcomeOf = (error) => `${rootOf(error).name}: ${rootOf(error).message}`

/** A job, its server, and what the services that it calls have seen. */
class World {
  clock = manualClock()
  server = new MemoryServer(this.clock, (site) => this.checker.childCreated(site))
  tries = new Map()
  signalled = new Set()
  /** The idempotency key of each name and occurrence. */
  keys = new Map()
  events = 0
  problems = []

  constructor(given) {
    this.case = given
    this.checker = new Checker(given)
  }

  pause(ms) {
    return ms > 0 ? new Promise((resolve) => this.clock.setTimeout(resolve, ms)) : undefined
  }

  noteKey(identity, key) {
    assert.equal(key, this.keys.get(identity) ?? key, `the key of ${identity} changed`)
    this.keys.set(identity, key)
    assert.equal(new Set(this.keys.values()).size, this.keys.size, 'two steps share a key')
  }

  async workJob() {
    const { server, clock } = this
    let run
    while (server.state !== 'completed' && server.state !== 'failed') {
      if (server.state === 'ready') run = new Run(this, (run?.number ?? 0) + 1)
      assert.ok(run.number < RUNS_MAX, 'the job never ends')
      // The worker takes a turn of the event loop to suspend a job.
      await setImmediate()
      await setImmediate()
      if (this.problems.length > 0) throw this.problems[0]
      if (server.state !== 'active' && server.state !== 'suspended') continue
      if (clock.idleMs() > DAY / 1000) this.#checkIdle(run)
      clock.fireNext()
    }
    if (server.state === 'failed' && server.retryCount <= RETRY_LIMIT)
      assert.ok(run.threwFinal || run.refusal instanceof TerminalError, 'the job had retries left')
    run.state = 'over'
  }

  #checkIdle(run) {
    assert.equal(this.server.state, 'suspended', 'the job holds a worker while it waits')
    assert.deepEqual(
      [...run.unstarted].filter((site) => !run.lost.has(site)),
      [],
      'the job is suspended although it has work to do'
    )
    for (const { kind, name, state, order, superseded } of this.server.steps) {
      // A call that has won by failing gets no order until something depends on it, so that a manual retry reopens it.
      if (kind === 'call' && (state === 'failed' || state === 'timed_out') && run.hasSeen(name)) continue
      if ((kind === 'wait' || kind === 'call') && run.lost.has(name))
        assert.ok(order || superseded, `${name} has lost, but is still open`)
    }
    if (this.clock.idleMs() < Infinity) return
    assert.ok(this.case.sharesNames, 'a signal is lost')
    // A retry can have more waits of a name than there were signals.
    this.server.signal(this.server.steps.find(({ state }) => state === 'pending').name)
  }
}

/** One run of the handler, on a worker of its own. */
class Run {
  state = 'running'
  unstarted = new Set()
  lost = new Set()
  #seen = []
  #lines = []
  /** What the handler had seen when it called each child. */
  #seenBefore = new Map()
  /** By name, the site of a failure that has read its key, until a step of that name, a sleep, a wait or a call follows it. */
  #unrepeated = new Map()
  /** The keys that a failed step has read. A retry after a wait shares the key of that step. */
  #readKeys = new Set()
  #loop = { stopProgress() {}, cutOff() {}, completeWithFetch() {}, keepSlot: () => () => {}, onOutlived() {} }
  #world
  #lease

  constructor(world, number) {
    this.#world = world
    this.number = number
    const session = new Session(fakeConnection((_, path, options) => this.#request(path, options)))
    const owner = { session, queue: 'q', report() {}, timeoutMs: ({ expireInMs }) => expireInMs, loop: this.#loop }
    const kind = jobKind(session, (leased, job) => this.#handle(leased, job))
    const attempt = new Attempt(owner, kind, [world.server.fetch(String(number))], world.clock.now(), 'run')
    this.#lease = attempt.leases[0]
    world.checker.runStarted({ isResumed: this.#lease.job.resumed })
    this.#lease.reporter.log = (text) => {
      this.#lines.push(text)
      if (this.state !== 'over') world.server.log(text)
    }
  }

  query(ms) {
    return this.#world.pause(this.#world.case.sharesNames ? 0 : ms / (1 + (this.number % 3)))
  }

  call(statement, site) {
    const world = this.#world
    const { type, ms, signalMs, timeoutMs } = statement
    const name = world.case.sharesNames ? statement.name : site
    if (type === 'step') return this.observe(site, this.#step(statement, site, name))
    this.#unrepeated.clear()
    if (type === 'call') return this.observe(site, this.#callChildren(statement, site, name))
    if (type === 'sleep')
      return this.observe(
        site,
        this.job.sleepFor(name, ms).then(() => site)
      )
    if (!world.signalled.has(site)) world.clock.setTimeout(() => world.server.signal(name), signalMs)
    world.signalled.add(site)
    return this.observe(site, this.job.receiveSignal(name, { timeoutMs }))
  }

  observe(site, promise) {
    const see = (outcome) => {
      this.unstarted.delete(site)
      // A branch that has lost a `Promise.race` can get its outcome after the handler has returned, and logs it then.
      // The log closes when the worker begins to settle the job, which is before the server sees that request.
      const canLogLate = this.state === 'returned' && this.#lease.reporter !== undefined
      if (this.state !== 'running' && !canLogLate) return
      if (this.state === 'running') {
        this.#seen.push({ site, outcome })
        this.#check((checker) => checker.saw(this.#seen))
      }
      const line = `${site}: ${outcome}`
      this.job.log(line)
      const isSkipped = this.#lines.at(-1) !== line
      this.#check((checker) => checker.logged(site, line, { isResumed: this.leased.resumed, isSkipped }))
    }
    const seeError = (error) => {
      if (isRefusal(error)) {
        this.refusal ??= error
        this.#check((checker) => checker.repeatRefused(error.cause))
        throw error
      }
      if (this.state === 'running')
        this.#check(() => assert.match(outcomeOf(error), /^(RangeError|SignalTimeoutError|CallTimeoutError)/))
      see(outcomeOf(error))
      throw error
    }
    return promise.then((value) => see(JSON.stringify(value)) ?? value, seeError)
  }

  hasSeen(site) {
    return this.#seen.some((event) => event.site === site)
  }

  async race(site, promises) {
    try {
      await this.observe(site, this.job.race(promises))
    } finally {
      for (const index of promises.keys()) this.lost.add(`${site}|${index}`)
    }
  }

  awaitAgain(site, promises) {
    for (const index of promises.keys()) this.lost.delete(`${site}|${index}`)
    return Promise.allSettled(promises)
  }

  async #handle(leased, job) {
    this.leased = leased
    this.job = job
    // A stop unwinds a handler that has used only plain steps.
    await job.race([Promise.resolve()])
    try {
      await interpret(this.#world.case, this)
    } catch (error) {
      this.thrown = outcomeOf(error)
      this.threwFinal = error instanceof TerminalError || rootOf(error).isFinal || isFromCall(error)
      throw error
    } finally {
      this.unstarted.add('the end')
      if (this.state === 'running') this.state = 'returned'
    }
  }

  #step({ takesMs, failures, retries, ignoresKey }, site, name) {
    const world = this.#world
    const seen = [...this.#seen]
    if (!world.tries.has(site)) this.unstarted.add(site)
    const repeated = retries === undefined && !world.tries.has(site) && this.#unrepeated.get(name)
    this.#unrepeated.delete(name)
    const run = async (step) => {
      // The checker must know every key, but reading one changes what may follow a failure.
      const key = `${enclosingStep(this.leased).keyOccurrence}/${name}`
      if (!ignoresKey) this.#check(() => world.noteKey(key, step.idempotencyKey))
      if (repeated) this.#check((checker) => checker.repeatStarted(site, repeated))
      if (this.state === 'over') await never()
      const tries = (world.tries.get(site) ?? 0) + 1
      world.tries.set(site, tries)
      this.unstarted.delete(site)
      this.#check((checker) => checker.stepStarted(site, key, seen))
      await this.#fault()
      await world.pause(takesMs[tries % takesMs.length])
      if (tries <= failures)
        throw Object.assign(new RangeError(`try ${tries} of ${site}`), {
          site,
          key,
          isFinal: retries !== undefined,
          readKey: !ignoresKey || this.#readKeys.has(key)
        })
      return { site, tries }
    }
    const promise = this.job.step(name, run, { retries })
    const check = (outcome) => outcome.site && this.#check((checker) => checker.stepEnded(site, outcome.site))
    return promise.then(
      (value) => (check(value), value),
      (error) => {
        check(error)
        if (error.readKey) this.#readKeys.add(error.key)
        if (error.readKey && !error.isFinal) this.#unrepeated.set(name, site)
        return Promise.reject(error)
      }
    )
  }

  #callChildren({ children, settled, timeoutMs }, site, name) {
    const jobs = children.map((child, index) => ({ queue: 'children', data: { ...child, site: `${site}>${index}` } }))
    for (const { data } of jobs) this.#seenBefore.set(data.site, [...this.#seen])
    // After a retry has taken another path, a shared name can mean another call, whose length must match.
    const sized = this.#world.case.sharesNames ? `${name}${jobs.length}` : name
    const check = (origin, index) => this.#check((checker) => checker.stepEnded(`${site}>${index}`, origin))
    return this.job.callAll(sized, jobs, { settled, timeoutMs }).then(
      (results) => {
        for (const index of jobs.keys())
          check(settled ? (results[index].value ?? results[index].reason.id) : results[index], index)
        return results
      },
      (error) => {
        if (error.id) check(error.id, error.index)
        throw error
      }
    )
  }

  #respond(route, request) {
    const { server, checker, problems } = this.#world
    try {
      if (route === 'call' && request.total > 0) checker.dependOn(this.#seenBefore.get(request.jobs[0].data.site))
      return server.respond(route, request)
    } catch (error) {
      problems.push(error)
      throw error
    }
  }

  async #request(path, { json, body, query }) {
    const world = this.#world
    const { latenciesMs } = world.case
    const route = path.split(/[:/]/).at(-1)
    const request = json ? JSON.parse(json) : (body ?? { ...query, number: path.split('/').at(-2) })
    await this.#fault()
    if (request?.wait) await world.server.untilDue(request)
    const response = JSON.stringify(this.#respond(route, request))
    for (const write of request?.steps ?? []) this.#noteWrite(write)
    if (route === 'fail' && this.threwFinal) this.#check(() => assert.ok(request.terminal, 'a retry is futile'))
    if (request?.jobs?.[0]?.failed_steps) this.#noteRetry(request.jobs[0].output)
    if (['complete', 'fail', 'release'].includes(route)) this.state = 'settled'
    await world.pause(latenciesMs[world.events % latenciesMs.length])
    await this.#fault()
    return JSON.parse(response)
  }

  #noteRetry(output) {
    if (output && isRefusal(output)) this.#check((checker) => checker.retriedForRepeat(outcomeOf(output)))
    else this.#world.checker.retried(this.thrown)
  }

  #noteWrite({ result, error, order }) {
    if (result) this.#world.checker.stepStored(result.site)
    if (error?.isFinal && order) this.#world.checker.stepStored(error.site)
    // A stored failure can lead to waits, which have no function that would report it.
    if (error && order)
      this.#world.checker.dependOn(
        this.#seen.slice(0, this.#seen.findIndex(({ outcome }) => outcome === outcomeOf(error)) + 1)
      )
  }

  /** Counts a point at which the worker can stop or crash. After a crash, it never resolves. */
  #fault() {
    const world = this.#world
    if (this.state === 'settled') return undefined
    const fault = this.state !== 'over' && world.case.faults.find(({ at }) => at === world.events)
    world.events += 1
    if (fault?.type === 'stop') this.#loop.stopProgress = () => 0
    if (fault?.type === 'crash') {
      this.state = 'over'
      world.server.fail(false)
    }
    return this.state === 'over' ? never() : undefined
  }

  /** The handler must not catch what a check throws. */
  #check(check) {
    try {
      if (this.state !== 'over') check(this.#world.checker)
    } catch (error) {
      this.#world.problems.push(error)
    }
  }
}

testInShards(
  'a handler takes one path, however often its job is suspended, retried or moved',
  { file: import.meta.url, count: 500 },
  async (shard) => {
    const property = fc.property(cases, (given) => new World(given).workJob())
    await fc.assert(property, shard)
  }
)

test('a step that loses to the timeout of a call does not run again after a suspension', async () => {
  const slow = { type: 'step', takesMs: [1500], failures: 0 }
  const call = { type: 'call', children: [{ ms: DAY }], timeoutMs: 50 }
  const branches = [[{ type: 'sleep', ms: DAY }], [{ type: 'first', calls: [slow, call] }]]
  const world = new World({ body: [{ type: 'parallel', by: 'allSettled', branches }], faults: [], latenciesMs: [0] })
  await world.workJob()
  assert.equal(world.server.state, 'completed')
  assert.deepEqual([...world.tries.values()], [1])
})
