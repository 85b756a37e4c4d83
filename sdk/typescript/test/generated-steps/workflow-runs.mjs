// Makes the calls of a generated workflow, and checks what its runs see and start. It works on any server and clock.

import assert from 'node:assert/strict'

import { Checker } from './checker.mjs'
import { interpret } from './handlers.mjs'

export const RETRIES = 2
/** The data of a signal that a schema refuses. */
export const INVALID = 'invalid'
const never = () => new Promise(() => {})
const isRacing = (site) => /\|\d+$/.test(site)
const outcomeOf = (error) =>
  error.message === 'wrapped' ? outcomeOf(error.cause) : `${error.name}: ${error.cause?.message ?? error.message}`

/** Returns whether a job has failed with one of the handler's errors, and not with a refusal. */
export function isOwnError(output) {
  return /^(try \d+ of|wrapped$|call "[^"]*"(: job| \(| timed out)|the wait for signal)/.test(output?.message)
}

/** One job, and what the services that it calls have seen. `host` has `scale(ms)`, `pause(ms)`, `signal(name, ms, data)` and `child(data)`. */
export class WorkflowJob {
  problems = []
  tries = new Map()
  signalled = new Set()
  /** The failures that the handler had received, and the job's crashes, at each step's first try. */
  firstTries = new Map()
  crashes = 0
  manualRetries = 0
  runs = 0

  constructor(given, host) {
    this.case = { ...given, sharesNames: false, deploy: null }
    this.host = host
    this.checker = new Checker(this.case)
  }
}

/** One run of the handler. `change` is the site whose name or children a deploy has changed. */
export class WorkflowRun {
  isOver = false
  #job
  #context
  #change
  #fault
  #seen = []
  /** What the handler had seen when it called each site. */
  #seenBefore = new Map()
  #running = new Set()
  #lost = new Set()
  #failuresSeen = 0

  constructor(job, { change, fault }) {
    this.#job = job
    this.#change = change
    this.#fault = fault
    this.number = ++job.runs
  }

  handle(context) {
    this.#context = context
    return interpret(this.#job.case, this).finally(() => (this.hasEnded = true))
  }

  query(ms) {
    return this.#job.host.pause(ms / (1 + (this.number % 3)))
  }

  call(statement, site) {
    const { type, ms, timeoutMs, children, settled } = statement
    const context = this.#context
    const { host } = this.#job
    const isChanged = site === this.#change
    const name = isChanged && !children?.length ? `${site} renamed` : site
    this.#seenBefore.set(site, [...this.#seen])
    if (type === 'step') return this.observe(site, this.#step(statement, site, name))
    if (type === 'sleep') return this.observe(site, context.sleepFor(name, host.scale(ms)))
    const options = { timeoutMs: timeoutMs && host.scale(timeoutMs) }
    if (type === 'call') {
      const jobs = children.map((child, index) => host.child({ ...child, site: `${site}>${index}`, isChanged }))
      const results = context.callAll(name, jobs, { ...options, settled })
      // A child's ID is in its error.
      return this.observe(
        site,
        results.then(
          (all) => all.map((each) => each.status ?? each),
          (error) => this.#noteFailure(site, error)
        )
      )
    }
    return this.observe(site, this.#wait(statement, site, name, options))
  }

  observe(site, promise) {
    const see = (outcome) => {
      if (this.hasEnded) return
      this.#seen.push({ site, outcome })
      this.check((checker) => checker.saw(this.#seen))
    }
    const seeError = (error) => {
      this.check(() => assert.match(outcomeOf(error), /^(Range|Call|SignalTimeout|CallTimeout)Error: /))
      see(outcomeOf(error))
      throw error
    }
    return promise.then((value) => see(JSON.stringify(value)) ?? value, seeError)
  }

  async race(site, promises) {
    try {
      await this.observe(site, this.#context.race(promises))
    } finally {
      for (const index of promises.keys()) this.#lost.add(`${site}|${index}`)
    }
  }

  awaitAgain(site, promises) {
    for (const index of promises.keys()) this.#lost.delete(`${site}|${index}`)
    return Promise.allSettled(promises)
  }

  /** Notes that the server has got a new sleep, wait or call. */
  noteStarted(site) {
    this.check((checker) => {
      assert.equal(this.#change, undefined, `${site} started in a changed release`)
      checker.dependOn(this.#seenBefore.get(site))
    })
  }

  /** The handler must not catch what a check throws. */
  check(check) {
    try {
      if (!this.isOver) check(this.#job.checker)
    } catch (error) {
      this.#job.problems.push(error)
    }
  }

  #noteFailure(site, error) {
    if (error.name === 'CallTimeoutError') return Promise.reject(error)
    this.#failuresSeen += 1
    const running = [...this.#running].filter((each) => !this.#lost.has(each))
    this.check(() => assert.deepEqual(running, [], `${site} failed beside them`))
    return Promise.reject(error)
  }

  #wait({ signalMs, schema }, site, name, options) {
    const { host, signalled } = this.#job
    if (!signalled.has(site)) {
      for (const ms of schema?.invalidMs ?? []) host.signal(site, ms, INVALID)
      host.signal(site, signalMs)
    }
    signalled.add(site)
    if (!schema) return this.#context.receiveSignal(name, options)
    const accepts = (value) => value !== INVALID || this.number >= schema.acceptsFromRun
    const verdict = (value) => (accepts(value) ? { value } : { issues: [{ message: 'is invalid' }] })
    const slowVerdict = (value) => Promise.resolve(host.pause(schema.takesMs)).then(() => verdict(value))
    const validate = schema.takesMs === undefined ? verdict : slowVerdict
    const standard = { '~standard': { version: 1, vendor: 'test', validate } }
    return this.#context.receiveSignal(name, { ...options, schema: standard }).then((value) => {
      this.check(() => assert.ok(accepts(value), `${site} got a signal that its schema refuses`))
      return value
    })
  }

  #step({ takesMs, failures, retries, queryMs }, site, name) {
    const job = this.#job
    const run = async ({ idempotencyKey }) => {
      if (this.isOver) await never()
      const tries = (job.tries.get(site) ?? 0) + 1
      job.tries.set(site, tries)
      this.check((checker) => {
        assert.equal(this.#change, undefined, `${site} started in a changed release`)
        checker.stepStarted(site, idempotencyKey, this.#seenBefore.get(site))
        // The loser of a race can be aborted, and be awaited again later.
        if (isRacing(site)) return
        assert.ok(
          tries <= ((retries ?? RETRIES) + 1) * (job.manualRetries + 1) + job.crashes,
          `${site} has too many tries`
        )
        // A crash leaves no record of its try, so no failure can wait for a branch that is still in its query.
        const mayBeUnknown = queryMs > 0 && job.crashes > job.firstTries.get(site)?.crashes
        if (tries === 1 || mayBeUnknown)
          job.firstTries.set(site, { failures: this.#failuresSeen, crashes: job.crashes })
        const expected = job.firstTries.get(site).failures
        assert.equal(this.#failuresSeen, expected, `${site} was tried after another step's failure`)
      })
      this.#running.add(site)
      await this.#fault()
      await job.host.pause(takesMs[tries % takesMs.length])
      if (this.isOver) await never()
      this.#running.delete(site)
      if (tries <= failures)
        throw Object.assign(new RangeError(`try ${tries} of ${site}`), { site, at: new Date(tries) })
      return { site, at: new Date(tries) }
    }
    const check = (outcome) =>
      this.check((checker) => {
        checker.stepEnded(site, outcome.site)
        assert.ok(outcome.at instanceof Date)
        if (!(outcome instanceof Error)) checker.stepStored(site)
      })
    const checkFailure = (error) => check(error) ?? this.#noteFailure(site, error)
    return this.#context.step(name, run, { retries }).then((value) => check(value) ?? value, checkFailure)
  }
}
