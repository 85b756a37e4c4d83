// With a codec, no value reaches the server unencoded, and the program sees the same values as without one.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Millpond } from 'millpond'
import { Millpond as Edge } from 'millpond/edge'

import { collect, useClient } from '../support/client.mjs'
import { startProxy } from '../support/proxy.mjs'
import { codecOf, SECRET } from './support.mjs'

const fixture = useClient()

const key = fc.constantFrom('data', 'output', 'result', 'jobs', 'task', 'kind', 'start_time', SECRET)
const leaf = fc.oneof(fc.constantFrom(SECRET, null, false, 0, '', 'call'), fc.string({ unit: 'grapheme' }))
const record = (values) => fc.dictionary(key, values, { maxKeys: 3, noNullPrototype: true })
const value = fc.oneof(leaf, fc.array(leaf, { maxLength: 3 }), record(fc.oneof(leaf, record(leaf))))
const action = fc.tuple(fc.constantFrom('step', 'signal', 'call', 'callAll', 'emit', 'progress', 'sleep'), value)
const program = fc.tuple(fc.array(action, { maxLength: 6 }), fc.boolean())

/** Starts a worker, and returns a function that runs a list of actions and returns all that the program has seen. */
async function interpreter(t, name, options) {
  const app = new Millpond(options)
  const echo = app.task(`${name}-echo`, (input) => input)
  const task = app.task(name, { retryLimit: 0 }, async (actions, job) => {
    const verbs = {
      step: (given) => job.step('step', () => given),
      signal: () => job.receiveSignal('signal'),
      call: (given) => job.call('call', echo.prepare(given)),
      callAll: (given) => job.callAll('all', [echo.prepare(given), echo.prepare([given])]),
      emit: job.emit,
      progress: (given) => job.progress(given ?? 0),
      sleep: () => job.sleepFor('sleep', 1)
    }
    const seen = []
    for (const [verb, given] of actions) seen.push({ value: await verbs[verb](given) })
    return seen
  })
  await app.work({ handleSignals: false })
  t.after(() => app.close({ timeoutMs: 0 }))
  const edge = new Edge(options).task(name)
  return async (actions, fromEdge) => {
    const handle = await (fromEdge ? edge : task).enqueue(actions)
    for (const [verb, given] of actions) if (verb === 'signal') await handle.sendSignal('signal', given)
    const result = await handle.result()
    const { data, progress } = await handle.get()
    const chunks = (await collect(handle.events())).filter(({ type }) => type === 'chunk').map((chunk) => chunk.data)
    const steps = (await handle.steps()).filter(({ kind }) => kind === 'run').map((step) => step.result)
    return { result, data, progress, chunks, steps }
  }
}

test('a codec hides every value from the server, and changes none', async (t) => {
  const { url } = fixture.server
  const proxy = await startProxy(t, url)
  await t.test('in generated programs', async (t) => {
    const plain = await interpreter(t, 'plain', { url })
    const encoded = await interpreter(t, 'encoded', { url: proxy.url, codec: codecOf('a') })
    const property = fc.property(fc.array(program, { minLength: 5, maxLength: 5 }), async (programs) => {
      const runAll = (run) => Promise.all(programs.map((each) => run(...each)))
      assert.deepEqual(...(await Promise.all([runAll(encoded), runAll(plain)])))
      for (const { body } of proxy.requests.splice(0)) assert.ok(!body.includes(SECRET), body)
    })
    await fc.assert(property, { numRuns: 4 })

    const lookalike = { $encoded: SECRET }
    const { result, chunks } = await encoded(['step', 'signal', 'call', 'emit'].map((verb) => [verb, lookalike]))
    assert.deepEqual([...result.slice(0, 3).map((each) => each.value), ...chunks], Array(4).fill(lookalike))
    assert.ok(!JSON.stringify(proxy.requests).includes(SECRET))
  })
})
