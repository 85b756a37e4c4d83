import assert from 'node:assert/strict'
import { test } from 'node:test'

import { JobBatcher } from '../dist/send/batching.js'
import { connect } from '../dist/http/connection.js'
import { useClient } from './support/client.mjs'
import { problem, startMock } from './support/mock.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const numbers = (length) => Array.from({ length }, (_, number) => number)
const jobs = (length) => numbers(length).map((data) => ({ data }))
const startsAt = (number) => (request) =>
  request.url.endsWith(':send') && JSON.parse(request.body).jobs[0].data === number
const answered = (proxy, number) =>
  eventually(`page ${number} has a response`, () => proxy.requests.find(startsAt(number))?.isPending === false)

async function setUp(t) {
  const queue = await fixture.newQueue()
  async function stored() {
    const found = []
    for (let page; (page = await queue.fetch({ maxJobs: 1000 })).length > 0;) found.push(...page.map((job) => job.data))
    return found
  }
  return { stored, ...(await fixture.throughProxy(t, queue)) }
}

test('a page is stored while the response to the one before it is outstanding', async (t) => {
  const { proxy, proxied, stored } = await setUp(t)
  proxy.refuse = async (request) => void (startsAt(1000)(request) && (await answered(proxy, 0)))
  proxy.delay = (request) => startsAt(0)(request) && answered(proxy, 1000)
  await proxied.sendAll(jobs(1500))
  assert.equal(proxy.requests.filter(startsAt(1000)).length, 1)
  assert.deepEqual(await stored(), numbers(1500))
})

test('a page that overtakes the one before it is sent again, and the next one does not overtake that', async (t) => {
  const { proxy, proxied, stored } = await setUp(t)
  proxy.refuse = async (request) => void (startsAt(0)(request) && (await answered(proxy, 1000)))
  await proxied.sendAll(jobs(2500))
  assert.equal(proxy.requests.filter(startsAt(1000)).length, 2)
  assert.deepEqual(
    proxy.requests.filter(startsAt(2000)).map(({ body }) => JSON.parse(body).after),
    [undefined]
  )
  assert.deepEqual(await stored(), numbers(2500))
})

test('pages keep their order through lost responses, refusals and a kill', async (t) => {
  const { proxy, proxied, stored } = await setUp(t)
  let [requests, responses, restart] = [0, 0]
  proxy.refuse = ({ body }) => (++requests % 5 === 0 ? 503 : requests > 8 && body.length > 40_000 && 413)
  proxy.drop = () => ++responses % 3 === 0
  proxy.delay = (request) =>
    startsAt(1000)(request) && (restart ??= fixture.server.stop('SIGKILL').then(() => fixture.server.restart()))
  const sent = await proxied.sendAll(jobs(8000))
  await restart
  assert.equal(sent.filter(({ created }) => created).length, 8000)
  assert.deepEqual(await stored(), numbers(8000))
})

test('no page is stored after an invalid one', async (t) => {
  const { proxied, stored } = await setUp(t)
  await assert.rejects(proxied.sendAll(jobs(3500).with(1500, { retryLimit: -1 })), {
    code: 'invalid_field',
    field: 'jobs[1500].retryLimit',
    message: /jobs\[1500\]\.retryLimit.*; the first 1000 jobs were sent, and the rest were not$/,
    effect: 'unknown',
    sentCount: 1000
  })
  assert.deepEqual(await stored(), numbers(1000))
})

test('an invalid first page has no effect', async (t) => {
  const { proxied, stored } = await setUp(t)
  await assert.rejects(proxied.sendAll(jobs(2500).with(5, { retryLimit: -1 })), {
    effect: 'none',
    sentCount: undefined
  })
  assert.deepEqual(await stored(), [])
})

test("no page overlaps one with a caller's ID, which can exist already", async (t) => {
  const { proxy, proxied } = await setUp(t)
  await proxied.sendAll(jobs(1500).with(999, { id: (await proxied.send(-1)).id }))
  assert.deepEqual(
    proxy.requests.filter(startsAt(1000)).map(({ body }) => JSON.parse(body).after),
    [undefined]
  )
})

test('a server that cannot order requests gets one at a time', async (t) => {
  const mock = await startMock(t, ({ body }, response) =>
    body.after
      ? problem(response, 400, 'unknown_field', { field: 'after' })
      : { results: body.jobs.map(({ id }) => ({ id, created: true })) }
  )
  const connection = await connect({ url: mock.url })
  t.after(() => connection.close())
  await new JobBatcher(connection).sendAll('q', jobs(5000))
  const accepted = mock.requests.filter(({ body }) => !body.after)
  assert.deepEqual(
    accepted.flatMap(({ body }) => body.jobs.map((job) => job.data)),
    numbers(5000)
  )
  assert.ok(mock.requests.length <= accepted.length + 2)
})

test('a plain send whose response is lost in a kill is stored once', async (t) => {
  const queue = fixture.millpond.queue('plain')
  await queue.create()
  const { proxy, client } = await fixture.throughProxy(t, queue)
  let first
  proxy.delay = () => first ?? fixture.server.stop('SIGKILL').then(() => fixture.server.restart())
  proxy.drop = (_, body) => !first && (first = JSON.parse(body).message_ids[0])
  assert.equal(await client.queue('plain').send('once'), first)
})
