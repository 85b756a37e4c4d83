import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { newJobId } from 'millpond'

import { untilState, useClient } from './support/client.mjs'

describe('flows', () => {
  const fixture = useClient()
  const { newQueue, throughProxy } = fixture

  test('a flow can be read by its ID, and its jobs know their flow and ref', async () => {
    const queue = await newQueue()
    const { flowId, ids } = await fixture.millpond.sendFlow([
      { ref: 'flow_id', queue: queue.name },
      { ref: 'flowId', queue: queue.name, dependsOn: ['flow_id'], onParentFailure: 'run' }
    ])
    const member = (ref, rest) => ({ ref, queue: queue.name, id: ids[ref], state: 'created', ...rest })
    assert.deepEqual(await fixture.millpond.getFlow(flowId), {
      id: flowId,
      jobs: [
        member('flow_id', { status: 'ready', blocked: false, dependsOn: [], onParentFailure: 'block' }),
        member('flowId', { status: 'blocked', blocked: true, dependsOn: ['flow_id'], onParentFailure: 'run' })
      ]
    })
    const jobs = [...(await queue.fetch()), await queue.getJob(ids.flowId)]
    assert.deepEqual(
      jobs.map((job) => [job.flowId, job.ref, job.onParentFailure]),
      [
        [flowId, 'flow_id', undefined],
        [flowId, 'flowId', 'run']
      ]
    )
    assert.equal(await fixture.millpond.getFlow(newJobId()), undefined)
  })

  test('a failed parent blocks, cancels or releases each child as it chose', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    const child = (choice) => ({ ref: choice, queue: queue.name, dependsOn: ['parent'], onParentFailure: choice })
    const parent = { ref: 'parent', queue: queue.name }
    const ids = await fixture.millpond.flow([parent, ...['block', 'cancel', 'run'].map(child)])
    await queue.fail(await queue.fetch())
    await untilState(queue, ids.cancel, 'cancelled')
    assert.deepEqual(
      (await queue.fetch({ maxJobs: 3, waitMs: 20_000 })).map((job) => job.ref),
      ['run']
    )
    assert.equal((await queue.getJob(ids.block)).blocked, true)
    await assert.rejects(fixture.millpond.flow([parent, child('other')]), { field: 'jobs[1].onParentFailure' })
  })

  for (const [name, work] of Object.entries({
    'a handler': (queue) => queue.work((_, { parentOutputs }) => parentOutputs()),
    'a batch handler': (queue) =>
      queue.workBatches((jobs, { parentOutputs }) => Promise.allSettled(jobs.map(parentOutputs)), { batchSize: 2 })
  })) {
    test(`${name} reads the outputs of its completed parents by ref`, async () => {
      const [parents, children] = [await newQueue({ retryLimit: 0 }), await newQueue()]
      const dependsOn = ['page_count', 'broken']
      const ids = await fixture.millpond.flow([
        ...dependsOn.map((ref) => ({ ref, queue: parents.name })),
        { ref: 'child', queue: children.name, dependsOn, onParentFailure: 'run' }
      ])
      const alone = await children.send({})
      await parents.work(({ ref }) => (ref === 'broken' ? Promise.reject(new Error('no')) : { start_time: 3 }))
      await work(children)
      assert.deepEqual(await children.result(ids.child), { page_count: { start_time: 3 } })
      assert.deepEqual(await children.result(alone.id), {})
      const broken = (await children.parents(ids.child, { includeOutputs: true })).find(({ ref }) => ref === 'broken')
      assert.deepEqual([broken.state, broken.output.message], ['failed', 'no'])
    })
  }

  test('outputs that exceed one response are read in pages', async (t) => {
    const queue = await newQueue()
    const dependsOn = Array.from({ length: 20 }, (_, index) => `part${index}`)
    const steps = [...dependsOn.map((ref) => ({ ref })), { ref: 'child', dependsOn }]
    const ids = await fixture.millpond.flow(steps.map((step) => ({ ...step, queue: queue.name })))
    const output = 'x'.repeat(1_000_000)
    for (const job of await queue.fetch({ maxJobs: 20 })) await queue.complete(job, { output })
    const { proxy, proxied } = await throughProxy(t, queue)
    const parents = await proxied.parents(ids.child, { includeOutputs: true })
    assert.deepEqual(parents.flatMap((own) => (own.output === output ? own.ref : [])).sort(), dependsOn.toSorted())
    assert.equal(proxy.requests.filter(({ url }) => url.includes('/parents')).length, 2)
  })
})
