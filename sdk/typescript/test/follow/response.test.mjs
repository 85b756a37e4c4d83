// Where a response of server-sent events starts and ends, on fake timers and a connection that does no I/O.

import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'

import { MillpondError } from '../../dist/base/errors.js'
import { JobHandle } from '../../dist/tasks/handle.js'
import { collect } from '../support/client.mjs'
import { fakeConnection, manualClock } from '../support/clock.mjs'

const REQUEST = { headers: new Headers() }
const RESULT = { events: [{ id: 'end', type: 'result', state: 'completed' }], done: true }

/** `newsOf` returns a job's news. A long poll without any stays in `open` until it is cancelled. */
function start(newsOf) {
  const open = new Set()
  const connection = fakeConnection(async (_method, _path, { body, signal }) => {
    const news = newsOf(body.jobs[0])
    if (news || body.wait === '0s') return { jobs: news ? [{ index: 0, ...news }] : [] }
    open.add(body)
    await new Promise((resolve) => signal.addEventListener('abort', resolve))
    open.delete(body)
    throw signal.reason
  })
  return { job: new JobHandle(connection, { name: 'chat' }, { id: 'a' }), open, clock: manualClock() }
}

/** Reads a response in the background. `text` is set at its end. */
function view(response) {
  const viewer = {}
  void response.text().then((text) => (viewer.text = text))
  return viewer
}

for (const [state, newsOf] of Object.entries({
  'is idle': () => undefined,
  'never pauses': ({ after = '0' }) => ({ events: [{ id: `${Number(after) + 1}`, type: 'chunk' }] }),
  'cannot be reached'() {
    throw new MillpondError('unexpected_response', 'a page', { status: 503, retryable: true, retryAfterMs: 60_000 })
  }
})) {
  test(`maxMs ends the response and its poll if the job ${state}`, async () => {
    const { job, open, clock } = start(newsOf)
    const viewer = view(await job.eventsResponse(REQUEST, { maxMs: 20_000 }))
    await clock.advance(19_900)
    assert.equal(viewer.text, undefined)
    await clock.advance(200)
    assert.match(viewer.text, /^retry: 1000\n\n[^]*\n\n$/)
    assert.equal(open.size, 0)
  })
}

test('a response has no time limit by default', async () => {
  const { job, open, clock } = start(() => undefined)
  const viewer = view(await job.eventsResponse(REQUEST))
  await clock.advance(3_600_000)
  assert.deepEqual([viewer.text, open.size], [undefined, 1])
})

test('only a response with maxMs closes its connection, so that a stopping server gets no further request', async () => {
  const { job } = start(() => RESULT)
  const headerWith = async (options) => (await job.eventsResponse(REQUEST, options)).headers.get('connection')
  assert.deepEqual([await headerWith({ maxMs: 20_000 }), await headerWith({})], ['close', null])
})

test('a response with a maxMs of 0 has the events so far', async () => {
  const { job } = start(() => ({ events: [{ id: 'one', type: 'chunk' }] }))
  const response = await job.eventsResponse(REQUEST, { maxMs: 0 })
  assert.equal(await response.text(), 'retry: 1000\n\nid: one\ndata: {"id":"one","type":"chunk"}\n\n')
})

test('invalid options are refused by name', async () => {
  const { job } = start(() => assert.fail('a request was sent'))
  for (const maxMs of [-1, 0.5, '20s', null, 2 ** 31])
    await assert.rejects(job.eventsResponse(REQUEST, { maxMs }), { code: 'invalid_field', field: 'maxMs' })
  await assert.rejects(job.eventsResponse(REQUEST, { maxTime: 20 }), { code: 'unknown_field', field: 'maxTime' })
})

test('lastEventId in the query stands in for a missing header', async () => {
  let cursor
  const { job } = start((polled) => (cursor = polled) && RESULT)
  for (const [url, header, after] of [
    ['http://localhost/events?job=1&lastEventId=a%2Bb#c', '', 'a+b'],
    ['//events?lastEventId=query', '', 'query'],
    ['/events?lastEventId=query', 'header', 'header'],
    ['/events?lastEventId=', '', undefined],
    [undefined, '', undefined]
  ]) {
    await job.eventsResponse({ url, headers: new Headers({ 'last-event-id': header }) })
    assert.equal(cursor.after, after)
  }
})

test("viewers follow their signal without AbortSignal.any, as in Next.js's edge runtime", async (t) => {
  const { any } = AbortSignal
  AbortSignal.any = undefined
  t.after(() => (AbortSignal.any = any))
  const { job, open, clock } = start(() => undefined)
  const leaving = new AbortController()
  const { signal } = leaving

  view(await job.eventsResponse({ ...REQUEST, signal }, { maxMs: 1000 }))
  await clock.advance(2000)
  assert.deepEqual(getEventListeners(signal, 'abort'), [])

  const viewer = view(await job.eventsResponse({ ...REQUEST, signal }))
  const following = assert.rejects(collect(job.events({ signal })), { name: 'AbortError' })
  await clock.advance(1000)
  assert.equal(open.size, 1)
  leaving.abort()
  await clock.advance(0)
  await following
  assert.deepEqual([viewer.text, open.size], ['retry: 1000\n\n', 0])
})
