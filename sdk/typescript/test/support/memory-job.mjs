// One workflow's job, run by the real worker code on a manual clock and a journal in memory.

import { jobKind } from '../../dist/queues/handler.js'
import { Attempt } from '../../dist/worker/attempt.js'
import { Session } from '../../dist/worker/session.js'
import { MemoryServer } from '../generated-steps/memory-server.mjs'
import { fakeConnection, manualClock } from './clock.mjs'

/** Returns a child that takes `ms`, and whose result is `site`. */
export const child = (site, ms) => ({ queue: 'children', data: { site, ms } })

export class MemoryJob {
  /** Each has its `route`, which is `step_wait` for a `:step` with `wait`, its `body` and its `signal`. */
  requests = []
  /** Can delay a request, or throw in place of the server. */
  before = () => {}
  untilDue = (body) => this.server.untilDue(body)
  declinesWaits = false
  loop = { stopProgress() {}, cutOff() {}, completeWithFetch() {}, keepSlot: () => () => {}, onOutlived() {} }
  #session
  /** The jobs of the client, by their queues. */
  #jobs
  #queue

  /** With `sibling`, the job shares that one's clock and client. */
  constructor(sibling) {
    const request = (_, path, options) => this.#jobs.get(path.split(/[:/]/)[2]).#request(path, options)
    this.clock = sibling?.clock ?? manualClock()
    this.server = new MemoryServer(this.clock, () => {})
    this.#session = sibling ? sibling.#session : new Session(fakeConnection(request))
    this.#jobs = sibling ? sibling.#jobs : new Map()
    this.#queue = sibling ? `q${this.#jobs.size}` : 'q'
    this.#jobs.set(this.#queue, this)
  }

  count = (route) => this.requests.filter((request) => request.route === route).length
  pause = (ms) => new Promise((resolve) => this.clock.setTimeout(resolve, ms))

  /** Starts a run. */
  start(handler, timeoutMs = 900_000) {
    const workflow = { name: 'q', version: 1, handles: { describe() {} }, isUnderTest: false }
    const kind = jobKind(this.#session, (_, context, steps) => {
      steps.configure({ workflow })
      return steps.enterWorkflow(() => handler(context))
    })
    const queue = this.#queue
    const owner = { session: this.#session, queue, report() {}, timeoutMs: () => timeoutMs, loop: this.loop }
    new Attempt(owner, kind, [{ ...this.server.fetch('1'), queue }], this.clock.now(), 'run')
  }

  /** Moves the clock, and leaves the worker the turns of the event loop in which it suspends a job. */
  async advance(ms) {
    for (const stepMs of [0, 0, ms, 0, 0]) await this.clock.advance(stepMs)
  }

  async #request(path, { json, signal, ...options }) {
    const verb = path.split(/[:/]/).at(-1)
    const body = json ? JSON.parse(json) : options.body
    const route = body?.wait ? 'step_wait' : verb
    this.requests.push({ route, body, signal })
    await this.before(route)
    const isDeclined = route === 'step_wait' && this.declinesWaits
    if (route === 'step_wait' && !isDeclined) await this.untilDue(body)
    const response = JSON.parse(JSON.stringify(this.server.respond(verb, body)))
    return isDeclined ? { ...response, wait_declined: true } : response
  }
}
