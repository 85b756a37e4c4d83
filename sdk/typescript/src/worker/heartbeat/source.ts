/**
 * The program of the heartbeat thread. It is text, because a bundle has no separate file to load, and because bundlers
 * and coverage tools add references to their own variables to the source of a function.
 *
 * The thread pings the event loop while there are leases. It reads the table and sends heartbeats only while a ping is
 * unanswered. A lease's schedule outlasts a stall, because a brief gap may be too short for the worker's own heartbeat.
 * It cannot know the jobs of a fetch whose response is unread, so it abandons the fetch before their leases expire.
 */

import type { Route } from '../../http/connection.js'
import { RETRY_MS, TRY_TIMEOUT_MS } from '../../http/retry.js'
import { JOBS_PER_REQUEST } from '../../wire/request-limits.js'
import { FETCHES, HEARTBEAT_MS, SERIAL, SLOT_WORDS, TEXT, TEXT_LENGTH, type Page } from './table.js'

/** The time between pings, and so the time in which the event loop must answer one. */
const TICK_MS = 50
/**
 * The share of a heartbeat from a lease's first stall to its first touch. It is small, because half of the heartbeat
 * can have passed when a handler starts.
 */
const FIRST_TOUCH_SHARE = 0.1
/** The share of a lease from a fetch's first stall until it is abandoned. Half can have passed before the stall. */
const ABANDON_SHARE = 0.25
const TOUCH_TIMEOUT_MIN_MS = 1000

export interface ThreadData extends Pick<Route, 'origin' | 'ca' | 'prefix' | 'headers'> {
  socketPath: string | undefined
  pages: Page[]
  size: Int32Array
  /** One word, which the thread sets with each ping and the event loop clears. */
  pinged: Int32Array
}

/** A message to the thread. */
export type Update = { page: Page } | { socketPath: string | undefined }

export const SOURCE = `
const { parentPort, workerData } = require('node:worker_threads')
const { origin, ca, prefix, headers, pages, size, pinged } = workerData
const http = require(origin.startsWith('https:') ? 'node:https' : 'node:http')
const agent = new http.Agent({ keepAlive: true, timeout: ${TRY_TIMEOUT_MS}, ca })
let { socketPath } = workerData

parentPort.on('message', (update) => {
  if (update.page) pages.push(update.page)
  else socketPath = update.socketPath
})
setInterval(() => {
  if (Atomics.load(size, 0) === 0) return
  if (Atomics.exchange(pinged, 0, 1) === 0) parentPort.postMessage('ping')
  else touchDueLeases()
}, ${TICK_MS})
parentPort.postMessage('ready')

function touchDueLeases() {
  const now = performance.now()
  const batches = new Map()
  for (const page of pages) {
    for (let start = 0; start < page.words.length; start += ${SLOT_WORDS}) {
      const lease = leaseAt(page, start, now)
      if (!lease || lease.dueAt > now) continue
      if (page.queue === '${FETCHES}') abandon(page.words, start, lease, now)
      else if (batches.has(page.queue)) batches.get(page.queue).push(lease)
      else batches.set(page.queue, [lease])
    }
  }
  for (const [queue, leases] of batches) {
    while (leases.length > 0) touch(queue, leases.splice(0, ${JOBS_PER_REQUEST}), now)
  }
}

function leaseAt(page, start, now) {
  const { words } = page
  const serial = Math.abs(Atomics.load(words, start + ${SERIAL}))
  if (serial === 0) return undefined
  const known = (page.leases ??= new Map()).get(start)
  if (known?.serial === serial) return known
  const heartbeatMs = words[start + ${HEARTBEAT_MS}]
  const text = Buffer.from(words.buffer, (start + ${TEXT}) * 4, words[start + ${TEXT_LENGTH}]).toString('latin1')
  if (Math.abs(Atomics.load(words, start + ${SERIAL})) !== serial) return undefined
  const [id, lease_generation] = text.split(' ')
  const share = page.queue === '${FETCHES}' ? ${ABANDON_SHARE} : ${FIRST_TOUCH_SHARE}
  const lease = { serial, heartbeatMs, job: { id, lease_generation }, dueAt: now + heartbeatMs * share }
  page.leases.set(start, lease)
  return lease
}

async function touch(queue, leases, sentAt) {
  for (const lease of leases) lease.dueAt = Infinity
  const intervalMs = Math.min(...leases.map((lease) => lease.heartbeatMs)) / 3
  const timeoutMs = Math.min(Math.max(Math.ceil(intervalMs), ${TOUCH_TIMEOUT_MIN_MS}), ${TRY_TIMEOUT_MS})
  try {
    const path = '/jobQueues/' + encodeURIComponent(queue) + ':touch'
    const held = new Set(await post(path, { jobs: leases.map((lease) => lease.job) }, 'ids', timeoutMs))
    // A lease that the server refused has ended, and is never due again.
    for (const lease of leases) if (held.has(lease.job.id)) lease.dueAt = sentAt + lease.heartbeatMs / 3
  } catch {
    // The worker's own heartbeats report a lasting failure once the event loop runs.
    for (const lease of leases) lease.dueAt = sentAt + ${RETRY_MS}
  }
}

async function abandon(words, start, fetch, sentAt) {
  // Either this or the event loop's removal of the slot comes first, and decides whether the jobs start.
  if (Math.abs(Atomics.compareExchange(words, start + ${SERIAL}, fetch.serial, -fetch.serial)) !== fetch.serial) return
  fetch.dueAt = Infinity
  const input = { worker_id: fetch.job.id, fetch_numbers: [Number(fetch.job.lease_generation)] }
  try {
    await post('/workers:abandon', input, 'released_count', ${TOUCH_TIMEOUT_MIN_MS})
  } catch {
    fetch.dueAt = sentAt + ${RETRY_MS}
  }
}

async function post(route, input, field, timeoutMs) {
  const path = prefix + route
  const options = { method: 'POST', path, headers, agent, socketPath, signal: AbortSignal.timeout(timeoutMs) }
  const response = await new Promise((resolve, reject) => {
    http.request(origin, options, resolve).on('error', reject).end(JSON.stringify(input))
  })
  let body = ''
  for await (const chunk of response) body += chunk
  const result = JSON.parse(body)[field]
  if (result === undefined) throw new Error('status ' + response.statusCode)
  return result
}
`
