// One job and its journal in memory, behind the routes that a worker calls.

import assert from 'node:assert/strict'

export const RETRY_LIMIT = 3
const RETRY_DELAY_MS = 1000
/** Signals are steps of the journal too, so their numbers must differ from those in `steps`. */
const FIRST_SIGNAL_NUMBER = 10_000

const milliseconds = (duration) => Math.round(parseFloat(duration) * 1000)
const deadlineOf = ({ start_time, duration }) => (duration ? Date.parse(start_time) + milliseconds(duration) : Infinity)
const isInTime = (signal, wait) => Date.parse(signal.signal_time) < deadlineOf(wait)
const byNumber = (a, b) => a.signal_number - b.signal_number

function refusedStep({ name, result, signal_number: number, signal_time: start_time }) {
  return { kind: 'signal', name, occurrence: number, number, state: 'pending', refused: true, result, start_time }
}

/** Removes a wait's signal, and returns it. */
function takeSignal(wait) {
  const { name, result, signal_number, signal_time } = wait
  Object.assign(wait, { result: undefined, signal_number: undefined, signal_time: undefined })
  return { name, result, signal_number, signal_time }
}

export class MemoryServer {
  steps = []
  /** No wait gets one of these, unless it asks for it by number. */
  refusedSignals = []
  logs = []
  state = 'ready'
  retryCount = 0
  workflow
  #clock
  #linger
  #awaited
  #resumes = false
  #signals = []
  #signalCount = 0
  /** By the number of their call. */
  #children = []
  #onChild
  /** The `:step` with `wait` that is in flight. */
  #stepWait

  constructor(clock, onChild) {
    this.#onChild = onChild
    this.#clock = clock
  }

  fetch(leaseGeneration) {
    this.state = 'active'
    const { retryCount, steps } = this
    return {
      id: 'job',
      queue: 'q',
      leaseGeneration,
      retryCount,
      workflow: this.workflow,
      resumed: this.#resumes,
      retryLimit: RETRY_LIMIT,
      expireInMs: 900_000,
      stepCount: steps.length + this.refusedSignals.length
    }
  }

  respond(route, body) {
    if (route === 'call') return { outcome: 'found', step: this.#call(body) }
    if (route === 'job') return this.#read()
    if (route === 'children') return this.#outcomes(body)
    if (route === 'steps')
      return { steps: [...this.steps, ...this.refusedSignals.map(refusedStep)], linger: this.#linger }
    if (route === 'step')
      return { results: body.steps.map((write) => ({ outcome: 'found', step: this.#store(write) })) }
    if (route === 'wake') {
      if (!(milliseconds(this.#linger) > milliseconds(body.linger))) this.#linger = body.linger
      this.#resume()
    } else if (route !== 'report' && route !== 'touch') {
      this.#settle(route, body.jobs[0], body.terminal)
    }
    return { ids: ['job'] }
  }

  /** Resolves when a `:step` with `wait` is due for its response. */
  untilDue({ steps, wait }) {
    this.#stepWait?.end()
    const numbers = steps.map(({ number }) => number)
    if (numbers.some((number) => this.steps[number].state !== 'pending')) return undefined
    return new Promise((resolve) => {
      const end = () => {
        this.#clock.clearTimeout(timer)
        this.#stepWait = undefined
        resolve()
      }
      const timer = this.#clock.setTimeout(end, milliseconds(wait))
      this.#stepWait = { numbers, end }
    })
  }

  /** Returns a copy that no timer changes. */
  snapshot() {
    const copy = Object.assign(new MemoryServer(this.#clock), structuredClone({ ...this, isSnapshot: true }))
    copy.#children = structuredClone(this.#children)
    copy.#linger = this.#linger
    return copy
  }

  signal(name, result = this.#signalCount + 1) {
    const signal_number = FIRST_SIGNAL_NUMBER + this.#signalCount++
    this.#offer({ name, result, signal_number, signal_time: this.#time() })
  }

  log(text) {
    this.logs.push({ text, attempt: this.retryCount + 1, time: this.#time() })
  }

  fail(isTerminal) {
    this.#stepWait?.end()
    this.#resumes = false
    this.state = isTerminal || this.retryCount === RETRY_LIMIT ? 'failed' : 'ready'
    this.retryCount += 1
  }

  /** A manual retry, which repeats the failures that the handler has not received. */
  retry() {
    for (const step of this.steps) {
      if (step.order !== 0 || (step.state !== 'failed' && step.state !== 'timed_out')) continue
      Object.assign(step, { superseded: true, final: false, tries_refunded: step.tries })
    }
    this.retryCount = 0
    this.state = 'ready'
  }

  #read() {
    const { retryCount: retry_count, workflow, logs } = this
    const state = this.state === 'ready' || this.state === 'suspended' ? 'created' : this.state
    return { id: 'job', queue: 'q', state, retry_count, retry_limit: RETRY_LIMIT, expire_in: '900s', workflow, logs }
  }

  #settle(verb, { wait_for, failed_steps = [], departed }, isTerminal) {
    this.#stepWait?.end()
    if (departed) verb = 'release'
    for (const number of failed_steps) this.steps[number].superseded = !this.steps[number].final
    this.#awaited = wait_for
    this.#resumes = verb === 'release' && failed_steps.length === 0
    if (verb === 'complete') this.state = 'completed'
    else if (verb === 'fail') this.fail(isTerminal)
    else this.state = wait_for?.every((number) => this.steps[number].state === 'pending') ? 'suspended' : 'ready'
  }

  #store(write) {
    if (write.number !== undefined) return this.#amend(this.steps[write.number], write)
    this.workflow ??= write.workflow
    const found = this.#find(write)
    if (found && (!found.superseded || write.tries <= found.tries)) return found
    const reopens = found?.state === 'cancelled'
    const number = reopens || found?.kind === 'run' ? found.number : this.steps.length
    const step = { ...write, number, state: 'pending', start_time: reopens ? found.start_time : this.#time() }
    if (found?.tries_refunded) step.tries_refunded = found.tries_refunded
    this.steps[number] = step
    if (write.retry) {
      this.#endAfter(step, write.retry_delay ? milliseconds(write.retry_delay) : RETRY_DELAY_MS, {
        state: 'failed',
        superseded: true
      })
    } else if (write.kind === 'run') {
      this.#end(step, { state: write.error ? 'failed' : 'completed' })
    } else {
      for (const signal of this.#signals.splice(0)) this.#offer(signal)
      const leftMs = Math.max(Date.parse(step.start_time) + milliseconds(write.duration) - this.#clock.now(), 0)
      if (write.duration) this.#endAfter(step, leftMs, { state: write.kind === 'wait' ? 'timed_out' : 'completed' })
    }
    return step
  }

  #find(key) {
    return this.steps.findLast((step) => ['kind', 'name', 'occurrence'].every((field) => step[field] === key[field]))
  }

  /** Takes one child of each request, so that a fault can interrupt a short upload. */
  #call({ name, occurrence, total, offset, jobs, timeout, replay, workflow, started_after }) {
    this.workflow ??= workflow
    const key = { kind: 'call', name, occurrence }
    let step = this.#find(key)
    if (!step || step.superseded) {
      const number = step?.number ?? this.steps.length
      step = { ...key, number, order: 0, state: 'pending', start_time: this.#time(), call: { total, started: 0 } }
      step.started_after = started_after
      this.steps[number] = step
      if (workflow) step.replay = replay
      this.#children[number] ??= []
      if (timeout) this.#endAfter(step, milliseconds(timeout), { state: 'timed_out' })
    }
    assert.equal(offset, step.call.started)
    if (step.state === 'pending' && total > 0) this.#startChild(step, offset, jobs[0].data)
    this.#count(step)
    return step
  }

  #startChild(step, index, { site, ms, fails }) {
    const children = this.#children[step.number]
    step.call.started += 1
    if (!children[index]) this.#onChild(site)
    if (children[index]?.state === 'completed') return
    const child = { index, queue: 'children', id: site, state: 'pending' }
    children[index] = child
    const end = () => {
      if (step.state !== 'pending') return
      child.state = fails ? 'failed' : 'completed'
      child.output = fails ? { name: 'RangeError', message: site } : site
      this.#count(step)
    }
    if (ms === 0) end()
    else this.#clock.setTimeout(end, ms)
  }

  #count(step) {
    const { call, number } = step
    const children = this.#children[number]
    if (call.started < call.total || children.some(({ state }) => state === 'pending')) return
    call.failed = children.filter(({ state }) => state === 'failed').length
    this.#end(step, { state: call.failed ? 'failed' : 'completed', result: call.total === 1 ? children[0] : undefined })
  }

  #outcomes({ number, state, page_token: start = 0 }) {
    const all = this.#children[number].filter((child) => !state || child.state === 'failed')
    return { children: all.slice(start, start + 2), next_page_token: all[start + 2] && start + 2 }
  }

  #amend(step, { order, replay, cancel, refuse_signal, accept_signal }) {
    if (step.order) return step
    if (refuse_signal && !step.superseded) this.#refuseSignal(step, refuse_signal)
    if (accept_signal && !step.superseded) this.#acceptSignal(step, accept_signal)
    if (order) Object.assign(step, { order, replay: replay ?? step.replay })
    if (!cancel || step.superseded) return step
    Object.assign(step, { state: 'cancelled', superseded: true })
    if (step.signal_number) this.#offer(takeSignal(step))
    return step
  }

  /** The wait goes on as if the signal had never arrived. */
  #refuseSignal(wait, number) {
    if (wait.signal_number !== number) return
    this.refusedSignals = [...this.refusedSignals, takeSignal(wait)].sort(byNumber)
    Object.assign(wait, { state: 'pending', end_time: undefined })
    const deadline = deadlineOf(wait)
    const hasExpired = deadline <= this.#clock.now()
    const next = this.#signals.find(({ name }) => name === wait.name)
    if (next && isInTime(next, wait)) {
      this.#signals = this.#signals.filter((signal) => signal !== next)
      this.#end(wait, { ...next, state: 'completed' })
    } else if (hasExpired) {
      this.#end(wait, { state: 'timed_out' })
    }
    if (hasExpired) wait.end_time = new Date(deadline).toISOString()
  }

  /** Any other signal that the wait holds goes back in line. */
  #acceptSignal(wait, number) {
    const signal = this.refusedSignals.find(({ signal_number }) => signal_number === number)
    if (!signal || !isInTime(signal, wait)) return
    this.refusedSignals = this.refusedSignals.filter((each) => each !== signal)
    if (wait.signal_number) this.#offer(takeSignal(wait))
    const end_time = new Date(Math.min(deadlineOf(wait), this.#clock.now())).toISOString()
    Object.assign(wait, signal, { state: 'completed', end_time })
  }

  #offer(signal) {
    const wait = this.steps.find(
      ({ kind, name, state }) => kind === 'wait' && name === signal.name && state === 'pending'
    )
    if (wait) this.#end(wait, { ...signal, state: 'completed' })
    else this.#signals = [...this.#signals, signal].sort(byNumber)
  }

  #endAfter(step, delayMs, fields) {
    if (delayMs === 0) this.#end(step, fields)
    else this.#clock.setTimeout(() => this.#end(step, fields), delayMs)
  }

  #end(step, fields) {
    if (step.state !== 'pending') return
    Object.assign(step, fields, { end_time: this.#time() })
    if (this.#stepWait?.numbers.includes(step.number)) this.#stepWait.end()
    if (this.#awaited?.includes(step.number)) this.#resume()
  }

  #resume() {
    if (this.state === 'suspended') this.state = 'ready'
  }

  #time() {
    return new Date(this.#clock.now()).toISOString()
  }
}
