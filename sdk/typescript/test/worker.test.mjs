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

  test('a context keeps its own signal when it is copied, extended or wrapped', async () => {
    const queue = await newQueue()
    const contexts = []
    await queue.sendAll([{ data: 1 }, { data: 2 }])
    await queue.work((_, context) => void contexts.push(context))
    await eventually('both jobs', () => contexts.length === 2)
    const [first, second] = contexts
    assert.ok(first.signal instanceof AbortSignal && first.signal !== second.signal)
    for (const derived of [{ ...first }, Object.create(first), new Proxy(first, {})])
      assert.equal(derived.signal, first.signal)
  })

  test('a stop aborts a handler that has outlasted hundreds of others', async () => {
    const queue = await newQueue()
    const slow = blockingHandler()
    const sent = await queue.sendAll(Array.from({ length: 300 }, (_, data) => ({ data })))
    const worker = await queue.work((job, context) => job.data || slow.handler(job, context), { concurrency: 20 })
    await untilState(queue, sent.at(-1).id, 'completed')
    await worker.stop({ timeoutMs: 0 })
    assert.deepEqual(slow.aborted, ['worker_stopped'])
  })

  test('stores results and errors, and retries unless the error is terminal', async () => {
    const queue = await newQueue({ retryLimit: 1 })
    await queue.work(({ data, retryCount }) => {
      if (data === 'terminal') throw new TerminalError('never')
      if (data === 'always' || retryCount === 0) throw Object.assign(new RangeError('too far'), { distance: 7 })
      return { attempt: retryCount + 1 }
    })
    const [flaky, always, terminal] = await queue.sendAll(['flaky', 'always', 'terminal'].map((data) => ({ data })))
    assert.deepEqual((await untilState(queue, flaky.id, 'completed')).output, { attempt: 2 })
    const { output, retryCount } = await untilState(queue, always.id, 'failed')
    assert.deepEqual([output.name, output.message, output.distance, retryCount], ['RangeError', 'too far', 7, 1])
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

  test('aborts a handler that times out and stores the error', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    const { id } = await queue.send({})
    const blocking = blockingHandler()
    await queue.work(blocking.handler, { timeoutMs: 20 })
    assert.equal((await untilState(queue, id, 'failed')).output.code, 'handler_timeout')
    assert.deepEqual(blocking.aborted, ['handler_timeout'])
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
    for (const options of [{ concurrency: 0 }, { timeoutMs: 1.5 }, { batchSize: 2 }, { minPriority: 'high' }]) {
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

  test('fails only the job of a batch whose time has passed', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    const [short, long] = await queue.sendAll([{ expireInMs: 1000 }, { expireInMs: 600_000 }])
    let aborted
    const handler = async (_, { signal }) => {
      await untilState(queue, short.id, 'failed')
      aborted = signal.aborted
    }
    await queue.workBatches(handler, { batchSize: 2, onError() {} })
    await untilState(queue, long.id, 'completed')
    assert.equal(aborted, false)
  })

  test('aborts the signal of a job that times out before its batch, and reports its lease', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    const [short, long] = await queue.sendAll([{ expireInMs: 1000 }, { expireInMs: 600_000 }])
    const errors = []
    let reasons
    const handler = async (jobs, { signal, signalOf }) => {
      assert.throws(() => signalOf({ id: 'other' }), { field: 'job' })
      await untilState(queue, short.id, 'failed')
      await eventually('the job is aborted', () => signalOf(short).aborted)
      reasons = [...jobs.map(signalOf), signal].map(({ reason }) => reason?.code)
    }
    const onError = (error) => errors.push([error.code, error.value])
    const worker = await queue.workBatches(handler, { batchSize: 2, onError })
    await worker.stop({ timeoutMs: 120_000 })
    await eventually('the loss is reported', () => errors.length > 0)
    assert.deepEqual(reasons, ['handler_timeout', undefined, undefined])
    assert.deepEqual(errors, [['lease_lost', short.id]])
    assert.equal((await queue.getJob(long.id)).state, 'completed')
  })

  test('aborts the signal of a job whose lease is lost, and those of its batch on a stop', async () => {
    const queue = await newQueue()
    const [lost] = await queue.sendAll([{ heartbeatMs: 600_000 }, {}])
    let signals
    const handler = (jobs, { signal, signalOf }) => {
      signals = [...jobs.map(signalOf), signal]
      return once(signal, 'abort').then(() => {})
    }
    const worker = await queue.workBatches(handler, { batchSize: 2, onError() {} })
    await eventually('the handler starts', () => signals)
    await queue.cancelJobs(lost.id)
    await eventually('the job is aborted', () => signals[0].aborted)
    const reasons = () => signals.map(({ reason }) => reason?.code)
    assert.deepEqual(reasons(), ['lease_lost', undefined, undefined])
    await worker.stop({ timeoutMs: 0 })
    assert.deepEqual(reasons(), ['lease_lost', 'worker_stopped', 'worker_stopped'])
  })

  test('reports a lost lease, unless the handler settled the job itself', async () => {
    const queue = await newQueue()
    const operator = await Millpond.connect({ url: fixture.server.url })
    const [, ...lost] = await queue.sendAll(['own', 'returns', 'throws'].map((data) => ({ data })))
    const errors = []
    const handler = async (job) => {
      await (job.data === 'own' ? queue : operator.jobQueue(queue.name)).cancelJobs(job.id)
      if (job.data === 'throws') throw new Error('late')
    }
    await queue.work(handler, { onError: (error) => errors.push([error.code, error.value]) })
    await eventually('both are reported', () => errors.length >= 2)
    assert.deepEqual(
      errors.sort(),
      lost.map(({ id }) => ['lease_lost', id])
    )
    await operator.close()
  })

  test('stores an error without its credentials, and shortens one that is too large', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    const config = { headers: { Authorization: 'Bearer hunter2', Accept: 'text/plain' } }
    const errors = [{ config }, { body: 'x'.repeat(2 << 20) }].map((fields) =>
      Object.assign(new RangeError('upstream'), fields)
    )
    const sent = await queue.sendAll([{ data: 0 }, { data: 1 }])
    await queue.work(({ data }) => Promise.reject(errors[data]), { onError() {} })
    const [redacted, shortened] = await Promise.all(sent.map(({ id }) => untilState(queue, id, 'failed')))
    assert.deepEqual(redacted.output.config.headers, { Authorization: '[redacted]', Accept: 'text/plain' })
    assert.deepEqual(shortened.output, { name: 'RangeError', message: 'upstream', stack: errors[1].stack })
  })

  test('refuses an option that a call does not have', async () => {
    const queue = await newQueue()
    await queue.send({})
    const [job] = await queue.fetch()
    for (const method of ['release', 'touch', 'resumeJobs', 'retryJobs', 'deleteJobs'])
      await assert.rejects(queue[method](job, { waitMs: 5 }), { code: 'unknown_field', field: 'waitMs' })
    assert.equal((await queue.getJob(job.id)).state, 'active')
  })
})

describe('a worker on a mock server', () => {
  const job = (id, fields) => ({ id, lease_generation: '1', retry_count: 0, expire_in: '900s', ...fields })

  /** Starts a worker. `respond` gets the requests other than watches, which wait unless `onWatch` responds. */
  async function work(t, handler, respond, onWatch) {
    const calls = []
    const { url } = await startMock(t, (request, response) => {
      // A slow fetch reads its queue's heartbeat.
      if (request.method === 'GET' && request.url.endsWith('/q')) return problem(response, 403, 'forbidden')
      const verb = request.url.split(':')[1]
      if (verb === 'watch')
        return onWatch ? onWatch(request.body, response) : request.body.queues[0] ? undefined : { ready: [] }
      calls.push({ verb, ...request.body })
      return respond(calls.at(-1), response, calls.length)
    })
    const millpond = await Millpond.connect({ url })
    t.after(() => millpond.close({ timeoutMs: 0 }))
    const errors = []
    const worker = await millpond.jobQueue('q').work(handler, { onError: (error) => errors.push(error.code) })
    return { calls, errors, worker }
  }

  for (const refused of [false, true]) {
    test(refused ? 'completes separately if a combined request fails' : 'completes with the next fetch', async (t) => {
      const handler = ({ id }) => (id === 'a' ? { doneBy: id } : setImmediate({ doneBy: id }))
      const { calls, errors, worker } = await work(t, handler, ({ verb, complete }, response, count) => {
        if (count === 1) return { jobs: [job('a')] }
        if (verb === 'complete') return { ids: ['a'] }
        if (!complete) return { jobs: [] }
        if (refused) return problem(response, 429, 'server_overloaded')
        return { jobs: complete[0].id === 'a' ? [job('b')] : [], completed_ids: [complete[0].id] }
      })
      await eventually('the jobs are completed', () => calls.length >= (refused ? 4 : 3))
      await worker.stop()
      const done = (id) => [{ id, lease_generation: '1', output: { doneBy: id } }]
      assert.deepEqual(
        [calls.flatMap((call) => call.complete ?? []), calls.flatMap((call) => call.jobs ?? [])],
        refused ? [done('a'), done('a')] : [[...done('a'), ...done('b')], []]
      )
      assert.deepEqual(errors, [])
    })
  }

  test('abandons and reports a failed fetch, and fetches again under a new number', async (t) => {
    const respond = ({ verb }, response, count) =>
      count === 2
        ? problem(response, 500, 'internal')
        : verb === 'fetch'
          ? { jobs: count === 1 ? [] : [job('a')] }
          : { ids: ['a'], released_count: 0 }
    const onWatch = ({ queues }) => ({ ready: queues[0]?.max_jobs ? [0] : [] })
    const blocking = blockingHandler()
    const { calls, errors } = await work(t, blocking.handler, respond, onWatch)
    await eventually('the job starts', () => blocking.started.length > 0)
    assert.deepEqual(
      calls.map((call) => call.fetch_number ?? call.fetch_numbers),
      [1, 2, [2], 3]
    )
    assert.deepEqual([errors, calls[2].worker_id], [['internal'], calls[0].worker.id])
  })

  test('long-polls on a server without watches', async (t) => {
    const blocking = blockingHandler()
    const respond = ({ verb, worker, wait }, response) => {
      if (worker) return problem(response, 400, 'unknown_field', { field: 'worker' })
      return verb === 'fetch' ? { jobs: wait ? [job('a')] : [] } : { ids: ['a'] }
    }
    const { calls, errors } = await work(t, blocking.handler, respond, (_, response) =>
      problem(response, 404, 'not_found')
    )
    await eventually('the job starts', () => blocking.started.length > 0)
    assert.deepEqual([calls.map((call) => call.wait), errors], [[undefined, undefined, '20s'], []])
  })

  for (const held of [true, false]) {
    test(`asks the server about a lease that may have ended, and ${held ? 'starts' : 'skips'} the handler`, async (t) => {
      const now = performance.now.bind(performance)
      let blockedMs = 0
      t.mock.method(performance, 'now', () => now() + blockedMs)
      const started = []
      const { calls, errors, worker } = await work(
        t,
        ({ id }) => void started.push(id),
        ({ verb, complete }, _, count) => {
          if (verb !== 'fetch') return { ids: held ? ['a'] : [] }
          if (count > 1) return { jobs: [], completed_ids: complete && ['a'] }
          blockedMs = 7000
          return { jobs: [job('a', { expire_in: '1s' })] }
        }
      )
      await eventually('the attempt ends', () => started.length + errors.length > 0)
      await worker.stop()
      assert.deepEqual([calls[1].verb, started, errors], held ? ['touch', ['a'], []] : ['touch', [], ['lease_lost']])
    })
  }
})
