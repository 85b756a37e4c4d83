// Calls a `serve` handler as the server does, and moves the SDK's clock.

import assert from 'node:assert/strict'
import { Millpond } from 'millpond'

import { useClock } from '../../dist/base/clock.js'
import { signed } from './target.mjs'

export const maxMs = 600_000
/** Options with which a job outlasts every jump of the clock. */
export const LONG = { expireInMs: 36_000_000, heartbeatMs: null, logFailures: false }

/** Makes a call that must succeed, and returns its body. `options` are those of `signed`. */
export async function call(handler, type = 'wake', options = {}) {
  const response = await handler(signed(type, options))
  const text = await response.text()
  assert.equal(response.status, 200, text)
  return JSON.parse(text)
}

/** Starts a call, and waits until it has joined the run. */
export async function joining(handler, options) {
  const read = gate()
  const observed = (request) => {
    const body = request.body.pipeThrough(new TransformStream({ flush: () => void setImmediate(read.open) }))
    return handler(new Request(request, { body, duplex: 'half' }))
  }
  const responding = call(observed, 'wake', options)
  await read
  return { responding }
}

export async function assertRefused(responding, status, message) {
  const response = await responding
  const text = await response.text()
  assert.equal(response.status, status, text)
  assert.match(text.slice(0, 200), message)
  return text
}

export function newApp(t, options) {
  const app = new Millpond(options)
  t.after(() => app.close({ timeoutMs: 0 }))
  return app
}

export function gate() {
  const { promise, resolve } = Promise.withResolvers()
  return Object.assign(promise, { open: resolve })
}

export async function stateOf(handle) {
  const { state, retryCount } = await handle.get()
  return `${state} ${retryCount}`
}

let skippedMs = 0
let graceFactor = 1
/** The timers that have not fired, with their callbacks and times. */
const timers = new Map()
const now = () => performance.now() + skippedMs
useClock({
  now,
  setTimeout(callback, delayMs) {
    const isGrace = delayMs > 400 && delayMs < 2100
    const timer = setTimeout(() => timers.delete(timer) && callback(), isGrace ? delayMs * graceFactor : delayMs)
    timers.set(timer, { callback, delayMs, dueAt: now() + delayMs })
    return timer
  },
  clearTimeout(timer) {
    timers.delete(timer)
    clearTimeout(timer)
  }
})

/** Keeps a slow machine from outlasting the second or so that a stop allows for its last requests. */
export function stretchGracePeriods() {
  graceFactor = 30
}

/** Returns the number of timers that keep the process alive. */
export function timerCount() {
  return [...timers.keys()].filter((timer) => timer.hasRef()).length
}

/** Moves the clock, and fires the due timers that were set for over half as long. The timeouts of requests keep running. */
export function skip(durationMs) {
  skippedMs += durationMs
  for (const [timer, { callback, delayMs, dueAt }] of timers) {
    if (delayMs <= durationMs / 2 || dueAt > now() + 2) continue
    timers.delete(timer)
    clearTimeout(timer)
    setImmediate(callback)
  }
}
