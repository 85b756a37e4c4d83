// The guarantee: a check of waiting jobs runs no step and writes nothing, and reports a job exactly when resuming it departs.
//
// A generated workflow runs on a manual clock until it has waited some number of times. A changed release then checks the
// job, and resumes it. MILLPOND_TEST_HANDLERS sets the number of workflows, and MILLPOND_TEST_SEED the seed.

import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import * as fc from 'fast-check'
import { Millpond } from 'millpond'

import { jobKind } from '../../dist/queues/handler.js'
import { Attempt } from '../../dist/worker/attempt.js'
import { fakeConnection, manualClock } from '../support/clock.mjs'
import { testInShards } from '../support/shards.mjs'
import { cases, interpret } from './handlers.mjs'
import { MemoryServer } from './memory-server.mjs'

const WORKFLOW = { name: 'q', version: 1 }
const QUERY_MS_MAX = 300
const changes = fc.record({
  type: fc.constantFrom('none', 'rename', 'add', 'remove', 'children', 'throw'),
  at: fc.nat(),
  waits: fc.nat(3)
})
const unwrap = (error) => (error.message === 'wrapped' ? unwrap(error.cause) : error)

class World {
  clock = manualClock()
  server = new MemoryServer(this.clock, () => {})
  /** The sites that a release has called, with their statements. */
  sites = new Map()
  tries = new Map()
  /** The routes that were requested, and the steps that ran. */
  activity = []
  /** The message of the last run's departure. */
  departure
  /** Whether the last run has failed with the error that a release added, which the handler may have wrapped. */
  hasThrown = false
  #signalled = new Set()
  #runs = 0

  constructor(given) {
    this.case = { ...given, deploy: null }
  }

  /** Returns a client with the workflow, in which `change` applies to the call at `change.site`. */
  release(change = {}) {
    const app = Millpond.over(fakeConnection(async (_, path, options) => this.#respond(path, options)))
    app.workflow('q', { logFailures: false }, (_, job) =>
      interpret(this.case, {
        query: (ms) => this.#pause(ms),
        call: (statement, site) => this.#changedCall(job, statement, site, site === change.site && change.type),
        observe: (_, promise) => promise,
        race: (_, promises) => job.race(promises),
        awaitAgain: (_, promises) => Promise.allSettled(promises)
      })
    )
    return app
  }

  async runOnce({ registry: { session, tasks } }) {
    const loop = { stopProgress() {}, completeWithFetch() {}, keepSlot: () => () => {}, onOutlived() {} }
    const owner = { session, queue: 'q', report() {}, timeoutMs: ({ expireInMs }) => expireInMs, loop }
    const kind = jobKind(session, (...run) => tasks.get('q').attempt({}, ...run))
    const leased = { ...this.server.fetch(String(++this.#runs)), originalRetryLimit: 1 }
    await this.settle(new Attempt(owner, kind, [leased], this.clock.now(), 'run').settled)
  }

  /** Moves the clock until the promise has resolved. */
  async settle(promise) {
    let isSettled = false
    const settling = promise.finally(() => (isSettled = true))
    for (;;) {
      await setImmediate()
      await setImmediate()
      if (isSettled) return settling
      assert.ok(this.clock.idleMs() < Infinity, 'it waits for nothing')
      this.clock.fireNext()
    }
  }

  /** Checks a copy of the job, so that the timers of its sleeps and children change nothing meanwhile. */
  async check(app) {
    const { server } = this
    this.server = server.snapshot()
    this.activity = []
    const before = JSON.stringify(this.server)
    const report = await this.settle(app.checkWaitingJobs())
    assert.equal(JSON.stringify(this.server), before)
    assert.deepEqual(
      this.activity.filter((each) => !['sampleWaiting', 'job', 'steps', 'children'].includes(each)),
      []
    )
    this.server = server
    return report
  }

  #respond(path, { json, body, query }) {
    const route = path.split(/[:/]/).at(-1)
    const request = json ? JSON.parse(json) : (body ?? { ...query, number: path.split('/').at(-2) })
    this.activity.push(route)
    if (route === 'fail' && request.jobs[0].departed) this.departure = request.jobs[0].output.message
    if (route === 'fail') this.hasThrown = unwrap(request.jobs[0].output).message === 'a new bug'
    if (route !== 'sampleWaiting') return JSON.parse(JSON.stringify(this.server.respond(route, request)))
    return {
      jobs: [{ queue: 'q', id: 'job', workflow: WORKFLOW }],
      workflows: [{ ...WORKFLOW, waiting_count: 1 }],
      missing: []
    }
  }

  #changedCall(job, statement, site, change) {
    this.sites.set(site, statement)
    const call = (name = site, fields) => this.#call(job, { ...statement, ...fields }, name)
    if (change === 'rename') return call(`${site} renamed`)
    if (change === 'add') return job.step('added', () => void this.activity.push('added')).then(() => call())
    if (change === 'throw') return Promise.all([call(), Promise.reject(new Error('a new bug'))])
    if (change === 'remove') return Promise.resolve()
    if (change === 'children') return call(site, { children: [...statement.children, { ms: 0 }] })
    return call()
  }

  #call(job, { type, ms, signalMs, timeoutMs, children, settled, takesMs, failures, retries }, name) {
    if (type === 'sleep') return job.sleepFor(name, ms)
    if (type === 'call') {
      const jobs = children.map((child) => ({ queue: 'children', data: { ...child, site: name } }))
      return job.callAll(name, jobs, { timeoutMs, settled })
    }
    if (type === 'wait') {
      const { server } = this
      if (!this.#signalled.has(name) && !server.isSnapshot) this.clock.setTimeout(() => server.signal(name), signalMs)
      if (!server.isSnapshot) this.#signalled.add(name)
      return job.receiveSignal(name, { timeoutMs })
    }
    const run = async () => {
      this.activity.push(name)
      this.tries.set(name, (this.tries.get(name) ?? 0) + 1)
      await this.#pause(takesMs[0])
      if (this.tries.get(name) <= failures) throw new RangeError(name)
    }
    return job.step(name, run, { retries })
  }

  #pause(ms) {
    return ms > 0 ? new Promise((resolve) => this.clock.setTimeout(resolve, ms)) : undefined
  }
}

/** Returns the kind of the job's problem, `sound`, or nothing if the job never waits. */
async function checkAndResume(given, { type, at, waits }) {
  let world
  // A job that ends too early is run again, up to its last wait.
  for (let runs = waits + 1; runs > 0 && !world; runs--) world = await runUntilWaiting(given, runs)
  if (!world) return undefined
  const sites = [...world.sites].filter(([, statement]) => type !== 'children' || statement.type === 'call')
  const app = world.release({ type, site: sites[at % sites.length]?.[0] })
  // Half of the jobs are checked when their wait has ended, but no worker has resumed them.
  while (at % 2 && world.server.state === 'suspended') world.clock.fireNext()
  const { checked, problems } = await world.check(app)
  await world.runOnce(app)
  assert.equal(checked, 1)
  // A run can also reach the error after the last stored outcome, where a check stops.
  const isError = world.hasThrown && problems.length > 0
  assert.deepEqual(
    problems.map(({ kind }) => kind),
    world.departure ? ['departure'] : isError ? ['error'] : [],
    world.departure ?? problems[0]?.message
  )
  if (world.departure) assert.ok(world.departure.includes(JSON.stringify(problems[0].step)), world.departure)
  if (type === 'none') assert.equal(world.departure, undefined)
  return problems[0]?.kind ?? 'sound'
}

async function runUntilWaiting(given, runs) {
  const world = new World(given)
  const app = world.release()
  for (let run = 0; run < runs; run++) {
    while (world.server.state === 'suspended') world.clock.fireNext()
    await world.runOnce(app)
    if (world.server.state === 'completed' || world.server.state === 'failed') return undefined
  }
  // A branch that was in a query when the job was suspended wakes it.
  await world.clock.advance(QUERY_MS_MAX)
  return world
}

testInShards(
  'a check reports a job exactly when resuming it departs, or for an error that it throws, and changes nothing',
  { file: import.meta.url, count: 150 },
  async (shard) => {
    const verdicts = new Set()
    const property = fc.property(cases, changes, async (given, change) => {
      verdicts.add(await checkAndResume(given, change))
    })
    await fc.assert(property, shard)
    assert.ok(['departure', 'error', 'sound'].every((verdict) => verdicts.has(verdict)))
  }
)
