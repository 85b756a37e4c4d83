// The viewers' requests and the server-sent events, against a mock server.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { collect } from '../support/client.mjs'
import { problem, startMock } from '../support/mock.mjs'
import { eventually } from '../support/wait.mjs'

const RESULT = { events: [{ id: 'end', type: 'result', state: 'completed' }], done: true }

/** `newsOf` returns the news of one job, or the status of the whole request. A long poll without news stays open. */
async function start(t, newsOf) {
  const open = new Set()
  const { url, requests } = await startMock(t, async ({ body }, response) => {
    const all = body.jobs.map(newsOf)
    const status = all.find(Number.isInteger)
    if (status) return problem(response, status, `status_${status}`)
    const jobs = all.flatMap((news, index) => (news ? { index, ...news } : []))
    if (jobs.length > 0 || body.wait === '0s') return { jobs }
    open.add(body)
    await once(response, 'close')
    open.delete(body)
  })
  const app = new Millpond({ url })
  t.after(() => app.close())
  return { app, task: app.task('chat'), requests, open }
}

test('viewers share polls, a busy job does not resend idle ones, and a slow reader requests nothing', async (t) => {
  const { task, requests, open } = await start(t, ({ id, after }) => {
    if (id === 'busy') return after === 'xxxxx' ? RESULT : { events: [{ id: `${after ?? ''}x`, type: 'chunk' }] }
    return !after && { events: [{ id: 'queued', type: 'position', ahead: 1 }] }
  })
  const leaving = new AbortController()
  const idle = Array.from({ length: 2500 }, (_, n) => collect(task.job(`${n}`).events({ signal: leaving.signal })))
  await eventually('all wait', () => [...open].flatMap(({ jobs }) => jobs).length === 2500)
  assert.equal(open.size, 3)

  requests.length = 0
  await task.job('busy').events().next()
  assert.equal((await collect(task.job('busy').events())).length, 6)
  assert.deepEqual(
    requests.map(({ body }) => body.jobs.length),
    Array(7).fill(1)
  )

  leaving.abort()
  for (const { reason } of await Promise.allSettled(idle)) assert.equal(reason, leaving.signal.reason)
  await eventually('the polls are cancelled', () => open.size === 0)
})

test('the polls of viewers that arrive one by one are merged, and end with the client', async (t) => {
  const { app, task, requests, open } = await start(t, () => undefined)
  const viewers = []
  await eventually('a poll is cancelled', () => {
    viewers.push(assert.rejects(collect(task.job(`${viewers.length}`).events()), { code: 'closed' }))
    return requests.length > open.size
  })
  await eventually('each job is polled once', () => [...open].flatMap(({ jobs }) => jobs).length === viewers.length)
  await app.close()
  await Promise.all(viewers)
})

test('a request that is refused for one job fails only its viewer', async (t) => {
  const { task } = await start(t, ({ id }) => (id === 'c' ? 400 : RESULT))
  const outcomes = await Promise.allSettled([...'abcd'].map((id) => collect(task.job(id).events())))
  assert.deepEqual(
    outcomes.map(({ value, reason }) => value?.length ?? reason.status),
    [1, 1, 400, 1]
  )
})

test('eventsResponse returns 200 in an outage, and goes on after it', async (t) => {
  let tries = 0
  const { task } = await start(t, () => (++tries < 3 ? 503 : RESULT))
  const response = await task.job('a').eventsResponse({ headers: new Headers() })
  assert.deepEqual([response.status, response.headers.get('content-type')], [200, 'text/event-stream'])
  assert.equal(await response.text(), `retry: 1000\n\nid: end\ndata: ${JSON.stringify(RESULT.events[0])}\n\n`)
})

test('eventsResponse stops polling when its body is cancelled or its request is aborted', async (t) => {
  const { task, open } = await start(t, () => undefined)
  const leaving = new AbortController()
  for (const leave of [(reader) => reader.cancel(), () => leaving.abort()]) {
    const { body } = await task.job('a').eventsResponse({ headers: new Headers(), signal: leaving.signal })
    const reader = body.getReader()
    await reader.read()
    await eventually('it polls', () => open.size === 1)
    await leave(reader)
    assert.equal((await reader.read()).done, true)
    await eventually('the poll is cancelled', () => open.size === 0)
  }
})

test("a resumed viewer outlasts a proxy's page, and an older server is named", async (t) => {
  const { url, requests } = await startMock(t, (_, response) =>
    requests.length === 1 ? void response.writeHead(404).end('<html>') : problem(response, 404, 'not_found')
  )
  const app = new Millpond({ url })
  t.after(() => app.close())
  await assert.rejects(collect(app.task('chat').job('a').events({ after: 'x' })), /needs a newer Millpond server/)
})
