// Random workloads on workers that share a cap, on fake timers and a server in memory.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'

import { MillpondError } from '../dist/base/errors.js'
import { batchKind } from '../dist/queues/handler.js'
import { BoundedRun } from '../dist/worker/bounded-run.js'
import { Cap } from '../dist/worker/cap.js'
import { Session } from '../dist/worker/session.js'
import { Worker } from '../dist/worker/worker.js'
import { fakeConnection, manualClock } from './support/clock.mjs'

const clock = manualClock()
const sleep = (ms) => new Promise((resolve) => clock.setTimeout(resolve, ms))
const TIMEOUT_MS = 150
const CALL_MAX_MS = 200
const POLL_INTERVAL_MS = 250

/** Leases jobs and serves watches. `onRequest` sees each request as it is sent. */
function memoryServer(latencies, onRequest) {
  const server = { ready: [], cancelled: [], leasedCount: 0, watch: undefined }
  let respondToWatch
  let requestCount = 0
  server.notify = () => respondToWatch?.()
  function fetch(queue, { max_jobs, complete = [] }) {
    const jobs = server.ready.filter((job) => job.queue === queue).slice(0, max_jobs)
    server.ready = server.ready.filter((job) => !jobs.includes(job))
    server.leasedCount += jobs.length
    return { jobs, completed_ids: complete.map(({ id }) => id) }
  }
  function watch({ number, queues, wait, cancellations_after }) {
    return new Promise((resolve) => {
      const respond = (isDue) => {
        const hasJob = ({ queue, max_jobs }) => max_jobs > 0 && server.ready.some((job) => job.queue === queue)
        const ready = queues.flatMap((entry, index) => (hasJob(entry) ? index : []))
        const cancelled = server.cancelled.slice(cancellations_after)
        if (isDue || ready.length + cancelled.length > 0) resolve({ ready, cancelled })
      }
      respond(wait === '0s' || number !== server.watch.number)
      if (number !== server.watch.number) return
      respondToWatch?.(true)
      respondToWatch = respond
    })
  }
  server.request = async (method, path, { body, json }) => {
    if (method === 'GET') return {}
    const request = JSON.parse(json ?? JSON.stringify(body))
    const [, queue, verb] = /([^/]+):(\w+)$/.exec(path)
    if (verb === 'combine') throw new MillpondError('not_found', 'no such route', { status: 404 })
    if (verb === 'watch') server.watch = request
    onRequest(verb, queue, request)
    await sleep(latencies[requestCount++ % latencies.length])
    if (verb === 'watch') return watch(request).finally(() => (request.hasEnded = true))
    return verb === 'fetch' ? fetch(queue, request) : { ids: request.jobs.map(({ id }) => id) }
  }
  return server
}

const workloads = fc.record({
  size: fc.integer({ min: 1, max: 4 }),
  latencies: fc.array(fc.integer({ min: 1, max: 10 }), { minLength: 1, maxLength: 4 }),
  queues: fc.array(
    fc.record({ concurrency: fc.integer({ min: 1, max: 5 }), batchSize: fc.integer({ min: 1, max: 3 }) }),
    { minLength: 2, maxLength: 4 }
  ),
  // Each job of the first queue then sends another, until the other queues are done.
  floods: fc.boolean(),
  jobs: fc.array(
    fc.record({
      queue: fc.nat(),
      sentAt: fc.nat(600),
      // Handlers ignore their signal, so a long one outlasts its timeout.
      takesMs: fc.integer({ min: 20, max: CALL_MAX_MS }),
      end: fc.constantFrom('returns', 'throws', 'is cancelled')
    }),
    { maxLength: 12 }
  ),
  drains: fc.boolean(),
  stopAt: fc.option(fc.nat(800), { freq: 2 })
})

async function check({ size, latencies, queues, floods, jobs, drains, stopAt }) {
  const problems = []
  const expect = (holds, problem) => holds || problems.push(problem)
  const unstarted = new Set(jobs)
  let [calls, startedCount, sentCount] = [0, 0, 0]
  const server = memoryServer(latencies, (verb, queue, request) => {
    if (verb !== 'fetch') return
    expect(request.max_jobs <= (size - calls) * queues[queue].batchSize, 'a fetch asks for jobs that cannot start')
  })
  function send(job) {
    const fields = { lease_generation: '1', retry_count: 0, retry_limit: 0, expire_in: '900s' }
    server.ready.push({
      ...fields,
      id: `${sentCount++}`,
      queue: `${job.queue % queues.length}`,
      data: jobs.indexOf(job)
    })
    server.notify()
  }
  const flood = { queue: 0, takesMs: 60 }
  async function handle(batch) {
    expect(++calls <= size, 'too many calls are in flight')
    startedCount += batch.length
    for (const { data } of batch) unstarted.delete(jobs[data])
    for (const { data } of batch) if (data < 0 && unstarted.size > 0) send(flood)
    const [{ id, queue, data }] = batch
    const { takesMs, end } = jobs[data] ?? flood
    if (end === 'is cancelled')
      server.cancelled.push({ id, queue, lease_generation: '1', number: server.cancelled.length + 1 })
    server.notify()
    const startedBefore = startedCount
    await sleep(10)
    const isWatching = !server.watch.hasEnded && server.watch.queues.some(({ max_jobs }) => max_jobs > 0)
    expect(calls < size || startedCount > startedBefore || !isWatching, 'a worker at its cap watches for jobs')
    await sleep(takesMs - 10)
    calls -= 1
    if (end === 'throws') throw new Error('failed')
  }

  const session = new Session(fakeConnection(server.request))
  const cap = new Cap(size, () => session.watchers.acknowledge())
  if (floods) for (let count = 0; count < 16; count++) send(flood)
  for (const job of jobs) void sleep(drains ? 0 : job.sentAt).then(() => send(job))
  const run = BoundedRun.of(session, { drain: drains })
  const starting = queues.map((options, queue) =>
    Worker.start(session, `${queue}`, batchKind(session, handle), {
      ...options,
      cap,
      run,
      timeoutMs: TIMEOUT_MS,
      onError() {}
    })
  )
  await clock.advance(Math.max(...latencies))
  const workers = await Promise.all(starting)
  let isStopped = false
  const stopped = Promise.all(workers.map((worker) => worker.stopped)).then(() => (isStopped = true))
  const stopping = new AbortController()
  function stop() {
    stopping.abort()
    return Promise.all(workers.map((worker) => worker.stop()))
  }
  void run?.supervise({ started: Promise.resolve(workers), stopping: stopping.signal, stopped, stop })

  // In the worst case, one slot serves every queue in turn for each job, and the first queue's backlog before that.
  const turnMs = POLL_INTERVAL_MS + (queues.length + 1) * (CALL_MAX_MS + 50)
  const end = clock.now() + (stopAt ?? 600 + (jobs.length + 16) * turnMs)
  const isDone = () => unstarted.size + server.ready.length === 0
  while (!isDone() && clock.now() < end) await clock.advance(Math.min(100, end - clock.now()))
  if (stopAt === null) {
    expect(isDone(), 'a job starves')
    await clock.advance(20)
    expect(server.leasedCount === startedCount, 'a job was leased but not started')
  }
  if (!drains || stopAt !== null) void stop()
  await clock.advance(2000)
  expect(isStopped, 'the workers do not stop')
  assert.deepEqual(problems, [])
}

test('a cap bounds the calls in flight, leases only what can start, and starves no queue', async () => {
  await fc.assert(fc.property(workloads, check), { numRuns: Number(process.env.MILLPOND_TEST_CAP_RUNS ?? 80) })
})

/** Runs the backlogs `a`, `b` and `c` in one slot. Returns the starts after the `idle` queues get a job each. */
async function startsAfterReport(idle) {
  const server = memoryServer([1], () => {})
  const fields = { lease_generation: '1', retry_count: 0, retry_limit: 0, expire_in: '900s' }
  let sentCount = 0
  const send = (queue) => server.ready.push({ ...fields, id: `${sentCount++}`, queue })
  for (const queue of 'abc'.repeat(10)) send(queue)
  const session = new Session(fakeConnection(server.request))
  const cap = new Cap(1, () => session.watchers.acknowledge())
  const starts = []
  const kind = batchKind(session, async ([{ queue }]) => {
    starts.push(queue)
    await sleep(1000)
  })
  const starting = [...'abc', ...idle].map((queue) => Worker.start(session, queue, kind, { batchSize: 1, cap }))
  await clock.advance(6500)
  starts.length = 0
  for (const queue of idle) send(queue)
  await clock.advance(6000)
  const stopped = Promise.all(starting.map(async (worker) => (await worker).stop()))
  await clock.advance(2000)
  await stopped
  return starts.join('')
}

test('a reported job takes the next slot ahead of the backlogs', async () => {
  assert.match(await startsAfterReport('x'), /^x(abc|bca|cab)/)
})

test('reported jobs alternate with the backlogs', async () => {
  assert.match(await startsAfterReport('xyz'), /^x[abc]y[abc]z[abc]$/)
})

test('a handler that hangs in the last slot is reported after 60 s, until it returns', async () => {
  const server = memoryServer([1], () => {})
  server.ready.push({ id: 'j', queue: 'q', lease_generation: '1', retry_count: 0, retry_limit: 0, expire_in: '900s' })
  const session = new Session(fakeConnection(server.request))
  const cap = new Cap(1, () => session.watchers.acknowledge())
  const errors = []
  const kind = batchKind(session, () => sleep(70_000))
  void Worker.start(session, 'q', kind, { batchSize: 1, cap, timeoutMs: 1000, onError: (error) => errors.push(error) })
  for (const [stepMs, isStuck] of [
    [60_000, false],
    [2000, true],
    [9000, false]
  ]) {
    await clock.advance(stepMs)
    assert.equal(cap.problem !== undefined, isStuck)
  }
  assert.match(errors.join(), /^[^,]+ for 60 s, and keeps a slot of concurrency 1 until it returns$/)
})
