import assert from 'node:assert/strict'
import { performance } from 'node:perf_hooks'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'

import { Overlap } from '../dist/http/overlap.js'
import { useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const numbers = (length) => Array.from({ length }, (_, number) => number)
const bodies = (proxy, verb) =>
  proxy.requests.filter(({ url }) => url.endsWith(verb)).map(({ body }) => JSON.parse(body))

/** Overlaps requests however fast the machine is. */
async function setUp(t) {
  t.mock.getter(Overlap.prototype, 'pays', () => true)
  const queue = await fixture.newQueue()
  const untilCount = (name, count) =>
    eventually(`${name} is ${count}`, async () => (await queue.get()).status[name] === count)
  return { queue, untilCount, ...(await fixture.throughProxy(t, queue)) }
}

test('requests overlap only while the client has its share of the time', async (t) => {
  const overlap = new Overlap(1 / 4)
  let time = 0
  t.mock.method(performance, 'now', () => time)
  for (const [jobs, waitMs, pays] of [
    [1, 1, false],
    [64, 9, false],
    [64, 1, true],
    [32, 9, false]
  ]) {
    for (let response = 0; response < 40; response++) {
      time += waitMs
      overlap.noteResponse(jobs)
      time += 1
      await nextTurn()
    }
    assert.equal(overlap.pays, pays, `${jobs} jobs after ${waitMs} ms`)
  }
})

test('overlapping sends keep their order through faults, invalid jobs and a kill', async (t) => {
  const { queue, proxy, proxied } = await setUp(t)
  let [next, requests, responses, restart] = [0, 0, 0]
  proxy.refuse = () => ++requests % 7 === 0 && 503
  proxy.drop = () => ++responses % 5 === 0
  proxy.delay = () => next > 500 && (restart ??= fixture.server.stop('SIGKILL').then(() => fixture.server.restart()))
  const isValid = (number) => number % 300 !== 299
  const sender = async () => {
    for (let number; (number = next++) < 1000;) {
      if (isValid(number)) assert.ok((await proxied.send(number)).created)
      else await assert.rejects(proxied.send(number, { retryLimit: -1 }), { code: 'invalid_field' })
    }
  }
  await Promise.all(numbers(64).map(sender))
  assert.ok(bodies(proxy, ':send').some(({ after }) => after))
  assert.deepEqual(
    (await queue.fetch({ maxJobs: 1000 })).map(({ data }) => data),
    numbers(1000).filter(isValid)
  )
})

test('overlapping sends that get no response time out with an unknown effect', async (t) => {
  const { proxy, proxied } = await setUp(t)
  proxy.delay = () => new Promise(() => {})
  const sends = await Promise.allSettled(numbers(64).map((data) => proxied.send(data, { requestTimeoutMs: 1000 })))
  for (const { status } of sends) assert.equal(status, 'rejected')
  for (const { data } of bodies(proxy, ':send').flatMap(({ jobs }) => jobs))
    assert.equal(sends[data].reason.effect, 'unknown')
})

test('a dependent send that fails is repeated while the one behind it hangs', async (t) => {
  const { proxy, proxied } = await setUp(t)
  let open
  const gate = new Promise((resolve) => (open = resolve))
  proxy.refuse = async ({ body }) => {
    const { after, jobs } = JSON.parse(body)
    if (!after) return
    if (jobs[0].data > 1000) return gate
    await eventually('the third request has left', () => bodies(proxy, ':send').length >= 3)
    return 503
  }
  const sends = numbers(3000).map((data) => proxied.send(data))
  assert.ok((await sends[1999]).created)
  open()
  await Promise.all(sends)
})

test('two fetches share the free slots, and a stop waits for both', async (t) => {
  const { queue, proxy, proxied, untilCount } = await setUp(t)
  await queue.sendAll(numbers(500).map((data) => ({ data })))
  let [fetches, open] = [0]
  const gate = new Promise((resolve) => (open = resolve))
  proxy.delay = ({ verbs }) => verbs.includes('fetch') && ++fetches > 1 && gate
  const worker = await proxied.work(() => {}, { concurrency: 64 })
  await eventually('two fetches are in flight', () => fetches >= 3)
  await untilCount('completedCount', 64)
  const stopped = worker.stop()
  open()
  await stopped
  assert.deepEqual(
    bodies(proxy, ':fetch')
      .map((body) => body.max_jobs)
      .slice(0, 3),
    [64, 32, 32]
  )
  const { activeCount, readyCount } = (await queue.get()).status
  assert.deepEqual([activeCount, readyCount], [0, 436])
})

test('with two fetches, each job runs once and within the concurrency although requests fail', async (t) => {
  const { queue, proxy, proxied, untilCount } = await setUp(t)
  await queue.sendAll(numbers(1500).map((data) => ({ data })))
  let [requests, responses, running, most] = [0, 0, 0, 0]
  proxy.refuse = ({ verbs }) => verbs.includes('fetch') && ++requests % 11 === 0 && 503
  proxy.drop = ({ verbs }) => verbs.includes('fetch') && ++responses % 13 === 0
  const [handled, errors] = [[], []]
  const handle = async ({ data }) => {
    most = Math.max(most, ++running)
    if (data % 3 === 0) await nextTurn()
    handled.push(data)
    running -= 1
  }
  const worker = await proxied.work(handle, { concurrency: 33, onError: (error) => errors.push(error) })
  await untilCount('completedCount', 1500)
  await worker.stop()
  assert.deepEqual([handled.sort((a, b) => a - b), errors], [numbers(1500), []])
  assert.ok(most <= 33, `${most} handlers at once`)
})
