import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Millpond, TerminalError } from 'millpond'

import { collect, untilState, useClient } from './support/client.mjs'
import { problem, startMock } from './support/mock.mjs'
import { eventually } from './support/wait.mjs'

/** A handler that runs until `finish()` is called or its signal aborts. */
function blockingHandler() {
  const state = { started: [], aborted: [] }
  const finished = new Promise((resolve) => (state.finish = resolve))
  state.handler = async (job, { signal }) => {
    state.started.push(job)
    await Promise.race([finished, once(signal, 'abort')])
    if (signal.aborted) state.aborted.push(signal.reason.code)
  }
  return state
}

describe('a worker', () => {
  const fixture = useClient()
  const { newQueue } = fixture

  test('stores results and errors, and retries unless the error is terminal', async () => {
    const queue = await newQueue({ retryLimit: 1 })
    await queue.work(({ data, retryCount }) => {
      if (data === 'terminal') throw new TerminalError('never')
      if (data === 'always' || retryCount === 0)
        throw Object.assign(new RangeError('too far'), { distance: 7 })
      return { attempt: retryCount + 1 }
    })
    const [flaky, always, terminal] = await queue.sendAll(
      ['flaky', 'always', 'terminal'].map((data) => ({ data }))
    )
    assert.deepEqual((await untilState(queue, flaky.id, 'completed')).output, { attempt: 2 })
    const { output, retryCount } = await untilState(queue, always.id, 'failed')
    assert.deepEqual(
      [output.name, output.message, output.distance, retryCount],
      ['RangeError', 'too far', 7, 1]
    )
    assert.equal((await untilState(queue, terminal.id, 'failed')).retryCount, 0)
  })

  test('leases no more jobs than it has free slots', async () => {
    const queue = await newQueue()
    await queue.sendAll(Array(20).fill({}))
    const blocking = blockingHandler()
    await queue.work(blocking.handler, { concurrency: 3 })
    assert.deepEqual([blocking.started.length, (await queue.get()).status.activeCount], [3, 3])
    blocking.finish()
    await eventually('all jobs complete', async () => (await queue.get()).status.completedCount === 20)
    assert.equal(blocking.started.length, 20)
  })

  test('settles a batch as a whole or job by job', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    await queue.sendAll([1, 2, 3, 4, 5, 6, 7].map((data) => ({ data })))
    const handlers = {
      1: () => {},
      3: () => Promise.reject(new Error('all')),
      5: (jobs) => Promise.allSettled(jobs.map(({ data }) => (data === 5 ? 'five' : Promise.reject('six')))),
      7: () => 'not a list of results'
    }
    const worker = await queue.workBatches((jobs) => handlers[jobs[0].data](jobs), {
      batchSize: 2,
      concurrency: 4
    })
    await worker.stop()
    const jobs = await collect(queue.findJobs())
    const states = ['completed', 'completed', 'failed', 'failed', 'completed', 'failed', 'failed']
    assert.deepEqual(
      jobs.map((job) => job.state),
      states
    )
    assert.deepEqual([jobs[4].output, jobs[5].output], ['five', { message: 'six' }])
    assert.match(jobs[6].output.message, /Promise\.allSettled/)
  })

  test('completes a job without an output that cannot be stored', async () => {
    const queue = await newQueue()
    const sent = await queue.sendAll([{ data: 0 }, { data: 1 }, { data: 2 }])
    const errors = []
    const outputs = ['x'.repeat(2 << 20), 1n, 'small']
    const worker = await queue.work(({ data }) => outputs[data], {
      concurrency: 3,
      onError: (error) => errors.push(error)
    })
    await worker.stop()
    const jobs = await Promise.all(sent.map(({ id }) => untilState(queue, id, 'completed')))
    assert.deepEqual([jobs.map((job) => job.output ?? null), errors.length], [[null, null, 'small'], 2])
  })

  test('aborts a handler that times out and stores the error', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    const { id } = await queue.send({})
    const blocking = blockingHandler()
    await queue.work(blocking.handler, { timeoutMs: 20 })
    assert.equal((await untilState(queue, id, 'failed')).output.code, 'handler_timeout')
    assert.deepEqual(blocking.aborted, ['handler_timeout'])
  })

  test('sends heartbeats, and aborts the handler when the job is no longer active', async () => {
    const queue = await newQueue({ heartbeatMs: 1500, retryLimit: 1000 })
    const { id } = await queue.send({})
    const blocking = blockingHandler()
    await queue.work(blocking.handler)
    await eventually('a heartbeat arrives', async () => {
      const job = await queue.getJob(id)
      return job.heartbeatTime > job.startTime
    })
    await queue.cancelJobs(id)
    await eventually('the handler is aborted', () => blocking.aborted.length === blocking.started.length)
    assert.deepEqual([blocking.aborted[0], (await queue.getJob(id)).state], ['lease_lost', 'cancelled'])
  })

  test('lets running handlers finish when its signal aborts, and takes no more jobs', async () => {
    const queue = await newQueue()
    await queue.sendAll([{}, {}])
    const blocking = blockingHandler()
    const controller = new AbortController()
    const worker = await queue.work(blocking.handler, { signal: controller.signal })
    controller.abort()
    blocking.finish()
    await worker.stopped
    assert.deepEqual(
      (await collect(queue.findJobs())).map((job) => job.state),
      ['completed', 'created']
    )
  })

  test('releases the jobs of handlers that outlast the stop timeout', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    await queue.send({})
    const blocking = blockingHandler()
    await (await queue.work(blocking.handler)).stop({ timeoutMs: 0 })
    assert.deepEqual([blocking.aborted, (await queue.fetch())[0].retryCount], [['worker_stopped'], 0])
  })

  test('leaves no job active when it stops during a fetch', async () => {
    const queue = await newQueue()
    await queue.sendAll(Array(1000).fill({}))
    for (let round = 0; round < 30; round++) {
      const worker = await queue.work(() => {}, { concurrency: 2 })
      await new Promise((resolve) => setTimeout(resolve, round % 6))
      await worker.stop()
    }
    await eventually('no job is active', async () => (await queue.get()).status.activeCount === 0)
    assert.ok((await queue.get()).status.completedCount >= 60)
  })

  test('refuses to start with an invalid option or without a queue', async () => {
    const queue = await newQueue()
    for (const options of [
      { concurrency: 0 },
      { timeoutMs: 1.5 },
      { batchSize: 2 },
      { minPriority: 'high' }
    ]) {
      await assert.rejects(
        queue.work(() => {}, options),
        { field: Object.keys(options)[0] }
      )
    }
    await assert.rejects(
      queue.workBatches(() => {}, { batchSize: 1001 }),
      { field: 'batchSize', limit: '1000' }
    )
    await assert.rejects(
      fixture.millpond.jobQueue('missing').work(() => {}),
      { code: 'queue_not_found' }
    )
  })

  test('completes its job and keeps working after a server crash', async () => {
    const queue = await newQueue()
    const before = await queue.send({})
    const blocking = blockingHandler()
    await queue.work(blocking.handler, { concurrency: 2 })
    await fixture.server.stop('SIGKILL')
    blocking.finish()
    await fixture.server.restart()
    const after = await queue.send({})
    for (const { id } of [before, after])
      assert.equal((await untilState(queue, id, 'completed')).retryCount, 0)
  })

  for (const refused of [false, true]) {
    const name = refused
      ? 'completes separately if a combined request fails'
      : 'completes with the next fetch'
    test(`${name} when all slots are busy`, async (t) => {
      const job = (id) => ({ id, lease_generation: '1', expire_in: '900s' })
      const { url, requests } = await startMock(t, ({ url, body }, response) => {
        if (requests.length === 1) return { jobs: [job('a')] }
        if (url.endsWith(':complete')) return { ids: ['a'] }
        if (!body.complete) return
        if (refused) return problem(response, 503, 'storage_unavailable')
        return { jobs: body.complete[0].id === 'a' ? [job('b')] : [] }
      })
      const millpond = await Millpond.connect({ url })
      const errors = []
      const handler = ({ id }) => (id === 'a' ? { doneBy: id } : setImmediate({ doneBy: id }))
      await millpond.jobQueue('q').work(handler, { onError: (error) => errors.push(error) })
      await eventually('the worker polls again', () => requests.length === 4)
      await millpond.close()
      const done = (id) => [{ id, lease_generation: '1', output: { doneBy: id } }]
      assert.deepEqual(
        [
          requests.flatMap(({ body }) => body.complete ?? []),
          requests.flatMap(({ body }) => body.jobs ?? [])
        ],
        refused ? [done('a'), done('a')] : [[...done('a'), ...done('b')], []]
      )
      assert.deepEqual(errors, [])
    })
  }

  test('reports a failed fetch and fetches again', async (t) => {
    const { url, requests } = await startMock(t, (_, response) => {
      if (requests.length === 1) return { jobs: [] }
      if (requests.length === 2) return problem(response, 500, 'internal')
    })
    const millpond = await Millpond.connect({ url })
    const errors = []
    await millpond.jobQueue('q').work(() => {}, { onError: (error) => errors.push(error.code) })
    await eventually('the worker fetches again', () => requests.length === 3)
    await millpond.close()
    assert.deepEqual(errors, ['internal'])
  })
})
