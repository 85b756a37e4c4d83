// Runs the same queue handlers in the host and in workerd, and compares what happens to each message.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'

import { startHost } from '../../dist/app/host/host.js'
import { connect } from '../../dist/http/connection.js'
import { startMock } from '../support/mock.mjs'
import { temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { Capture, projectDirectory } from './host-support.mjs'

const CALLS = ['ack', 'retry', 'retry with delay', 'ackAll', 'retryAll', 'retryAll with delay']
const ENDINGS = ['return', 'throw', 'reject in waitUntil', 'throw, then call in waitUntil']
const CALLS_MAX = 3
const IDS = ['called', 'other']

/** Makes the calls that the first message's body lists. Each position has its own delay, and the first is 0. */
function queue(batch, env, ctx) {
  const [message] = batch.messages
  const { calls, ending } = message.body
  function call() {
    for (const [index, text] of calls.entries()) {
      const [name, withDelay] = text.split(' ')
      const target = name.endsWith('All') ? batch : message
      target[name](withDelay && { delaySeconds: index * 10.25 })
    }
  }
  if (ending === 'throw, then call in waitUntil')
    ctx.waitUntil(new Promise((resolve) => setTimeout(resolve)).then(call))
  else call()
  if (ending.startsWith('throw')) throw new Error('thrown')
  if (ending === 'reject in waitUntil') ctx.waitUntil(Promise.reject(new Error('rejected')))
}
const BUNDLE = `export default { queue: ${queue} }`

const WORKERD_CONFIG = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (services = [
  (name = "driver", worker = (
    modules = [(name = "driver.js", esModule = embed "driver.js")],
    compatibilityDate = "2026-12-01",
    compatibilityFlags = ["service_binding_extra_handlers"],
    bindings = [(name = "APP", service = "app")])),
  (name = "app", worker = (
    modules = [(name = "app.js", esModule = embed "app.js")],
    compatibilityDate = "2026-12-01")),
  (name = "internet", network = (allow = []))
]);`

async function drive(env, cases, ids) {
  for (const body of cases) {
    const messages = ids.map((id) => ({ id, timestamp: new Date(), attempts: 1, body }))
    console.log(`result ${JSON.stringify(await env.APP.queue('jobs', messages))}`)
  }
}

function sequences(length) {
  return length === 0 ? [[]] : [[], ...CALLS.flatMap((call) => sequences(length - 1).map((rest) => [call, ...rest]))]
}

const retry = (delay) => (delay === undefined ? 'retry' : `retry in ${delay}`)

/** `workerd test` calls the driver's `test` handler and opens no socket. */
async function inWorkerd(cases) {
  const directory = temporaryDirectory()
  const driver = `export default { test: (_, env) => (${drive})(env, ...${JSON.stringify([cases, IDS])}) }`
  const files = { 'config.capnp': WORKERD_CONFIG, 'app.js': BUNDLE, 'driver.js': driver }
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
  const binary = createRequire(import.meta.url)('workerd').default
  const { stdout } = await promisify(execFile)(binary, ['test', '--experimental', 'config.capnp', 'driver'], {
    cwd: directory,
    maxBuffer: Infinity
  })
  return [...stdout.matchAll(/^result (.*)$/gm)].map(([, json]) => {
    const { outcome, ackAll, retryBatch, explicitAcks, retryMessages } = JSON.parse(json)
    const seconds = (delay) => (delay === undefined ? undefined : `${delay}s`)
    const messages = IDS.map((id) => {
      const own = retryMessages.find(({ msgId }) => msgId === id)
      if (explicitAcks.includes(id)) return 'ack'
      if (own || retryBatch.retry) return retry(seconds(own?.delaySeconds ?? retryBatch.delaySeconds))
      return ackAll || outcome === 'ok' ? 'ack' : 'retry'
    })
    return { outcome: { ok: 'ok', exception: 'failed' }[outcome], messages }
  })
}

/** A mock server leases one batch for each case, because only a settle request shows the delays exactly. */
async function inHost(t, cases) {
  const consumers = [{ queue: 'jobs', max_concurrency: 2 }]
  const version = { version: 1, name: 'app', digest: '0', producers: [], consumers }
  const results = []
  let [leased, settled] = [0, 0]
  const mock = await startMock(t, ({ url, body }) => {
    if (url === '/v1/app') return { version }
    if (url === '/v1/app/versions/1') return { ...version, bundle: BUNDLE }
    if (url.startsWith('/v1/jobSchedules')) return { schedules: [] }
    if (url.endsWith(':watch')) {
      if (body.queues.length === 0) return { ready: [] }
      return body.queues[0].max_jobs > 0 && leased < cases.length ? { ready: [0] } : undefined
    }
    if (url.endsWith(':lease')) {
      if (leased === cases.length) return { current_version: 1, messages: [] }
      const messages = IDS.map((id) => ({ id, send_time: new Date(), attempts: 1, json: cases[leased] }))
      const batch = { queue: 'jobs', batch: leased++, lease_generation: '1' }
      return { current_version: 1, batch, timeout: '30s', messages }
    }
    const messages = IDS.map((id) => {
      const own = body.retries.find((retried) => retried.id === id)
      if (own) return retry(own.delay)
      return body.acks.includes(id) || body.outcome === 'ok' ? 'ack' : 'retry'
    })
    const batch = Number(/batches\/(\d+):settle$/.exec(url)[1])
    results[batch] = { outcome: body.outcome, messages }
    settled += 1
    return { queue: 'jobs', batch }
  })
  const connection = await connect({ url: mock.url })
  const options = { connection, directory: projectDirectory(), listen: '127.0.0.1:0', stderr: new Capture() }
  const host = await startHost(options)
  try {
    await eventually('all batches are settled', () => settled === cases.length)
  } finally {
    await host.stop()
    await connection.close()
  }
  return results
}

test('every order of ack and retry calls decides each message as in workerd', async (t) => {
  const cases = sequences(CALLS_MAX).flatMap((calls) => ENDINGS.map((ending) => ({ calls, ending })))
  const [expected, actual] = await Promise.all([inWorkerd(cases), inHost(t, cases)])

  assert.equal(expected.length, 1036)
  for (const [index, handler] of cases.entries()) {
    assert.deepEqual({ ...handler, ...actual[index] }, { ...handler, ...expected[index] })
  }
  const seen = new Set(expected.flatMap(({ messages }) => messages))
  assert.deepEqual([...seen].sort(), ['ack', 'retry', 'retry in 0s', 'retry in 10s', 'retry in 20s'])
})
