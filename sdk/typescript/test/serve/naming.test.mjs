// The calls that the watch of `serve` names.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { useClient } from '../support/client.mjs'
import { startProxy } from '../support/proxy.mjs'
import { eventually } from '../support/wait.mjs'
import { call, gate, joining, LONG, maxMs, newApp, skip, stateOf, stretchGracePeriods } from './support.mjs'
import { secret } from './target.mjs'

stretchGracePeriods()
const fixture = useClient()

const namesOf = ({ body }) => JSON.parse(body).wake_calls?.join() ?? ''
const isWatch = ({ verbs }) => verbs.includes('watch')
const isFetch = ({ verbs }) => verbs.includes('fetch')
/** Returns them in the order of sending, since they use several connections. */
const watchesOf = (proxy) => proxy.requests.filter(isWatch).sort((a, b) => numberOf(a) - numberOf(b))
const numberOf = ({ body }) => JSON.parse(body).number

/** Returns a function with one job, which runs until `finish` opens. `named` lists each change of the watch's calls. */
async function withJob(t, name) {
  const proxy = await startProxy(t, fixture.server.url)
  const app = newApp(t, { url: proxy.url })
  const [started, finish] = [gate(), gate()]
  app.task(name, LONG, () => (started.open(), finish))
  const handle = await fixture.millpond.task(name, LONG).enqueue()
  const named = () =>
    watchesOf(proxy)
      .map(namesOf)
      .filter((names, index, all) => names !== all[index - 1])
  const untilNamed = (names) => eventually(`the watch names ${names}`, () => named().at(-1) === names)
  const handler = app.serve({ secret, maxMs, shutdownTimeoutMs: maxMs / 2, onError() {} })
  return { proxy, app, handler, handle, started, finish, named, untilNamed }
}

test('the first request names the call, and is repeated until it succeeds', async (t) => {
  const { proxy, handler, finish, named } = await withJob(t, 'named-first')
  finish.open()
  await call(handler, 'declare')
  assert.deepEqual(named(), [])
  proxy.requests.length = 0
  proxy.refuse = () => proxy.requests.length === 1 && 502
  await call(handler, 'wake', { id: 'a' })
  const [first, second] = proxy.requests.map(({ body }) => body && JSON.parse(body))
  for (const { wake_calls, wait, queues, cancellations_after } of [first, second])
    assert.deepEqual([wake_calls, wait, queues, cancellations_after], [['a'], '0s', [], 0])
  assert.deepEqual(named(), ['a', ''])
  const farewell = JSON.parse(watchesOf(proxy).at(-1).body)
  assert.deepEqual([farewell.queues, 'wake_calls' in farewell], [[], false])
  assert.equal(JSON.parse(proxy.requests.find(isFetch).body).worker.id, first.worker.id)
})

test('a request is named from when it joins until it returns', async (t) => {
  const { handler, started, finish, named, untilNamed } = await withJob(t, 'joined')
  const first = call(handler, 'wake', { id: 'a' })
  await started
  skip(maxMs * 0.6)
  const { responding } = await joining(handler, { id: 'b' })
  await untilNamed('a,b')
  skip(maxMs * 0.6)
  await first
  await untilNamed('b')
  finish.open()
  await responding
  assert.deepEqual(named(), ['a', 'a,b', 'b', ''])
})

test('a request that has joined drains only after the server has acknowledged its name', async (t) => {
  const { proxy, handler, started, finish } = await withJob(t, 'acknowledged')
  const first = call(handler, 'wake', { id: 'a' })
  await started
  let refusedPasses = 0
  let fetchesBefore
  proxy.refuse = (request) => {
    if (!isWatch(request) || !namesOf(request).includes('b') || fetchesBefore) return undefined
    if (JSON.parse(request.body).wait !== '0s' || ++refusedPasses <= 2) return 502
    fetchesBefore = proxy.requests.filter(isFetch).length
  }
  const { responding } = await joining(handler, { id: 'b' })
  finish.open()
  await Promise.all([first, responding])
  assert.ok(proxy.requests.filter(isFetch).length > fetchesBefore)
})

test('calls stay named during a stop, whose farewell names none, and a further run names its own', async (t) => {
  const { handler, handle, started, finish, named, untilNamed } = await withJob(t, 'named-again')
  const first = call(handler, 'wake', { id: 'a' })
  await started
  skip(maxMs)
  const { responding } = await joining(handler, { id: 'b' })
  await untilNamed('a,b')
  finish.open()
  await Promise.all([first, responding])
  assert.deepEqual([named(), await stateOf(handle)], [['a', 'a,b', '', 'b', ''], 'completed 0'])
})

test("the end of one handler's run leaves the calls of another named, and close() sends the farewell", async (t) => {
  const { app, handler, started, named, untilNamed } = await withJob(t, 'still-named')
  const first = call(handler, 'wake', { id: 'a' })
  await started
  await call(app.serve({ secret, tasks: [app.task('other-route', () => {})] }), 'wake', { id: 'b' })
  await untilNamed('a')
  await Promise.all([app.close({ timeoutMs: 0 }), assert.rejects(first, /client is closed/)])
  assert.deepEqual(named(), ['a', 'a,b', 'a', ''])
})
