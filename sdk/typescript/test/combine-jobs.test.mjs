// The calls and step listings of concurrent jobs share requests, and each behaves as if it had its own.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { Millpond } from 'millpond'

import { codecOf, SECRET } from './codec/support.mjs'
import { startSecuredServer } from './support/keys.mjs'
import { startProxy } from './support/proxy.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const INPUTS = [0, 1, 2, 3].map((number) => `${SECRET}-${number}`)
const OUTPUTS = INPUTS.map((input) => [`step ${input}`, `child ${input}`, `child child ${input}`])
const WAIT = { timeoutMs: DEADLINE_MS }

let server
let setUpCount = 0
before(async () => (server = await startSecuredServer()))
after(() => server.stop())

const isCombined = ({ url }) => url.endsWith('/jobs:combine')
const callsOf = (request) => (isCombined(request) ? JSON.parse(request.body).calls : [])
const combined = (proxy, verb) => proxy.requests.flatMap(callsOf).filter((call) => call.verb === verb)
const separate = (proxy, route) => proxy.requests.filter(({ url }) => route.test(url))

/**
 * Sends a parent for each input, which stores a step and calls two children in turn. Each round runs all parents from
 * one fetch, and then their children. The parent of `strayInput` calls a queue that a narrow key lacks.
 */
async function setUp(t, { codec, isNarrow, strayInput } = {}) {
  const [name, childName, strayName] = ['parent', 'child', 'stray'].map((role) => `${role}-${++setUpCount}`)
  const apiKey = isNarrow ? await server.createKey({ role: 'worker', queues: [name, childName] }) : server.adminKey
  t.after(() => Promise.all([app.close({ timeoutMs: 0 }), admin.close({ timeoutMs: 0 })]))
  const proxy = await startProxy(t, server.url)
  const app = new Millpond({ url: proxy.url, apiKey, codec })
  const admin = new Millpond({ url: server.url, apiKey: server.adminKey, codec })
  for (const queue of [childName, strayName]) await admin.jobQueue(queue).create()
  const gathered = Promise.withResolvers()
  let arrivalCount = 0
  const options = { concurrency: INPUTS.length, retryLimit: 0, logFailures: false }
  const parent = app.workflow(name, options, async (input, job) => {
    const stored = await job.step('first', () => `step ${input}`)
    if (++arrivalCount === INPUTS.length) gathered.resolve()
    await gathered.promise
    const first = await job.call('one', { queue: input === strayInput ? strayName : childName, data: input })
    return [stored, first, await job.call('two', { queue: childName, data: first })]
  })
  const handles = []
  for (const input of INPUTS) handles.push(await parent.enqueue(input))
  const [parents, children] = [name, childName].map((name) => admin.jobQueue(name))

  async function runRound() {
    const workers = await app.work({ tasks: [parent], handleSignals: false, onError() {} })
    await eventually('each parent is suspended or has ended', async () => {
      const { readyCount, activeCount } = (await parents.get()).status
      return readyCount + activeCount === 0
    })
    await workers.stop()
    for (const job of await children.fetch({ maxJobs: INPUTS.length }))
      await children.complete([job], { output: `child ${job.data}` })
  }
  const outcomes = () => Promise.all(handles.map((handle) => handle.result(WAIT).catch((error) => error)))
  return { proxy, app, names: [name, childName], runRound, outcomes }
}

const CLIENTS = {
  'an admin key': {},
  'a codec': { codec: codecOf('a', { keepsOrder: true }) },
  'a narrow worker key': { isNarrow: true }
}

for (const [client, options] of Object.entries(CLIENTS)) {
  test(`concurrent parents share requests for their calls and listings, with ${client}`, async (t) => {
    const { proxy, runRound, outcomes } = await setUp(t, options)
    await runRound()
    assert.deepEqual([combined(proxy, 'call').length, separate(proxy, /:call$/)], [INPUTS.length, []])
    await runRound()
    await runRound()
    assert.deepEqual(await outcomes(), OUTPUTS)
    const sentKnown = combined(proxy, 'steps').map(({ body }) => 'known' in body)
    assert.deepEqual(sentKnown, [...INPUTS.map(() => false), ...INPUTS.map(() => true)])
    assert.deepEqual(separate(proxy, /\/steps($|\?)/), [])
    assert.equal(JSON.stringify(proxy.requests).includes(SECRET), !options.codec)
  })
}

for (const [field, code] of Object.entries({ job: 'unknown_field', verb: 'invalid_field' })) {
  test(`only the calls on jobs go separately once an older server has refused their ${field}`, async (t) => {
    const { proxy, app, names, runRound, outcomes } = await setUp(t)
    let refusalCount = 0
    proxy.refuse = (request) => {
      const index = callsOf(request).findIndex(({ job }) => job)
      if (index < 0) return undefined
      refusalCount += 1
      return { status: 400, body: JSON.stringify({ code, field: `calls[${index}].${field}`, effect: 'none' }) }
    }
    for (let round = 0; round < 3; round++) await runRound()
    assert.deepEqual([await outcomes(), refusalCount], [OUTPUTS, 1])
    await Promise.all(names.map((name) => app.jobQueue(name).send({})))
    assert.deepEqual(proxy.requests.findLast(isCombined).verbs, ['send', 'send'])
  })
}

test('a combined call that is refused fails only its own job', async (t) => {
  const { proxy, runRound, outcomes } = await setUp(t, { isNarrow: true, strayInput: INPUTS[1] })
  await runRound()
  assert.deepEqual([combined(proxy, 'call').length, separate(proxy, /:call$/)], [INPUTS.length, []])
  await runRound()
  await runRound()
  const results = await outcomes()
  assert.match(results[1].message, /call "one": .*stray/)
  assert.deepEqual(results.toSpliced(1, 1), OUTPUTS.toSpliced(1, 1))
})
