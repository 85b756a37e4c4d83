// Fair queues, groups and the trailing debounce.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { collect, useClient } from './support/client.mjs'

const fixture = useClient()
const { newQueue } = fixture
const DEBOUNCE = { singletonKey: 'page', debounceDelayMs: 3_600_000 }

const jobsOf = (count, id, tier) => Array(count).fill({ data: id, group: { id, tier } })
const payloads = async (jobs) => (await collect(await jobs)).map(({ data }) => data)

test('a fair queue serves its groups in turn, by the weights of tiers whose names are kept', async () => {
  const tierWeights = { paidPlan: 2, free_plan: 1, delay: 5 }
  const queue = await newQueue({ fair: true, tierWeights })
  const { spec } = await queue.ensure({ fair: true })
  assert.deepEqual([spec.fair, spec.tierWeights], [true, tierWeights])
  await queue.sendAll([...jobsOf(5, 'a'), ...jobsOf(4, 'b', 'paidPlan')])
  assert.equal((await payloads(queue.fetch({ maxJobs: 9 }))).join(''), 'abbabbaaa')
})

test('groups are listed by backlog, and jobs are found by group, flow and batch', async () => {
  const queue = await newQueue()
  await queue.sendAll([...jobsOf(2, 'a'), ...jobsOf(3, 'b')])
  await queue.fetch()
  const groups = (await collect(queue.groups())).map((group) => [group.id, group.queuedCount, group.activeCount])
  assert.deepEqual(groups, [
    ['b', 3, 0],
    ['a', 1, 1]
  ])

  const { flowId } = await fixture.millpond.sendFlow([{ ref: 'only', queue: queue.name, data: 'flow' }])
  const batch = await fixture.millpond.sendBatch([{ queue: queue.name, data: 'member' }], {
    final: { queue: queue.name }
  })
  assert.deepEqual(await payloads(queue.findJobs({ groupId: 'a' })), ['a', 'a'])
  assert.deepEqual(await payloads(queue.findJobs({ flowId })), ['flow'])
  assert.deepEqual(await payloads(queue.findJobs({ batchId: batch.id })), ['member'])
})

test('a deploy changes and removes the weights of a task, and changes fair even if a job is active', async () => {
  async function deploy(name, options) {
    const app = new Millpond({ url: fixture.server.url })
    app.task(name, options, () => {})
    await app.work().finally(() => app.close())
    return (await fixture.millpond.jobQueue(name).get()).spec
  }
  assert.equal((await deploy('fair', { fair: true, tierWeights: { paid: 2 } })).fair, true)
  assert.deepEqual((await deploy('fair', { fair: true, tierWeights: { gold: 3 } })).tierWeights, { gold: 3 })
  assert.equal((await deploy('fair', { fair: true })).tierWeights, undefined)
  assert.equal((await deploy('fair', { fair: false })).fair, undefined)
  const busy = await newQueue()
  await busy.send({})
  await busy.fetch()
  assert.equal((await deploy(busy.name, { fair: true })).fair, true)
  await assert.rejects(deploy('short', { fair: true, policy: 'short' }), { field: 'fair' })
})

test('a release keeps the position of a job, unless it has a delay', async () => {
  const queue = await newQueue()
  await queue.sendAll([{ data: 1 }, { data: 2 }])
  await queue.release(await queue.fetch())
  await queue.release(await queue.fetch(), { delayMs: 0 })
  assert.deepEqual(await payloads(queue.fetch({ maxJobs: 2 })), [2, 1])
})

test('the last debounced send wins, also if its shared request is repeated', async (t) => {
  const { proxy, client } = await fixture.throughProxy(t, { name: 'index' })
  let sends = 0
  proxy.drop = ({ url }) => url.endsWith(':send') && ++sends === 1
  const task = client.task('index')
  const [first, ...later] = await Promise.all(Array.from({ length: 200 }, (_, n) => task.enqueue(n, DEBOUNCE)))
  assert.equal(first.created, true)
  for (const handle of later)
    assert.deepEqual([handle.id, handle.created, handle.reason], [first.id, false, 'debounced'])
  assert.deepEqual(await payloads(task.queue.findJobs()), [199])

  await task.queue.sendAll(Array.from({ length: 1001 }, (_, data) => ({ ...DEBOUNCE, data })))
  assert.deepEqual(await payloads(task.queue.findJobs()), [1000])
})

test('a debounce that cannot work is refused by the name of its option', async () => {
  const queue = await newQueue({ policy: 'exclusive' })
  await assert.rejects(queue.send(1, DEBOUNCE), { field: 'debounceDelayMs' })
  await assert.rejects(queue.send(1, { debounceDelay: 5 }), { message: /pass debounceDelayMs/ })
  assert.deepEqual(await payloads(queue.findJobs()), [])
})
