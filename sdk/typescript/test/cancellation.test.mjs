import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'

import { collect, untilState, useClient } from './support/client.mjs'
import { quickenHeartbeats } from './support/proxy.mjs'
import { eventually } from './support/wait.mjs'

const untilNotified = (proxy) =>
  eventually('the worker acknowledges the cancellation', () =>
    proxy.requests.some(({ body }) => /"cancellations_after":[1-9]/.test(body))
  )

const fixture = useClient()
const { newQueue, throughProxy } = fixture

describe('cancelling a job', () => {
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
})

/**
 * Starts a worker through a proxy, and waits for its first watch, without which the server holds no place. Each of
 * `calls` is a handler's job and context, and runs until its `finish`.
 */
async function workByHand(t, queue, options) {
  const { proxy, proxied } = await throughProxy(t, queue)
  proxy.rewrite = quickenHeartbeats
  const [calls, errors] = [[], []]
  const handler = (job, context) => new Promise((finish) => calls.push({ ...context, job, finish }))
  const worker = await proxied.work(handler, { onError: ({ code }) => errors.push(code), ...options })
  await eventually('the worker is connected', async () =>
    (await collect(fixture.millpond.workers(queue.name))).some(({ state }) => state === 'connected')
  )
  const watches = () => proxy.requests.filter(({ url }) => url.endsWith(':watch')).map(({ body }) => JSON.parse(body))
  const untilStopping = (...ids) =>
    eventually(`stopping is [${ids}]`, () => `${watches().at(-1)?.queues[0].stopping ?? ''}` === `${ids}`)
  return { proxy, proxied, worker, calls, errors, watches, untilStopping }
}

describe('a handler is aborted with the reason', () => {
  const fenced = (verb) => async (queue, id) => queue[verb](await queue.getJob(id))
  for (const [call, reason, end] of [
    ['cancelJobs', 'cancelled', (queue, id) => queue.cancelJobs(id)],
    ['deleteJobs', 'deleted', (queue, id) => queue.deleteJobs(id)],
    ['purge', 'deleted', (queue) => queue.purge(['active'])],
    ['delete', 'deleted', (queue) => queue.delete()],
    ['fail', 'failed', (queue, id) => queue.fail(id)],
    ['release', 'released', (queue, id) => queue.release(id)],
    ['a fenced deleteJobs', 'deleted', fenced('deleteJobs')],
    ['a fenced fail', 'failed', fenced('fail')],
    ['a fenced release', 'released', fenced('release')]
  ]) {
    for (const client of ['another', 'its own']) {
      test(`after ${call} by ${client} client`, async (t) => {
        const queue = await newQueue()
        const { id } = await queue.send({})
        const { proxied, calls } = await workByHand(t, queue)
        await end(client === 'another' ? queue : proxied, id)
        const { code, message } = await eventually('it is aborted', () => calls[0].signal.reason)
        assert.deepEqual([code, message], ['lease_lost', `lost the lease of job ${id}: it was ${reason} while it ran`])
      })
    }
  }
})

test('a job from a lookup is failed and released on a server without `abort`', async (t) => {
  for (const [verb, state] of [
    ['fail', 'failed'],
    ['release', 'created']
  ]) {
    const queue = await newQueue({ retryLimit: 0 })
    const { id } = await queue.send({})
    const { proxy, proxied } = await workByHand(t, queue)
    proxy.lacks = 'abort'
    assert.deepEqual(await proxied[verb](await queue.getJob(id)), [id])
    const sent = proxy.requests.filter(({ url }) => url.endsWith(`:${verb}`))
    assert.deepEqual(
      sent.map(({ body }) => JSON.parse(body).jobs[0].abort),
      [true, undefined]
    )
    assert.equal((await queue.getJob(id)).state, state)
  }
})

describe('a handler that outlives its lease', () => {
  test('is listed from the acknowledgement until it ends, and keeps its key', async (t) => {
    const queue = await newQueue({ policy: 'singleton' })
    const [first, second] = await queue.sendAll([{}, {}])
    const { calls, watches, untilStopping } = await workByHand(t, queue, { concurrency: 2 })
    await queue.cancelJobs(first.id)
    await untilStopping(first.id)
    assert.deepEqual(watches().find((watch) => watch.cancellations_after > 0).queues[0].stopping, [first.id])
    assert.deepEqual([await queue.fetch(), calls.length], [[], 1])
    calls[0].finish()
    await untilState(queue, second.id, 'active')
    assert.equal(watches().at(-1).queues[0].stopping, undefined)
  })

  for (const [cause, options, end] of [
    ['a timeout', { timeoutMs: 1 }, () => {}],
    ['a refused heartbeat', {}, (queue, { job }) => queue.complete(job)],
    ['it has cancelled its own job', {}, (_, { job }, proxied) => proxied.cancelJobs(job)]
  ]) {
    test(`is listed after ${cause}`, async (t) => {
      const queue = await newQueue({ retryLimit: 0, heartbeatMs: cause.includes('heartbeat') ? 3_600_000 : null })
      const { id } = await queue.send({})
      const { proxied, calls, untilStopping } = await workByHand(t, queue, options)
      await end(queue, await eventually('it starts', () => calls[0]), proxied)
      await untilStopping(id)
      calls[0].finish()
      await untilStopping()
    })
  }

  for (const heartbeatMs of [null, 3_600_000]) {
    test(`stores all its reports ${heartbeatMs ? 'after a refused heartbeat' : 'after a cancellation'}`, async (t) => {
      const queue = await newQueue({ retryLimit: 0, heartbeatMs })
      const { id } = await queue.send({})
      const { proxy, worker, calls, errors } = await workByHand(t, queue)
      const { log, progress, signal, finish } = await eventually('it starts', () => calls[0])
      const isReport = ({ verbs }) => verbs.includes('report')
      proxy.refuse = (seen) => isReport(seen) && eventually('it is aborted', () => signal.aborted).then(() => {})
      log('in flight')
      await eventually('a report is sent', () => proxy.requests.some(isReport))
      log('buffered')
      await queue.cancelJobs(id)
      await eventually('the lease is lost', () => (heartbeatMs ? errors.length > 0 : signal.aborted))
      log('cleaned up')
      progress('last')
      finish()
      await worker.stop()
      const job = await queue.getJob(id)
      assert.deepEqual(errors, ['lease_lost'])
      assert.deepEqual(
        [job.logs.map(({ text }) => text), job.progress],
        [['in flight', 'buffered', 'cleaned up'], 'last']
      )
    })
  }

  test('stores its last report after an outage that outlasts the wait for one', async (t) => {
    const queue = await newQueue()
    const { id } = await queue.send({})
    const { proxy, calls, errors, untilStopping } = await workByHand(t, queue)
    await queue.cancelJobs(id)
    await untilStopping(id)
    let heartbeatsLeft = 8
    proxy.refuse = ({ verbs }) => (verbs.includes('touch') ? heartbeatsLeft-- : heartbeatsLeft) > 0 && 503
    calls[0].progress('last')
    calls[0].finish()
    await eventually('it is stored', async () => (await queue.getJob(id)).progress)
    assert.deepEqual(errors, ['lease_lost'])
  })

  test('stores its last report before its released job starts again', async (t) => {
    const queue = await newQueue()
    const { id } = await queue.send({})
    const { calls, untilStopping } = await workByHand(t, queue, { concurrency: 2 })
    await queue.release(await queue.getJob(id))
    await untilStopping(id)
    calls[0].progress('last')
    calls[0].finish()
    assert.equal((await eventually('it starts again', () => calls[1])).job.progress, 'last')
  })

  test('does not affect the next attempt of its job in the same worker', async (t) => {
    const queue = await newQueue()
    const { id } = await queue.send({})
    const { proxy, proxied, calls, errors } = await workByHand(t, queue, { concurrency: 2 })
    await proxied.release(calls[0].job)
    await eventually('it starts again', () => calls[1])
    assert.deepEqual(await proxied.fail(calls[0].job), [])
    calls[0].finish('stale')
    await eventually('its result is refused', () =>
      proxy.requests.some(({ body, isPending }) => body.includes('"stale"') && isPending === false)
    )
    assert.deepEqual(
      [calls[0].signal.aborted, calls[1].signal.aborted, (await queue.getJob(id)).state, errors],
      [false, false, 'active', []]
    )
    await queue.cancelJobs(id)
    calls[1].finish()
    await eventually('the loss of the second lease is reported', () => errors.includes('lease_lost'))
  })
})
