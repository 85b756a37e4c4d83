// The guarantee: a retry from a step reruns it and whatever the handler called after it had received that outcome, and
// nothing else. A completed step gets a new key, another keeps its key, and the job does not depart.
//
// Generated workflows run side by side on a real server. Each fails at its end, and is then retried several times: from a
// random step, or with the names of its failed steps.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import * as fc from 'fast-check'
import { TerminalError } from 'millpond'

import { useClient } from '../support/client.mjs'
import { eventually } from '../support/wait.mjs'
import { cases, DAY, interpret } from './handlers.mjs'
import { isOwnError } from './workflow-runs.mjs'

const fixture = useClient()
const scale = (ms) => (ms >= DAY / 2 ? 100 : Math.min(ms, 20))
const pause = (ms) => (ms > 0 ? setTimeout(scale(ms)) : undefined)
const retries = fc.array(fc.record({ at: fc.nat(), namesFailures: fc.constantFrom(false, false, true) }), {
  minLength: 2,
  maxLength: 2
})
const END = 'the end of the handler'
/** The refusals with which a retry of named failures may end a job. */
const OUTDATED = /it ran before a manual retry/

/** One job, with what its handler has seen and its steps have done. */
class RepairedJob {
  /** By site: the outcomes that the handler had received at each call that can have stored it, and the `retryCount`. */
  calls = new Map()
  retryCount = 0
  /** By site: the key of each try. */
  keys = new Map()
  /** The sites whose functions have started since the last retry. */
  started = new Set()
  #signalled = new Set()

  constructor(given, child) {
    this.case = { ...given, deploy: null }
    this.child = child
  }

  async handle(context, handle) {
    const seen = []
    const call = (statement, site) => {
      const called = { seen: [...seen], retryCount: this.retryCount }
      const note = () => this.calls.set(site, [...(this.calls.get(site) ?? []), called])
      if (statement.type !== 'step') note()
      const see = () => seen.push(site)
      return this.#call(context, handle, statement, site, note).then(
        (value) => see() && value,
        (error) => see() && Promise.reject(error)
      )
    }
    await interpret(this.case, {
      query: pause,
      call,
      observe: (_, promise) => promise,
      race: (_, promises) => context.race(promises),
      awaitAgain: (_, promises) => Promise.allSettled(promises)
    })
    throw new TerminalError(END)
  }

  /** Prepares for a retry. A spare signal only lets a later wait end sooner. */
  reset(discarded) {
    this.started.clear()
    this.#signalled.clear()
    this.retryCount += 1
    for (const { name } of discarded) this.calls.delete(name)
  }

  #call(context, handle, statement, site, onTry) {
    const { type, ms, signalMs, timeoutMs, children, settled, takesMs, failures, retries } = statement
    const options = { timeoutMs: timeoutMs && scale(timeoutMs) }
    if (type === 'sleep') return context.sleepFor(site, scale(ms))
    if (type === 'call') {
      const jobs = children.map((data) => this.child.prepare(data))
      return context.callAll(site, jobs, { ...options, settled })
    }
    if (type === 'wait') {
      // A job that has failed meanwhile refuses the signal, and its retry sends another.
      if (!this.#signalled.has(site)) setTimeout(scale(signalMs)).then(() => handle.sendSignal(site).catch(() => {}))
      this.#signalled.add(site)
      return context.receiveSignal(site, options)
    }
    const run = async ({ idempotencyKey }) => {
      const keys = [...(this.keys.get(site) ?? []), idempotencyKey]
      this.keys.set(site, keys)
      this.started.add(site)
      onTry()
      await pause(takesMs[0])
      if (keys.length <= failures) throw new RangeError(`try ${keys.length} of ${site}`)
    }
    return context.step(site, run, { retries })
  }
}

async function listDiscarded({ queue, id }, name) {
  const body = JSON.stringify({ from_step: name, validate_only: true })
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body }
  const response = await fetch(`${fixture.server.url}/v1/jobQueues/${queue}/jobs/${id}:repair`, request)
  const result = await response.json()
  assert.ok(response.ok, result.detail)
  return result.discarded
}

/** Returns the steps of the job once it has failed with one of the handler's own errors. */
async function untilFailed(handle, allowed) {
  const { output } = await eventually('the job fails', async () => {
    const stored = await handle.get()
    assert.doesNotMatch(stored.output?.message ?? '', /an earlier run/, 'the job has departed')
    return stored.finishTime && stored
  })
  assert.ok(output.message === END || isOwnError(output) || allowed?.test(output.message), output.message)
  return (await handle.steps()).filter(({ kind }) => kind !== 'signal')
}

/** A branch that follows a query can call its step before an outcome in one run, and after it in another. */
function checkList(job, steps, { name: from, kind, optional, order }, discarded) {
  const names = discarded.map(({ name }) => name)
  assert.ok(names.includes(from), `${from} is kept`)
  // Later runs need not have received an optional outcome.
  if (optional) return
  // A step that has run again has a new outcome, which earlier calls did not follow.
  const since = kind === 'run' ? job.calls.get(from).at(-1).retryCount : 0
  // A sleep or wait that was still open starts again too.
  const isRival = (step) => ['sleep', 'wait'].includes(step.kind) && (step.order === 0 || step.order > order)
  for (const { name } of steps.filter((step) => step.name !== from && !isRival(step))) {
    const followed = job.calls.get(name).map(({ seen, retryCount }) => retryCount >= since && seen.includes(from))
    assert.ok(followed.includes(names.includes(name)), `from ${from}, ${name} is wrongly kept or discarded: ${names}`)
  }
}

/** Retries the job, and returns the steps that must run again if the handler calls them. */
async function retry(job, handle, steps, { at, namesFailures }) {
  const failed = steps.filter(({ kind, final }) => kind === 'run' && final)
  if (namesFailures && failed.length > 0) {
    job.reset([])
    assert.ok(await handle.retry({ steps: failed.map(({ name }) => name) }))
    job.allowed = OUTDATED
    return failed
  }
  const from = steps[at % steps.length]
  const discarded = await listDiscarded(handle, from.name)
  checkList(job, steps, from, discarded)
  job.reset(discarded)
  const discard = discarded.filter((step) => step.must_be_listed).map(({ name }) => name)
  await handle.retry({ fromStep: from.name, discard })
  return discarded
}

function checkReruns(job, { steps, keys, reopened }, after) {
  for (const { name, kind, state } of steps.filter(({ kind }) => kind === 'run')) {
    const isReopened = reopened.some((step) => step.name === name)
    const stored = after.find((step) => step.name === name)
    if (state === 'completed' && !isReopened)
      assert.ok(stored && !job.started.has(name), `${kind} ${name} was not kept`)
    if (isReopened && stored?.state === 'completed') assert.ok(job.started.has(name), `${name} did not run again`)
    const [earlier, later] = [keys.get(name), job.keys.get(name).slice(keys.get(name).length)]
    for (const key of later) {
      if (state === 'completed') assert.ok(!earlier.includes(key), `${name} has completed with this key`)
      else assert.equal(key, earlier.at(-1), `the key of ${name} changed`)
    }
  }
}

test('a retry from a step reruns it and what followed its outcome, and nothing else', async () => {
  const { MILLPOND_TEST_HANDLERS = 500, MILLPOND_TEST_SEED = 1 } = process.env
  const numRuns = Math.min(Math.ceil(Number(MILLPOND_TEST_HANDLERS) / 32), 2000)
  const app = fixture.millpond
  const jobs = []
  const options = { concurrency: 1000, retryDelayMs: 10, retryBackoff: false, logFailures: false }
  const child = app.task('child', { ...options, retryLimit: 0 }, async ({ ms, fails }) => {
    await pause(ms)
    if (fails) throw new RangeError('child')
  })
  const workflow = app.workflow('generated', { ...options, retryLimit: 1 }, (index, context) =>
    jobs[index].handle(context, workflow.job(context.id))
  )
  await app.work({ onError() {} })

  async function work([given, requests]) {
    const job = new RepairedJob(given, child)
    const handle = await workflow.enqueue(jobs.push(job) - 1)
    let steps = await untilFailed(handle)
    for (const request of requests) {
      const before = { steps, keys: new Map(job.keys), reopened: await retry(job, handle, steps, request) }
      steps = await untilFailed(handle, job.allowed)
      checkReruns(job, before, steps)
    }
  }

  const explained = (each) =>
    work(each).catch((cause) => assert.fail(new Error(`${cause.message} in ${JSON.stringify(each)}`, { cause })))
  const sample = await fc.sample(fc.tuple(cases, retries), { numRuns, seed: Number(MILLPOND_TEST_SEED) })
  while (sample.length > 0) await Promise.all(sample.splice(0, 32).map(explained))
})
