import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'

import { untilState, useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const untilNotified = (proxy) =>
  eventually('the worker acknowledges the cancellation', () =>
    proxy.requests.some(({ body }) => /"cancellations_after":[1-9]/.test(body))
  )

describe('cancelling a job', () => {
  const fixture = useClient()
  const { newQueue, throughProxy } = fixture

  test('aborts its handler from any client, with or without a heartbeat, and after a restart', async (t) => {
    const queue = await newQueue()
    const { proxied: other } = await throughProxy(t, queue)
    const [signals, errors] = [new Map(), []]
    const handler = ({ id }, { signal }) => once(signals.set(id, signal).get(id), 'abort').then(() => {})
    const worker = await queue.work(handler, { onError: ({ code }) => errors.push(code) })
    for (const [client, options, restart] of [[other], [queue, { heartbeatMs: 600_000 }], [queue, {}, true]]) {
      const { id } = await queue.send({}, options)
      const signal = await eventually('the handler starts', () => signals.get(id))
      if (restart) await fixture.server.restart()
      await client.cancelJobs(id)
      assert.equal((await eventually('it is aborted', () => signal.reason)).code, 'lease_lost')
    }
    await worker.stop()
    assert.deepEqual(errors, ['lease_lost'])
  })

  test('does not abort the handler that cancelled it', async (t) => {
    const { proxy, proxied } = await throughProxy(t, await newQueue())
    await proxied.send({})
    const seen = []
    const handler = async (job, { signal }) => {
      await proxied.cancelJobs(job)
      await untilNotified(proxy)
      seen.push(signal.aborted)
    }
    await (await proxied.work(handler, { onError: (error) => seen.push(error) })).stop()
    assert.deepEqual(seen, [false])
  })

  test('aborts a batch only with its last job', async () => {
    const queue = await newQueue()
    const [first, last] = await queue.sendAll([{}, {}])
    let context
    await queue.workBatches((_, own) => once((context = own).signal, 'abort').then(() => {}), { batchSize: 2 })
    await queue.cancelJobs(first.id)
    await eventually('the job is aborted', () => context.signalOf(first).aborted)
    assert.deepEqual([context.signalOf(last).aborted, context.signal.aborted], [false, false])
    await queue.cancelJobs(last.id)
    await eventually('the batch is aborted', () => context.signal.aborted)
  })

  test('skips the handler if it overtakes the response of the fetch', async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    const handled = []
    await proxied.work(({ data }) => void handled.push(data))
    proxy.delay = ({ url }, body) => url.endsWith(':fetch') && body.includes('doomed') && untilNotified(proxy)
    const [doomed, next] = await queue.sendAll([{ data: 'doomed' }, { data: 'next' }])
    await untilState(queue, doomed.id, 'active')
    await queue.cancelJobs(doomed.id)
    await untilState(queue, next.id, 'completed')
    assert.deepEqual(handled, ['next'])
  })
})
