// A send whose response is lost is repeated, and reports what its first try has stored.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newJobId } from 'millpond'
import { Millpond as EdgeMillpond } from 'millpond/edge'

import { startBoss } from './pg-boss/support.mjs'
import { useApps } from './support/apps.mjs'
import { collect } from './support/client.mjs'

const { proxiedApp, newName } = useApps()

/** Makes the proxy lose the response to the next send. */
function loseNext(proxy) {
  proxy.lost = 0
  proxy.drop = ({ verbs }) => verbs.some((verb) => /^(send|flow|publish)$/.test(verb)) && proxy.lost++ === 0
}

async function start(t, faults) {
  const { app, proxy } = await proxiedApp(t, faults)
  const task = app.task(newName())
  await task.queue.create()
  await task.queue.subscribe(task.name)
  const edge = new EdgeMillpond({ url: proxy.url }).task(task.name)
  return { app, proxy, task, edge, count: async () => (await collect(task.queue.findJobs())).length }
}

const SENDS = {
  enqueue: ({ task }, id) => task.enqueue(1, { id }),
  enqueueAll: async ({ app, task }, id) => (await app.enqueueAll([task.prepare(1, { id })]))[0],
  send: ({ task }, id) => task.queue.send(1, { id }),
  publish: async ({ app, task }, id) => (await app.publish(task.name, 1, { id }))[0],
  'an edge enqueue': ({ edge }, id) => edge.enqueue(1, { id })
}

for (const [name, send] of Object.entries(SENDS)) {
  test(`${name} with its own ID tells its first try from another call`, async (t) => {
    const started = await start(t)
    const id = newJobId()
    loseNext(started.proxy)
    assert.equal((await send(started, id)).created, true)
    assert.equal(started.proxy.lost, 2)
    loseNext(started.proxy)
    assert.equal((await send(started, id)).reason, 'duplicate_id')
    assert.equal(await started.count(), 1)
  })

  test(`${name} with its own ID works on a server without send_id`, async (t) => {
    assert.equal((await send(await start(t, { lacks: 'send_id' }), newJobId())).created, true)
  })
}

const FLOWS = {
  'a flow builder': async ({ app, task }, id) => {
    const flow = app.flow()
    const first = flow.add('first', task.prepare(1, { id }))
    flow.add('second', task.prepare(2), { dependsOn: [first] })
    await flow.enqueue()
    return first.id
  },
  sendFlow: async ({ app, task: { name: queue } }, id) => {
    const { flowId, ids } = await app.sendFlow([
      { ref: 'first', queue, id },
      { ref: 'second', queue, dependsOn: ['first'] }
    ])
    assert.equal((await app.getFlow(flowId)).jobs[1].id, ids.second)
    return ids.first
  }
}

for (const [name, send] of Object.entries(FLOWS)) {
  test(`${name} returns its stored flow, and conflicts only with another call`, async (t) => {
    const started = await start(t)
    for (const id of [undefined, newJobId()]) {
      loseNext(started.proxy)
      const first = await send(started, id)
      assert.equal(started.proxy.lost, 2)
      await assert.rejects(send(started, first), { code: 'job_conflict' })
    }
    assert.equal(await started.count(), 4)
  })

  test(`${name} with its own ID is not repeated on a server without send_id`, async (t) => {
    const started = await start(t, { lacks: 'send_id' })
    await send(started, newJobId())
    loseNext(started.proxy)
    await assert.rejects(send(started, newJobId()), { code: 'connection_lost', effect: 'unknown' })
    assert.equal(await started.count(), 4)
  })
}

test('a flow builder with its own ID can be enqueued again', async (t) => {
  const { app, task, count } = await start(t)
  const flow = app.flow()
  flow.add('only', task.prepare(1, { id: newJobId() }))
  await flow.enqueue()
  await flow.enqueue()
  assert.equal(await count(), 1)
})

test("the pg-boss adapter's flow, send and insert return their IDs", async (t) => {
  const { proxy } = await proxiedApp(t)
  const boss = await startBoss(t, { url: proxy.url })
  const [first, second, third] = [newJobId(), newJobId(), newJobId()]
  const flow = [
    { ref: 'a', name: 'q', options: { id: first } },
    { ref: 'b', name: 'q', dependsOn: ['a'] }
  ]
  loseNext(proxy)
  assert.equal((await boss.flow(flow)).a, first)
  loseNext(proxy)
  assert.equal(await boss.send('q', {}, { id: second }), second)
  loseNext(proxy)
  assert.deepEqual(await boss.insert('q', [{ id: third }], { returnId: true }), [third])
  assert.equal(await boss.send('q', {}, { id: second }), null)
  await assert.rejects(boss.flow(flow), /could not be created/)
})
