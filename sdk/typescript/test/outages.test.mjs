// Every kind of worker, and sends, behind a proxy that loses responses and in front of a server that is down.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'

import { collect, untilState, useClient } from './support/client.mjs'
import { halt } from './support/processes.mjs'
import { startProxy } from './support/proxy.mjs'
import { startServer, uniqueEnvironment } from './support/server.mjs'
import { beforeTimers, eventually } from './support/wait.mjs'
import { WORKERS } from './support/workers.mjs'

const DISK_FULL = { status: 507, body: JSON.stringify({ code: 'storage_full', retryable: true, effect: 'none' }) }
const isCompletion = ({ verbs, body }) => verbs.includes('complete') || body.includes('{"complete":')

/** Returns a handler that counts its runs and returns once `finish()` is called. */
function gatedHandler() {
  const state = { runs: 0 }
  const finished = new Promise((resolve) => (state.finish = resolve))
  state.handler = () => {
    state.runs += 1
    return finished
  }
  return state
}

describe('behind a proxy', () => {
  const fixture = useClient()

  async function setUp(t, connect, handler) {
    const environment = uniqueEnvironment()
    const reports = []
    let worker
    t.after(() => worker?.stop(1000))
    const proxy = await startProxy(t, fixture.server.url)
    worker = await connect({ url: proxy.url, environment }, handler, (line) => reports.push(line))
    const direct = await Millpond.connect({ url: fixture.server.url, environment })
    t.after(() => direct.close())
    return { proxy, worker, reports, direct, queue: direct.jobQueue('q') }
  }

  test('tasks that start on a full disk wait for space, also to store their schedules', async (t) => {
    const proxy = await startProxy(t, fixture.server.url)
    const app = await Millpond.connect({ url: proxy.url, environment: uniqueEnvironment() })
    const refused = new Set(['declare', 'schedule'])
    await app.ensureEnvironment()
    const greet = app.task('greet', { schedule: '0 0 1 1 *' }, () => 'hello')
    const handle = await greet.enqueue()
    proxy.refuse = ({ verbs }) => refused.delete(verbs[0]) && DISK_FULL
    const reports = []
    try {
      await app.work({ handleSignals: false, onError: ({ code }) => reports.push(code) })
      assert.deepEqual([await handle.result(), [...refused], reports], ['hello', [], ['storage_full']])
    } finally {
      await app.close()
    }
  })

  for (const [name, connect] of Object.entries(WORKERS)) {
    test(`${name} completes a job after an outage, and takes no stored completion for a lost lease`, async (t) => {
      const gated = gatedHandler()
      const { proxy, worker, reports, queue } = await setUp(t, connect, gated.handler)
      await worker.start()
      const id = await worker.send()
      await eventually('the handler starts', () => gated.runs)
      let [refused, dropped] = [0, 0]
      proxy.refuse = (request) =>
        isCompletion(request) && [503, 500, 404, { status: 200, body: '{}' }, 429, 522][refused++]
      proxy.drop = (request) => isCompletion(request) && dropped++ === 0
      gated.finish()
      await untilState(queue, id, 'completed')
      await worker.stop(60_000)
      assert.deepEqual([gated.runs, dropped, reports], [1, 2, []])
    })

    test(`${name} starts on a full disk, and works once there is space`, async (t) => {
      const { proxy, worker, queue } = await setUp(t, connect, () => {})
      const id = await worker.send()
      let refused = 0
      proxy.refuse = ({ verbs }) => verbs.includes('fetch') && refused++ === 0 && DISK_FULL
      await worker.start()
      await untilState(queue, id, 'completed')
    })

    test(`${name} loses no attempt when the response to a fetch is dropped`, async (t) => {
      let runs = 0
      const { proxy, worker, reports, queue } = await setUp(t, connect, () => void runs++)
      let dropped = 0
      proxy.drop = ({ verbs }, response) => verbs.includes('fetch') && response.includes('"id"') && dropped++ < 2
      await worker.start()
      const job = await untilState(queue, await worker.send(), 'completed')
      assert.deepEqual([dropped, runs, job.retryCount, job.attempts, reports], [3, 1, 0, undefined, []])
    })

    test(`${name} is listed, and takes no job once it is cut off or has stopped`, async (t) => {
      const gated = gatedHandler()
      const { proxy, worker, direct, queue } = await setUp(t, connect, gated.handler)
      await worker.start()
      const held = await worker.send()
      const { listed, entry } = await eventually('the worker holds one job and waits for another', async () => {
        const [listed] = await collect(direct.workers('q'))
        const entry = listed?.queues.find((entry) => entry.queue === 'q')
        return entry?.waiting && entry.activeCount === 1 && { listed, entry }
      })
      assert.deepEqual([listed.state, listed.processId, entry.jobs[0].id], ['connected', process.pid, held])
      assert.ok(listed.seenAt instanceof Date && entry.jobs[0].startedAt instanceof Date)
      gated.finish()
      await untilState(queue, held, 'completed')

      // The proxy keeps its watch open, as it does for a frozen process.
      proxy.refuse = () => 503
      await eventually('no earlier fetch is in flight', () =>
        proxy.requests.every(({ verbs, isPending }) => !isPending || !verbs.includes('fetch'))
      )
      const { id } = await queue.send({})
      assert.deepEqual(
        (await queue.fetch()).map((job) => job.id),
        [id]
      )
      await queue.deleteJobs(id)
      proxy.refuse = () => {}
      await worker.stop(60_000)
      await eventually('the worker is not listed', async () => (await collect(direct.workers())).length === 0)
      assert.ok(proxy.requests.every(({ verbs, body }) => !verbs.includes('fetch') || !body.includes('"wait"')))
    })

    test(`${name} keeps trying to complete a job after the timeout of a call`, async (t) => {
      const gated = gatedHandler()
      const { proxy, worker, queue } = await setUp(t, connect, gated.handler)
      await worker.start()
      const id = await worker.send()
      await eventually('the handler starts', () => gated.runs)
      const now = performance.now.bind(performance)
      let refused = 0
      t.mock.method(performance, 'now', () => now() + (refused > 1 ? 35_000 : 0))
      proxy.refuse = (request) => isCompletion(request) && refused++ < 3 && 503
      gated.finish()
      assert.equal((await untilState(queue, id, 'completed')).retryCount, 0)
      assert.equal(gated.runs, 1)
    })
  }

  test('a plain fetch whose response is dropped gets its job again in the same attempt', async (t) => {
    const proxy = await startProxy(t, fixture.server.url)
    const millpond = await Millpond.connect({ url: proxy.url })
    t.after(() => millpond.close())
    const queue = millpond.jobQueue((await fixture.newQueue({ retryLimit: 0 })).name)
    const { id } = await queue.send({})
    let fetches = 0
    proxy.drop = ({ verbs }) => verbs.includes('fetch') && fetches++ === 0
    const job = await eventually('the job is fetched', async () => (await queue.fetch())[0])
    assert.deepEqual([job.id, job.retryCount], [id, 0])
  })

  test('one watch covers all queues of a client, and a failed attempt names its worker', async (t) => {
    const { worker, direct, queue } = await setUp(t, WORKERS['a native worker'], () => {})
    const other = direct.jobQueue('other')
    await other.create({ retryLimit: 0 })
    await queue.work(() => {}, { concurrency: 3 })
    await other.work(() => Promise.reject(new Error('no')))
    await untilState(queue, await worker.send(), 'completed')
    const { attempts } = await untilState(other, (await other.send({})).id, 'failed')
    const workers = await eventually('both queues are listed', async () => {
      const workers = await collect(direct.workers())
      return workers[0]?.queues.length === 2 && workers
    })
    assert.deepEqual(
      workers.map(({ name }) => name),
      [attempts[0].worker]
    )
    assert.deepEqual(workers[0].queues.map(({ queue, slots }) => `${queue} ${slots}`).sort(), ['other 1', 'q 3'])
  })

  test('a worker with a filter that the server refuses does not disturb the others of its client', async (t) => {
    const boss = new PgBoss({ url: fixture.server.url, environment: uniqueEnvironment() })
    const failed = new Set()
    boss.on('error', ({ queue }) => failed.add(queue))
    t.after(() => boss.stop())
    await (await boss.start()).createQueue('q')
    await boss.createQueue('invalid')
    const gated = gatedHandler()
    gated.finish()
    await boss.work('invalid', { groupConcurrency: { default: 1, tiers: { ['x'.repeat(300)]: 1 } } }, gated.handler)
    await boss.work('q', gated.handler)
    await eventually('both have fetched', () => failed.size > 0 && boss.getWipData()[1].lastFetchedOn)
    await boss.send('q')
    await eventually('the job runs', () => gated.runs)
    assert.deepEqual([...failed], ['invalid'])
  })

  test('sends that a proxy finds too large are split, and keep their order', async (t) => {
    const proxy = await startProxy(t, fixture.server.url)
    proxy.refuse = ({ body }) => body.length > 100_000 && 413
    const millpond = await Millpond.connect({ url: proxy.url })
    t.after(() => millpond.close())
    const queue = millpond.jobQueue((await fixture.newQueue()).name)
    const jobs = Array(24).fill({ data: 'x'.repeat(10_000) })
    const sent = [...(await queue.sendAll(jobs)), ...(await Promise.all(jobs.map(({ data }) => queue.send(data))))]
    assert.deepEqual(
      (await queue.fetch({ maxJobs: 100 })).map(({ id }) => id),
      sent.map(({ id }) => id)
    )
    await assert.rejects(queue.sendAll([{ data: 'x'.repeat(200_000) }]), {
      status: 413,
      effect: 'none',
      message: /proxy/
    })
  })
})

for (const [state, signal] of Object.entries({ down: 'SIGKILL', frozen: 'SIGSTOP' })) {
  test(`a stop ends at its timeout while the server is ${state}`, async (t) => {
    const server = await startServer()
    t.after(() => server.stop('SIGKILL'))
    const cases = []
    for (const connect of Object.values(WORKERS)) {
      for (const finishes of [true, false]) {
        const [gated, reports] = [gatedHandler(), []]
        const options = { url: server.url, environment: uniqueEnvironment() }
        const worker = await connect(options, gated.handler, (line) => reports.push(line))
        await worker.start()
        await worker.send()
        cases.push({ gated, reports, worker, finishes })
      }
    }
    await eventually('every handler starts', () => cases.every(({ gated }) => gated.runs))
    await halt(server.pid(), signal)
    const stop = async ({ gated, reports, worker, finishes }) => {
      if (finishes) gated.finish()
      const pending = worker.send().catch((error) => error)
      await beforeTimers(worker.stop(1000), 1010, 1010, 200)
      await eventually('the unsettled job is reported', () => reports.some((line) => /worker stopped/.test(line)))
      assert.ok((await pending) instanceof Error)
    }
    await Promise.all(cases.map(stop))
  })

  test(`each call has its own deadline while the server is ${state}`, async (t) => {
    const server = await startServer()
    t.after(() => server.stop('SIGKILL'))
    const { url } = server
    const [patient, hurried] = [await Millpond.connect({ url }), await Millpond.connect({ url, requestTimeoutMs: 500 })]
    const boss = await new PgBoss({ url, requestTimeoutMs: 500 }).start()
    t.after(() =>
      Promise.all([patient.close({ timeoutMs: 0 }), hurried.close({ timeoutMs: 0 }), boss.stop({ graceful: false })])
    )
    await halt(server.pid(), signal)
    const calls = [
      () => patient.jobQueue('q').send(1, { requestTimeoutMs: 500 }),
      () => patient.jobQueue('q').sendAll([{}], { requestTimeoutMs: 500 }),
      () => patient.queue('p').send(1, { requestTimeoutMs: 500 }),
      () => hurried.jobQueue('q').send(1),
      () => hurried.jobQueue('q').fetch(),
      () => hurried.jobQueue('q').get(),
      () => hurried.queue('p').send(1),
      () => boss.send('q')
    ]
    // These hold the requests of their queues for 30 s.
    for (const queue of [patient.jobQueue('q'), patient.queue('p')]) queue.send(0).catch(() => {})
    const fails = async (call, index) => {
      await new Promise((resolve) => setTimeout(resolve, index < calls.length ? 0 : 50))
      // The second timer is the time that a process gets after it was blocked.
      await assert.rejects(beforeTimers(call(), 510, 1010), { code: /^(unreachable|connection_lost)$/ })
    }
    await Promise.all([...calls, ...calls].map(fails))
  })
}
