// The requests that steps make, and what happens when they fail.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { useClient } from './support/client.mjs'
import { problem, startMock } from './support/mock.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()

async function setUp(t) {
  const queue = await fixture.newQueue()
  const { proxy, proxied } = await fixture.throughProxy(t, queue)
  return { queue, proxy, proxied, count: (end) => proxy.requests.filter(({ url }) => url.endsWith(end)).length }
}

test('a job without steps makes no request for them, and a retry lists them once', async (t) => {
  const { queue, proxied, count } = await setUp(t)
  await proxied.work(async ({ data, retryCount }, { step }) => {
    for (const name of data) await step(name, () => 1)
    if (retryCount === 0) throw new Error('again')
  })
  await queue.result((await queue.send([])).id)
  assert.deepEqual([count(':step'), count('/steps')], [0, 0])
  await queue.result((await queue.send(['a', 'b'])).id)
  assert.deepEqual([count(':step'), count('/steps')], [2, 1])
})

test('64 jobs share one request for each step', async (t) => {
  const { queue, proxied, count } = await setUp(t)
  const numbers = Array.from({ length: 64 }, (_, index) => index)
  const sent = await queue.sendAll(numbers.map((data) => ({ data })))
  await proxied.work(async ({ data }, { step }) => (await step('a', () => data)) + (await step('b', () => 0)), {
    concurrency: 64
  })
  assert.deepEqual(await Promise.all(sent.map(({ id }) => queue.result(id))), numbers)
  assert.equal(count(':step'), 2)
})

test('a result that the server refuses fails only its own job', async (t) => {
  const { queue, proxied } = await setUp(t)
  const [bad, good] = await queue.sendAll([{ data: 1000 }, { data: 1 }])
  const nested = (depth) => JSON.parse('['.repeat(depth) + ']'.repeat(depth))
  await proxied.work(({ data }, { step }) => step('deep', () => nested(data)).then(() => 'done'), { concurrency: 2 })
  await assert.rejects(
    queue.result(bad.id),
    ({ cause }) => cause.name === 'TerminalError' && /deep/.test(cause.message)
  )
  assert.equal(await queue.result(good.id), 'done')
})

test('an outage and a lost response repeat neither a step nor a signal', async (t) => {
  const { queue, proxy, proxied, count } = await setUp(t)
  proxy.refuse = ({ url }) => url.endsWith(':step') && count(':step') === 1 && 503
  proxy.drop = ({ url }) =>
    (url.endsWith(':step') && count(':step') === 2) || (url.endsWith(':signal') && count(':signal') === 1)
  const { id } = await queue.send(null)
  assert.equal((await proxied.sendSignal(id, 'go')).created, true)
  let runs = 0
  await proxied.work((_, { step }) => step('pay', () => ({ run_count: ++runs })))
  assert.deepEqual(await queue.result(id), { run_count: 1 })
  assert.deepEqual([runs, (await queue.steps(id)).map(({ kind }) => kind)], [1, ['signal', 'run']])
})

test('a stale worker stores nothing, is aborted and starts no further step', async (t) => {
  const { queue, proxy, proxied } = await setUp(t)
  // Without its watch, the worker learns of the cancellation only from the step.
  proxy.refuse = ({ url }) => url.endsWith(':watch') && 503
  const { id } = await queue.send(null)
  const seen = []
  const handler = async (_, { step, signal }) => {
    await step('a', () => queue.cancelJobs(id)).catch(({ code }) => seen.push(code, signal.aborted))
    await step('b', () => seen.push('ran')).catch(({ code }) => seen.push(code))
  }
  await proxied.work(handler, { onError() {} })
  await eventually('the handler ends', () => seen.length >= 3)
  assert.deepEqual([seen, await queue.steps(id)], [['lease_lost', true, 'lease_lost'], []])
})

test('an older server is named as the cause', async (t) => {
  const { url } = await startMock(t, (_, response) => problem(response, 404, 'not_found'))
  const client = await Millpond.connect({ url })
  t.after(() => client.close())
  await assert.rejects(client.jobQueue('q').sendSignal('id', 'go'), /does not support steps and signals/)
})

test('a server that stores no failures refuses a name that is repeated after one, and each item keeps its key', async (t) => {
  const { queue, proxy, proxied } = await setUp(t)
  proxy.lacks = 'order'
  const [calls, caught] = [[], []]
  await proxied.work(async (_, job) => {
    const paid = []
    for (const item of 'abc') {
      const pay = ({ idempotencyKey }) => (calls.push([item, idempotencyKey]) === 2 ? assert.fail('busy') : item)
      paid.push(await job.step('pay', pay).catch((error) => caught.push(error)))
    }
    await job.sleep('past', new Date(0))
    await job.sleepFor('rest', 20)
    return paid
  })
  const { id } = await queue.send(null)
  assert.deepEqual([await queue.result(id), (await queue.getJob(id)).retryCount], [[...'abc'], 1])
  assert.deepEqual([calls.map(([item]) => item), new Set(calls.map(([, key]) => key)).size], [[...'abbc'], 3])
  assert.match(caught[1].message, /"pay".*busy.*own name, or retry inside the step/)
  assert.equal(caught[1].cause, caught[0])
})

test('such a server spares the steps of that name that have started, and refuses the new calls by name', async (t) => {
  const { queue, proxy, proxied } = await setUp(t)
  proxy.lacks = 'order'
  const seen = []
  const handlers = {
    async busy({ step }) {
      const bad = step('pay', () => assert.fail('busy'))
      if (seen.length > 0) await bad.catch(() => {})
      seen.push(await step('pay', () => 'second'), await step('pay', () => 'third').catch(({ code }) => code))
      await bad
    },
    'does not support retries': ({ step }) => step('pay', () => assert.fail(), { retries: 1 }),
    'does not support job.race': ({ race, step, receiveSignal }) =>
      race([receiveSignal('go'), step('a', () => 1)]).then(() => receiveSignal('go'))
  }
  await proxied.work(({ data }, job) => handlers[data](job))
  for (const message of Object.keys(handlers)) {
    await assert.rejects(queue.result((await queue.send(message, { retryLimit: 1 })).id), new RegExp(message))
  }
  assert.deepEqual(seen, ['second', 'invalid_state', 'second', 'invalid_state'])
})

test('only a job that may have a busy branch asks to be resumed, and only once', async (t) => {
  const { queue, proxy, proxied } = await setUp(t)
  const query = () => new Promise(() => {})
  const approval = async (job) => await job.receiveSignal('ok')
  const cases = [
    [approval, false],
    [(job) => job.race([job.receiveSignal('yes'), job.receiveSignal('no')]), false],
    [(job) => Promise.all([approval(job), query()]), true],
    [(job) => Promise.race([approval(job), job.step('win', () => {})]).then(query), true]
  ]
  await proxied.work(({ data }, job) => cases[data][0](job))
  for (const [index, [, asks]] of cases.entries()) {
    const { id } = await queue.send(index)
    const releases = () => proxy.requests.filter(({ verbs, body }) => verbs.includes('release') && body.includes(id))
    await eventually('the job waits', async () => (await queue.getJob(id)).waitingFor)
    await queue.updateJobs({ id }, { delayMs: 0 })
    await eventually('it waits again', () => releases().length === 2)
    assert.deepEqual(
      releases().map(({ body }) => body.includes('resume_after')),
      [asks, false],
      `case ${index}`
    )
  }
})

test('the server holds the step wait of a busy job until its signal arrives', async (t) => {
  const { queue, proxy, proxied } = await setUp(t)
  const responses = []
  const isStepWait = ({ body }) => body.includes('"wait":')
  proxy.delay = (request, response) => void (isStepWait(request) && responses.push(JSON.parse(response)))
  const { id } = await queue.send(null)
  await proxied.work((_, job) => job.race([job.receiveSignal('go'), job.step('busy', () => new Promise(() => {}))]))
  await eventually('a step wait is in flight', () =>
    proxy.requests.some((request) => isStepWait(request) && request.isPending)
  )
  await queue.sendSignal(id, 'go', 7)
  assert.equal(await queue.result(id), 7)
  assert.equal(responses.at(-1).results[0].step.name, 'go')
})
