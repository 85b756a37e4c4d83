// An output that is missing is an error for whoever reads it, and never a silent `undefined`.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'

import { untilState, useClient } from './support/client.mjs'

const fixture = useClient()
const { newQueue, throughProxy } = fixture

const cycle = {}
cycle.self = cycle
const nested = (levels) => Array.from({ length: levels }).reduce((inner) => [inner], 0)
const throwing = (thrown) => ({
  toJSON() {
    throw thrown
  }
})
/** Each output, and what its `outputError` says. */
const UNSTORABLE = [
  [1n, /BigInt/],
  [NaN, /NaN/],
  [cycle, /circular/],
  ['x'.repeat(2 << 20), /1048576/],
  ['x'.repeat(17 << 20), /limit/],
  [nested(61), /60/],
  [nested(100_000), /./],
  [throwing(new Error(`\0\ud800${'é'.repeat(2000)}`)), /é$/],
  [throwing(new Error()), /not JSON/]
]

describe('an output that cannot be stored', () => {
  const outputOf = ({ data }) => (data === null ? 'small' : UNSTORABLE[data][0])
  for (const [name, work] of Object.entries({
    'a handler': (queue, onError) => queue.work(outputOf, { concurrency: 10, onError }),
    'a batch handler': (queue, onError) =>
      queue.workBatches((jobs) => Promise.allSettled(jobs.map(outputOf)), { batchSize: 10, onError })
  })) {
    test(`completes the job of ${name}, and is thrown by result`, async () => {
      const queue = await newQueue()
      const [small, ...sent] = await queue.sendAll([null, ...UNSTORABLE.keys()].map((data) => ({ data })))
      const errors = []
      await (await work(queue, (error) => errors.push(error))).stop()
      assert.equal(await queue.result(small.id), 'small')
      assert.deepEqual([(await queue.get()).status.completedCount, errors.length], [sent.length + 1, sent.length])
      for (const [index, { id }] of sent.entries()) {
        const [, message] = UNSTORABLE[index]
        await assert.rejects(queue.result(id), { code: 'output_unavailable', value: id, message })
        assert.match((await queue.getJob(id)).outputError, message)
      }
    })
  }

  test('includes one that a proxy refuses', async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    proxy.refuse = ({ body }) => body.length > 10_000 && 413
    const { id } = await queue.send({})
    await proxied.work(() => 'x'.repeat(10_000), { onError() {} })
    await assert.rejects(queue.result(id), { code: 'output_unavailable', message: /a proxy refused/ })
  })

  test('still completes the job on a server that cannot record why', async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    proxy.lacks = 'output_error'
    const { id } = await queue.send({})
    await proxied.work(() => 1n, { onError() {} })
    assert.equal((await untilState(queue, id, 'completed')).outputError, undefined)
  })
})

describe('parentOutputs', () => {
  /** Completes the parents `good` and `bad`, and returns the queue of their child, with the flow's IDs. */
  async function runParents(badOutput) {
    const [parents, children] = [await newQueue(), await newQueue({ retryLimit: 0 })]
    const dependsOn = ['good', 'bad']
    const ids = await fixture.millpond.flow([
      ...dependsOn.map((ref) => ({ ref, queue: parents.name })),
      { ref: 'child', queue: children.name, dependsOn }
    ])
    const handler = ({ ref }) => (ref === 'good' ? 10 : badOutput)
    await (await parents.work(handler, { concurrency: 2, onError() {} })).stop()
    return { parents, children, ids }
  }

  test('throws only for the entry whose output could not be stored', async () => {
    const { children, ids } = await runParents(1n)
    let outputs
    await children.work(async (_, { parentOutputs }) => (outputs = await parentOutputs()), { onError() {} })
    await assert.rejects(children.result(ids.child), { code: 'output_unavailable', value: ids.child })
    assert.deepEqual([outputs.good, Object.keys(outputs).sort()], [10, ['bad', 'good']])
    for (const read of [() => outputs.bad, () => Object.values(outputs)])
      assert.throws(read, { code: 'output_unavailable', value: ids.bad, message: /^parent bad .*BigInt/ })
    const parents = await children.parents(ids.child, { includeOutputs: true })
    assert.match(parents.find(({ ref }) => ref === 'bad').outputError, /BigInt/)
  })

  test("rejects if a parent's output was deleted", async () => {
    const { parents, children, ids } = await runParents(10)
    await parents.deleteJobs(ids.bad)
    await children.work((_, { parentOutputs }) => parentOutputs())
    await assert.rejects(children.result(ids.child), ({ cause }) => cause.code === 'output_unavailable')
    assert.deepEqual(
      (await children.parents(ids.child, { includeOutputs: true })).map(({ ref }) => ref),
      ['good']
    )
  })
})

test('a notification says why its job has no output', async () => {
  const notifications = await newQueue()
  const queue = await newQueue({ onComplete: notifications.name })
  await queue.send({})
  await (await queue.work(() => 1n, { onError() {} })).stop()
  assert.match((await notifications.fetch())[0].source.outputError, /BigInt/)
})
