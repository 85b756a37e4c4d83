// A handler's null reaches every reader as null, and no result as undefined.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { codecOf } from './codec/support.mjs'
import { useApps, work } from './support/apps.mjs'
import { collect } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const { newApp, proxiedApp, newName } = useApps()
const typeOf = (value) => (value === null ? 'null' : typeof value)

for (const [result, codec] of [[null], [undefined], [null, codecOf('a')]]) {
  test(`every reader gets a result of ${result}${codec ? ', with a codec' : ''}`, async (t) => {
    const app = newApp(t, { codec })
    const copies = []
    const notice = app.task(newName(), (_, { source }) => void copies.push(source.output))
    const find = app.task(newName(), { onComplete: notice.name }, (_, job) => (job.log('carried'), result))
    const caller = app.task(newName(), async (_, job) => {
      const step = await job.step('step', () => result)
      const one = await job.call('one', find.prepare())
      const all = await job.callAll('all', [find.prepare(1), find.prepare(2)])
      const [{ value }] = await job.callAll('settled', [find.prepare()], { settled: true })
      return [step, one, ...all, value].map(typeOf)
    })
    const child = app.task(newName(), async (_, job) => typeOf((await job.parentOutputs()).parent))
    await work(app)
    const flow = app.flow()
    const parent = flow.add('parent', find.prepare())
    const last = flow.add('child', child.prepare(), { dependsOn: [parent] })
    await flow.enqueue()

    assert.equal(await last.result(), typeOf(result))
    assert.equal(await parent.result(), result)
    assert.equal((await parent.get()).output, result)
    assert.equal((await collect(parent.events())).at(-1).output, result)
    assert.deepEqual(await (await caller.enqueue()).result(), Array(5).fill(typeOf(result)))
    assert.deepEqual(await caller.run(null, { sent: [] }), Array(5).fill(typeOf(result)))
    await eventually('every completion is copied', () => copies.length === 5)
    assert.deepEqual(copies, Array(5).fill(result))
  })
}

const WAYS = {
  work: (queue, options) => queue.work((_, { log }) => (log('carried'), null), options),
  workBatches: (queue, options) =>
    queue.workBatches((jobs) => Promise.allSettled(jobs.map(() => null)), { ...options, batchSize: 2 }),
  complete: async (queue) => queue.complete(await queue.fetch(), { output: null })
}

for (const [name, complete] of Object.entries(WAYS)) {
  for (const lacks of [undefined, 'null_output']) {
    test(`${name} ${lacks ? 'completes without an output on a server without null_output' : 'stores null'}`, async (t) => {
      const { app } = await proxiedApp(t, { lacks })
      const queue = app.jobQueue(newName())
      await queue.create({ retryLimit: 0 })
      const { id } = await queue.send(1)
      const errors = []
      await complete(queue, { onError: (error) => errors.push(error) })
      assert.deepEqual([await queue.result(id), errors], [lacks ? undefined : null, []])
    })
  }
}
