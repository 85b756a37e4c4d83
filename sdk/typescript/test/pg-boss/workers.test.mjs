// Workers: delivery, pacing, limits, heartbeats, timeouts and stopping.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Millpond } from 'millpond'

import { startProxy } from '../support/proxy.mjs'
import { uniqueEnvironment } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { fetchIds, gate, HOUR, jobIn, like, stateOf, useServer } from './support.mjs'

const start = useServer()
const hasFetched = (boss) =>
  eventually('the worker has fetched', () => boss.getWipData().every((wip) => wip.lastFetchedOn))
const counted = (boss, counts) =>
  eventually(`the queue has ${JSON.stringify(counts)}`, async () => {
    const queue = await boss.getQueue('q')
    return Object.entries(counts).every(([name, count]) => queue[name] === count)
  })

test('by default a worker runs a backlog in order without pausing, and then new jobs', async (t) => {
  const boss = await start(t)
  const ids = await boss.insert('q', Array(100).fill({}), { returnId: true })
  const seen = []
  await boss.work('q', async ([job]) => {
    const previous = seen.at(-1)
    seen.push(job.id)
    return { previous: previous && (await stateOf(boss, 'q', previous)) }
  })
  assert.deepEqual((await jobIn(boss, 'q', ids.at(-1), 'completed')).output, { previous: 'completed' })
  ids.push(await boss.send('q'))
  await jobIn(boss, 'q', ids.at(-1), 'completed')
  assert.deepEqual(seen, ids)
})

test('pollingIntervalSeconds allows one fetch per interval, unless notifyWorker is called', async (t) => {
  const boss = await start(t)
  const [first, second] = await boss.insert('q', [{}, {}], { returnId: true })
  const worker = await boss.work('q', { pollingIntervalSeconds: HOUR }, async () => {})
  await jobIn(boss, 'q', first, 'completed')
  await boss.supervise()
  assert.equal(await stateOf(boss, 'q', second), 'created')
  boss.notifyWorker(worker)
  await jobIn(boss, 'q', second, 'completed')
})

for (const burst of [{ burstWhenBatchFull: true }, { burstWhenReadyExceeds: 1 }]) {
  test(`${Object.keys(burst)} skips the interval after a full batch`, async (t) => {
    const boss = await start(t)
    await boss.insert('q', Array(7).fill({}))
    await boss.work('q', { pollingIntervalSeconds: HOUR, batchSize: 2, ...burst }, async () => {})
    await eventually('three batches are fetched', async () => (await boss.getQueue('q')).queuedCount <= 1)
  })
}

test('notify wakes a polling worker only with useListenNotify, and not before a job is due', async (t) => {
  for (const useListenNotify of [true, false]) {
    const boss = await start(t, { q: { notify: true } }, { useListenNotify })
    await boss.work('q', { pollingIntervalSeconds: HOUR }, async () => {})
    await hasFetched(boss)
    const [deferred, due] = await boss.insert('q', [{ startAfter: HOUR }, {}], { returnId: true })
    await boss.supervise()
    await jobIn(boss, 'q', due, useListenNotify ? 'completed' : 'created')
    assert.equal(await stateOf(boss, 'q', deferred), 'created')
  }
})

for (const option of ['groupConcurrency', 'localGroupConcurrency']) {
  test(`${option} limits each group by its tier without delaying other jobs`, async (t) => {
    const boss = await start(t)
    const release = gate()
    const running = {}
    await boss.work(
      'q',
      { localConcurrency: 6, [option]: { default: 1, tiers: { gold: 2 } } },
      async ([{ groupId }]) => {
        running[groupId] = (running[groupId] ?? 0) + 1
        await release
      }
    )
    const groups = [{ id: 'plain' }, { id: 'rich', tier: 'gold' }]
    await boss.insert('q', [...groups.flatMap((group) => Array(4).fill({ group })), {}])
    await eventually('four handlers run', () => running.null && running.plain && running.rich >= 2)
    await counted(boss, { activeCount: 4 })
    assert.deepEqual(running, { plain: 1, rich: 2, null: 1 })
    release.open()
    await counted(boss, { queuedCount: 0, activeCount: 0 })
    assert.ok((await boss.findJobs('q')).every((job) => job.state === 'completed' && job.retryCount === 0))
  })
}

test('perJobResults settles each job as the handler says', async (t) => {
  const boss = await start(t, { dead: {}, q: { retryDelay: HOUR, deadLetter: 'dead' } })
  const statuses = ['completed', 'failed', 'deadletter', 'omitted']
  await boss.insert(
    'q',
    statuses.map((status) => ({ data: { status } }))
  )
  await boss.work('q', { batchSize: 4, perJobResults: true }, async (jobs) =>
    jobs.slice(0, 3).map(({ id, data }) => ({ id, status: data.status, output: data }))
  )
  await counted(boss, { deferredCount: 2, failedCount: 1, activeCount: 0 })
  assert.deepEqual(
    (await boss.findJobs('q')).map(({ state, output }) => [state, output.status ?? output.message]),
    [
      ['completed', 'completed'],
      ['retry', 'failed'],
      ['failed', 'deadletter'],
      ['retry', 'no disposition returned by handler']
    ]
  )
  assert.deepEqual((await boss.findJobs('dead'))[0].sourceOutput, { status: 'deadletter' })
})

test('a worker sends heartbeats, and aborts only the signal of a job that it has lost', async (t) => {
  const boss = await start(t, { q: { heartbeatSeconds: 600, retryDelay: HOUR } })
  await boss.insert('q', [{}, {}])
  const [started, release] = [gate(), gate()]
  await boss.work('q', { batchSize: 2, heartbeatRefreshSeconds: 0.05 }, async (jobs) => {
    started.open(jobs)
    await release
  })
  const [lost, kept] = await started
  await eventually('a heartbeat arrives', async () => {
    const job = await boss.getJobById('q', kept.id)
    return job.heartbeatOn > job.startedOn
  })
  await boss.fail('q', lost.id)
  await boss.fetch('q', { ignoreStartAfter: true })
  await eventually('the signal aborts', () => lost.signal.aborted)
  assert.equal(kept.signal.aborted, false)
  release.open()
  await jobIn(boss, 'q', kept.id, 'completed')
  assert.deepEqual(...like(await boss.getJobById('q', lost.id), { state: 'active', retryCount: 1 }))
})

test("a job that is failed before its worker's first watch can be fetched at once", async (t) => {
  const proxy = await startProxy(t, start.url)
  const [started, release] = [gate(), gate()]
  proxy.refuse = ({ verbs }) => verbs.includes('watch') && release
  const boss = await start(t, { q: { retryDelay: HOUR } }, { url: proxy.url })
  const id = await boss.send('q')
  await boss.work('q', async () => {
    started.open()
    await release
  })
  await started
  await boss.fail('q', id)
  const fetched = await fetchIds(boss, 'q', { ignoreStartAfter: true })
  release.open()
  await boss.offWork('q')
  assert.deepEqual(fetched, [id])
})

test('a worker runs jobs on a server that predates ignores_cancellations', async (t) => {
  const proxy = await startProxy(t, start.url)
  proxy.lacks = 'ignores_cancellations'
  const boss = await start(t, undefined, { url: proxy.url })
  const ids = await boss.insert('q', [{}, {}], { returnId: true })
  await boss.work('q', async () => {})
  for (const id of ids) await jobIn(boss, 'q', id, 'completed')
  assert.equal(proxy.requests.filter(({ body }) => body.includes(proxy.lacks)).length, 1)
})

test('a handler that times out fails its job and holds its worker until it returns', async (t) => {
  const boss = await start(t, { q: { retryLimit: 0 } })
  const [slow, next] = await boss.insert('q', [{ expireInSeconds: 1 }, {}], { returnId: true })
  const release = gate()
  const warned = once(boss, 'warning')
  let signal
  await boss.work('q', async ([job]) => {
    signal ??= job.signal
    await release
  })
  const [{ data }] = await warned
  assert.deepEqual(data, { type: 'handler_overrun', queue: 'q', jobs: [slow], expireInSeconds: 1 })
  assert.equal(signal.aborted, true)
  assert.deepEqual([await stateOf(boss, 'q', slow), await stateOf(boss, 'q', next)], ['failed', 'created'])
  release.open()
  await jobIn(boss, 'q', next, 'completed')
})

test('a result that is too large is replaced by the reason, and an error keeps its name, message and stack', async (t) => {
  const boss = await start(t, { q: { retryLimit: 0 } })
  const large = 'x'.repeat(2 << 20)
  const handlers = [
    () => large,
    () => Promise.reject(Object.assign(new RangeError('upstream 502'), { body: large })),
    () => Promise.reject(new Error(large))
  ]
  const jobs = handlers.map((_, index) => ({ data: { index } }))
  const ids = await boss.insert('q', jobs, { returnId: true })
  await boss.work('q', ([{ data }]) => handlers[data.index]())
  assert.match((await jobIn(boss, 'q', ids[0], 'completed')).output.message, /output/)
  const { name, message, stack } = (await jobIn(boss, 'q', ids[1], 'failed')).output
  assert.deepEqual([name, message], ['RangeError', 'upstream 502'])
  assert.match(stack, /workers\.test\.mjs/)
  assert.match((await jobIn(boss, 'q', ids[2], 'failed')).output.message, /^x{16000}$/)
})

test('retries without a delay are 2 s apart, also with several loops, and do not hold up other jobs', async (t) => {
  for (const localConcurrency of [1, 3]) {
    const boss = await start(t, { q: { retryLimit: 1 } })
    const sentAt = performance.now()
    const [flaky, healthy] = await boss.insert('q', [{}, {}], { returnId: true })
    let retriedAt
    await boss.work('q', { localConcurrency }, async ([job]) => {
      if (job.id === healthy) return
      if (job.retryCount === 0) throw new Error('hiccup')
      retriedAt = performance.now()
    })
    for (const id of [healthy, flaky]) await jobIn(boss, 'q', id, 'completed')
    // A slow machine can only lengthen this.
    assert.ok(retriedAt - sentAt >= 2000, `${retriedAt - sentAt} ms`)
  }
})

test('a failure that is held back is stored when the worker stops', async (t) => {
  const boss = await start(t)
  const id = await boss.send('q')
  await boss.work('q', () => Promise.reject(new Error('hiccup')))
  await eventually('the handler has ended', () => boss.getWipData()[0].lastJobEndedOn)
  await boss.offWork('q')
  assert.equal((await boss.getJobById('q', id)).output.message, 'hiccup')
})

test('a lost lease is a warning, unless the handler settled the job itself', async (t) => {
  const [boss, operator] = [await start(t, { q: {} }, { schema: 'lost' }), await start(t, {}, { schema: 'lost' })]
  const warnings = []
  boss.on('warning', ({ data }) => warnings.push(data))
  const [own, lost] = await boss.insert('q', [{}, {}], { returnId: true })
  await boss.work('q', ([{ id }]) => (id === own ? boss : operator).deleteJob('q', id))
  await eventually('the loss is reported', () => warnings.length > 0)
  assert.deepEqual(warnings, [{ type: 'lease_lost', queue: 'q', job: lost }])
})

test('a fetched job cannot settle a later attempt with the same retry count', async (t) => {
  const environment = uniqueEnvironment()
  const boss = await start(t, { q: {} }, { environment })
  const millpond = await Millpond.connect({ url: start.url, environment })
  t.after(() => millpond.close())
  await boss.send('q')
  const [stale] = await boss.fetch('q')
  await millpond.jobQueue('q').release(stale.id)
  const [current] = await boss.fetch('q', { includeMetadata: true })
  assert.equal(current.retryCount, stale.retryCount)
  for (const method of ['touch', 'complete', 'fail', 'cancel', 'deleteJob'])
    assert.equal((await boss[method]('q', stale)).affected, 0, method)
  assert.equal((await boss.complete('q', current)).affected, 1)
})

test('a worker reports a missing queue and starts once it exists', async (t) => {
  const boss = await start(t, {})
  const errors = []
  boss.on('error', (error) => errors.push(error))
  const worker = await boss.work('q', { pollingIntervalSeconds: 0.5 }, async () => {})
  const error = await eventually('an error is emitted', () => errors[0])
  assert.deepEqual(
    ...like(error, { message: `Queue q does not exist (Queue: q, Worker: ${worker})`, queue: 'q', worker })
  )
  assert.equal(error.code, 'PGBOSS_QUEUE_NOT_FOUND')
  await boss.createQueue('q')
  await jobIn(boss, 'q', await boss.send('q'), 'completed')
})

test('stopping a worker at any moment leaves no job active and uses no attempt', async (t) => {
  const boss = await start(t)
  const handled = []
  for (let round = 0; round < 30; round++) {
    await boss.work('q', { localConcurrency: 2 }, async ([job]) => void handled.push(job.id))
    if (round % 2) await hasFetched(boss)
    await Promise.all([boss.insert('q', [{}, {}, {}]), sleep(round % 7).then(() => boss.offWork('q'))])
    await counted(boss, { activeCount: 0 })
  }
  const jobs = await boss.findJobs('q')
  assert.ok(jobs.every((job) => job.retryCount === 0))
  assert.deepEqual(
    jobs.filter((job) => job.state !== 'created').map((job) => job.id),
    handled.sort()
  )
})

test('stop waits for a running handler', async (t) => {
  const boss = await start(t)
  const id = await boss.send('q')
  const [started, release] = [gate(), gate()]
  await boss.work('q', async () => {
    started.open()
    await release
    return { sent: typeof (await boss.send('q')) }
  })
  await started
  const stopped = boss.stop({ close: false, timeout: HOUR * 1000 })
  assert.deepEqual(...like(boss.getWipData()[0], { state: 'stopping', count: 1 }))
  release.open()
  await stopped
  assert.deepEqual(...like(await boss.getJobById('q', id), { state: 'completed', output: { sent: 'string' } }))
})

test('a forced stop fails the job even if its handler returns when the signal aborts', async (t) => {
  const boss = await start(t)
  const id = await boss.send('q')
  const started = gate()
  await boss.work('q', async ([{ signal }]) => {
    started.open()
    await once(signal, 'abort')
  })
  await started
  await boss.stop({ close: false, graceful: false })
  const expected = { state: 'retry', output: { value: 'pg-boss shut down while active' } }
  assert.deepEqual(...like(await boss.getJobById('q', id), expected))
})

test('a spy sees each state, and a failure only when it is final', async (t) => {
  const boss = await start(t, { q: { retryLimit: 1 } }, { __test__enableSpies: true })
  const spy = boss.getSpy('q')
  const [good, bad] = [await boss.send('q', { ok: true }), await boss.send('q', { ok: false })]
  await boss.work('q', async ([{ data, retryCount }]) =>
    data.ok ? { done: 1 } : Promise.reject(new Error(`try ${retryCount}`))
  )
  assert.equal((await spy.waitForJobWithId(bad, 'failed')).output.message, 'try 1')
  assert.deepEqual((await spy.waitForJob((data) => data.ok, 'completed')).output, { done: 1 })
  for (const state of ['created', 'active'])
    assert.deepEqual((await spy.waitForJobWithId(good, state)).data, { ok: true })
})

test('drain retries a failure that was held back, and a stop ends a drain', async (t) => {
  const boss = await start(t, { q: { retryLimit: 50 }, stuck: {} })
  const id = await boss.send('q')
  await boss.work('q', () => Promise.reject(new Error('failed')))
  await eventually('the handler has failed', () => boss.getWipData()[0].lastJobEndedOn)
  // Spaced 2 s apart, these attempts would take 100 s.
  assert.equal((await boss.drain({ timeoutSeconds: 60 })).timedOut, false)
  assert.equal(await stateOf(boss, 'q', id), 'failed')

  await boss.send('stuck')
  await boss.work('stuck', () => gate())
  const [{ timedOut }] = await Promise.all([boss.drain(), boss.stop({ graceful: false })])
  assert.equal(timedOut, false)
})
