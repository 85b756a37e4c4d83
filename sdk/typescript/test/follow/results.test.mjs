// The polls that the calls of `result()` share.

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import * as fc from 'fast-check'
import { Millpond } from 'millpond'

import { codecOf } from '../codec/support.mjs'
import { useClient } from '../support/client.mjs'
import { problem, startMock } from '../support/mock.mjs'
import { eventually } from '../support/wait.mjs'

/** The polls with room that stay open, and the one that merges the rest. */
const OPEN_POLLS_MAX = 257
/** The waits that begin one by one and end last, so that few more cause a merge. */
const LASTING_WAITS = 250

/** Starts a mock whose jobs end by `end(id, job)`. `open` has the polls that wait. */
async function startJobs(t) {
  const ended = new Map()
  const open = new Map()
  function newsOf({ id }, index) {
    const job = ended.get(id)
    if (job === undefined) return []
    if (job === null) return { index, error: { code: 'job_not_found', detail: id } }
    return { index, events: [{ id: 'end', type: 'result', ...job }], done: true }
  }
  const { url, requests, server } = await startMock(t, async ({ url, body }, response) => {
    if (!body) {
      const [, id] = /jobs\/(.*)\?/.exec(url)
      return ended.get(id) === null ? problem(response, 404, 'job_not_found') : { id, ...ended.get(id) }
    }
    let jobs = body.jobs.flatMap(newsOf)
    const closed = once(response, 'close')
    while (jobs.length === 0 && !response.destroyed) {
      await Promise.race([closed, new Promise((wake) => open.set(body, wake))])
      open.delete(body)
      jobs = body.jobs.flatMap(newsOf)
    }
    return { jobs }
  })
  function end(id, job) {
    if (!ended.has(id)) ended.set(id, job)
    for (const wake of open.values()) wake()
  }
  const app = new Millpond({ url })
  t.after(() => app.close())
  const polled = () => [...open.keys()].flatMap(({ jobs }) => jobs.map(({ id }) => id))
  return { queue: app.jobQueue('q'), requests, server, open, polled, ended, end }
}

async function startLastingWaits(queue, run) {
  const waits = []
  for (let number = 0; number < LASTING_WAITS; number++) {
    const id = `${run}-lasting-${number}`
    waits.push({ id, outcome: queue.result(id).catch((error) => error) })
    await setImmediate()
  }
  return waits
}

const ENDS = {
  completed: (id) => [{ state: 'completed', output: { job_id: id } }, { job_id: id }],
  null: () => [{ state: 'completed', null_output: true }, null],
  empty: () => [{ state: 'completed' }, undefined],
  unstored: () => [{ state: 'completed', output_error: 'too large' }, 'output_unavailable'],
  failed: () => [{ state: 'failed' }, 'job_failed'],
  cancelled: () => [{ state: 'cancelled' }, 'job_cancelled'],
  missing: () => [null, 'job_not_found']
}

const action = fc.record({
  type: fc.constantFrom('wait', 'wait', 'wait', 'wait', 'wait', 'end', 'abort'),
  target: fc.nat(59),
  end: fc.constantFrom(...Object.keys(ENDS)),
  yields: fc.constantFrom(true, true, true, false)
})

test('each wait gets the outcome of its own job from few polls, in any order of events', async (t) => {
  const { queue, open, polled, ended, end } = await startJobs(t)
  let runs = 0
  let mergingRuns = 0
  const property = fc.asyncProperty(fc.array(action, { maxLength: 150, size: 'max' }), async (actions) => {
    const run = ++runs
    const waits = []
    const expected = new Map()
    function finish(id, kind) {
      const [job, outcome] = ENDS[kind](id)
      if (!expected.has(id)) expected.set(id, outcome)
      end(id, job)
    }
    const lasting = await startLastingWaits(queue, run)
    let tick = 0
    for (const { type, target, end: kind, yields } of actions) {
      const id = `${run}-${target}`
      if (type === 'end') finish(id, kind)
      else if (type === 'abort') waits[target % waits.length]?.abort()
      else {
        const controller = new AbortController()
        const wait = {
          id,
          tick,
          outcome: queue.result(id, { signal: controller.signal }).catch((error) => error.code ?? error)
        }
        wait.abort = () => {
          wait.abortedAt ??= ended.has(id) ? 'after its end' : 'before its end'
          controller.abort('aborted')
        }
        waits.push(wait)
      }
      if (!yields) continue
      await setImmediate()
      tick += 1
    }
    const unended = waits.filter(({ id, abortedAt }) => !abortedAt && !ended.has(id))
    // The waits of each tick begin in a poll of their own.
    if (LASTING_WAITS + new Set(unended.map(({ tick }) => tick)).size > OPEN_POLLS_MAX) mergingRuns += 1
    const waiting = [...unended, ...lasting]
    await eventually('few polls cover every wait', () => {
      const ids = polled()
      return open.size <= OPEN_POLLS_MAX && waiting.every(({ id }) => ids.includes(id))
    })
    for (const { id } of waiting) finish(id, 'completed')
    for (const { id, outcome, abortedAt } of [...waits, ...lasting]) {
      const actual = await outcome
      if (abortedAt === 'before its end') assert.equal(actual, 'aborted')
      else if (!abortedAt || actual !== 'aborted') assert.deepEqual(actual, expected.get(id))
    }
    await eventually('no poll is left', () => open.size === 0)
  })
  await fc.assert(property, { numRuns: 25 })
  assert.ok(mergingRuns > 0)
})

test('waits that begin one by one are merged, and those of one tick share full polls', async (t) => {
  const { queue, requests, open, polled, end } = await startJobs(t)
  const ids = Array.from({ length: 2900 }, (_, number) => `${number}`)
  const results = ids.slice(0, 2500).map((id) => queue.result(id))
  await eventually('all wait', () => polled().length === 2500)
  assert.deepEqual(requests.map(({ body }) => body.jobs.length).sort(), [1000, 1000, 500])
  for (const id of ids.slice(2500)) {
    results.push(queue.result(id))
    await setImmediate()
  }
  const isMerged = () => new Set(polled()).size === ids.length && open.size <= OPEN_POLLS_MAX + 2
  await eventually('few polls cover every wait', isMerged)
  for (const id of ids) end(id, { state: 'completed', output: id })
  assert.deepEqual(await Promise.all(results), ids)
  assert.ok(requests.every(({ body }) => body.only_results))
})

test('waits open few connections although a proxy is slow to close the polls that are merged', async (t) => {
  const { queue, server, polled, end } = await startJobs(t)
  server.httpAllowHalfOpen = true
  let connectionCount = 0
  server.on('connection', () => (connectionCount += 1))
  const ids = Array.from({ length: 500 }, (_, number) => `${number}`)
  const results = []
  for (const id of ids) {
    results.push(queue.result(id))
    await setImmediate()
  }
  await eventually('all wait', () => new Set(polled()).size === ids.length)
  assert.ok(connectionCount <= 256 + 64, `${connectionCount} connections`)
  for (const id of ids) end(id, { state: 'completed', output: id })
  assert.deepEqual(await Promise.all(results), ids)
})

test('the reads of failed jobs open no long polls beside 256 shared ones', async (t) => {
  const { queue, server, open, ended, end } = await startJobs(t)
  const lasting = Array.from({ length: 256 }, (_, number) => `lasting-${number}`)
  const results = []
  for (const id of lasting) {
    results.push(queue.result(id))
    await setImmediate()
  }
  await eventually('each has a poll', () => open.size === lasting.length)
  let connectionCount = 0
  server.on('connection', () => (connectionCount += 1))
  const failed = Array.from({ length: 300 }, (_, number) => `failed-${number}`)
  for (const id of failed) ended.set(id, { state: 'failed' })
  await Promise.all(failed.map((id) => assert.rejects(queue.result(id), { code: 'job_failed' })))
  // One is for their shared poll, and the rest are the pool of all short requests.
  assert.ok(connectionCount <= 1 + 64, `${connectionCount} new connections`)
  for (const id of lasting) end(id, { state: 'completed', output: id })
  assert.deepEqual(await Promise.all(results), lasting)
})

describe('with a server', { timeout: 120_000 }, () => {
  const fixture = useClient()
  const { newQueue, throughProxy } = fixture

  test('a completed job costs one request, and an invalid ID or a timeout fails only its own call', async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    const outputs = [{ end_time: 1, null_output: true }, null, undefined, 0]
    const sent = await queue.sendAll(outputs.map((_, data) => ({ data })))
    const results = Promise.all(sent.map(({ id }) => proxied.result(id)))
    await Promise.all([
      assert.rejects(proxied.result('no UUID'), { code: 'invalid_field' }),
      assert.rejects(proxied.result(1n), { code: 'invalid_field' }),
      assert.rejects(proxied.result(sent[0].id, { timeoutMs: 20 }), { message: /20 ms: its state is created/ })
    ])
    await queue.work(({ data }) => outputs[data])
    assert.deepEqual(await results, outputs)
    const before = proxy.requests.length
    assert.deepEqual(await Promise.all(sent.map(({ id }) => proxied.result(id))), outputs)
    assert.deepEqual(
      proxy.requests.slice(before).map(({ verbs }) => verbs),
      [['follow']]
    )
  })

  test('a job that is deleted just after it has failed is still reported as failed', async (t) => {
    const queue = await newQueue({ retryLimit: 0 })
    const { proxy, proxied } = await throughProxy(t, queue)
    const { id } = await queue.send({})
    await queue.fail(await queue.fetch(), { output: { message: 'bounced' } })
    proxy.delay = ({ verbs }) => verbs.includes('follow') && queue.deleteJobs(id)
    await assert.rejects(proxied.result(id), { code: 'job_failed', message: /bounced/ })
    await assert.rejects(queue.result(id), { code: 'job_not_found' })
  })

  /** Completes a job for each name, whose output is that name, encoded with it as the key. */
  async function completeEncoded(queue, names) {
    const ids = []
    for (const name of names) {
      const app = new Millpond({ url: fixture.server.url, codec: codecOf(name) })
      const encoding = app.jobQueue(queue.name)
      ids.push((await encoding.send({})).id)
      await encoding.complete(await encoding.fetch(), { output: name })
      await app.close()
    }
    return ids
  }

  function decodingWith(t, { name }, decode) {
    const app = new Millpond({ url: fixture.server.url, codec: { encode: (text) => text, decode } })
    t.after(() => app.close())
    return app.jobQueue(name)
  }

  test("a codec decodes each result in its caller's async context", async (t) => {
    const queue = await newQueue()
    const tenants = ['a', 'b', 'c']
    const ids = await completeEncoded(queue, tenants)
    const tenant = new AsyncLocalStorage()
    const decoding = decodingWith(t, queue, (encoded) => codecOf(tenant.getStore()).decode(encoded))
    const results = ids.map((id, index) => tenant.run(tenants[index], () => decoding.result(id)))
    assert.deepEqual(await Promise.all(results), tenants)
  })

  test('a result that is slow to decode delays no other', async (t) => {
    const queue = await newQueue()
    const ids = await completeEncoded(queue, ['slow', 'quick'])
    const decoding = decodingWith(t, queue, async (encoded) => {
      const [key] = encoded.split('.')
      if (key === 'slow') await quick
      return codecOf(key).decode(encoded)
    })
    const [slow, quick] = ids.map((id) => decoding.result(id))
    assert.deepEqual(await Promise.all([slow, quick]), ['slow', 'quick'])
  })

  test("a proxy's rule against shared polls leaves each call its own", async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    proxy.refuse = ({ url }) => url.endsWith(':follow') && 403
    const { id } = await queue.send({})
    const result = proxied.result(id)
    await queue.complete(await queue.fetch(), { output: 7 })
    assert.deepEqual([await result, await proxied.result(id)], [7, 7])
    assert.equal(proxy.requests.filter(({ verbs }) => verbs.includes('follow')).length, 1)
  })
})
