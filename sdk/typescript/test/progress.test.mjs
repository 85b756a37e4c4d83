import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { setImmediate, setTimeout } from 'node:timers/promises'
import { SnoozeError, TerminalError } from 'millpond'

import { untilState, useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const isReport = ({ verbs }) => verbs.includes('report')
const carriesReport = ({ body }) => body.includes('"report":')
/** Too long to go with a settlement. */
const LONG_LOG = Array(3).fill('x'.repeat(4000))
const texts = (job) => job.logs.map(({ text }) => text)

describe('progress and logs', () => {
  const fixture = useClient()

  /** Runs one job to completion through a proxy with these faults. */
  async function run(t, handler, faults) {
    const queue = await fixture.newQueue({ retryLimit: 0 })
    const { proxy, proxied } = await fixture.throughProxy(t, queue)
    Object.assign(proxy, faults)
    const { id } = await queue.send({})
    const errors = []
    await proxied.work(handler, { onError: ({ code }) => errors.push(code) })
    return { job: await untilState(queue, id, 'completed'), errors, proxy, reports: proxy.requests.filter(isReport) }
  }

  test('are readable during the run, and are kept across a stop and a failure', async () => {
    const queue = await fixture.newQueue()
    const { id } = await queue.send({})
    const value = { end_time: 1, delayMs: 2 }
    const worker = await queue.work(async (_, { progress, log, signal }) => {
      progress(value)
      log('first')
      await once(signal, 'abort')
    })
    assert.deepEqual(await eventually('it reports', async () => (await queue.getJob(id)).progress), value)
    await worker.stop({ timeoutMs: 0 })
    await queue.work((job, { log }) => {
      log('again')
      if (job.retryCount === 0) throw new Error('once')
      return job.progress
    })
    const { output, logs } = await untilState(queue, id, 'completed')
    assert.deepEqual(output, value)
    assert.deepEqual(
      logs.map(({ attempt, text }) => `${attempt} ${text}`),
      ['1 first', '1 again', '2 again']
    )
    assert.ok(logs[0].time instanceof Date)
  })

  test('are combined and bounded, and a lost response repeats no line', async (t) => {
    let finish
    const finished = new Promise((resolve) => (finish = resolve))
    let count = 0
    const handler = async (_, { progress, log }) => {
      for (let line = 1; line <= 3000; line++) {
        log(`${line}`)
        progress(line)
        await setImmediate()
      }
      finish()
    }
    const faults = { delay: (seen) => isReport(seen) && finished, drop: (seen) => isReport(seen) && ++count === 1 }
    const { job, errors, proxy, reports } = await run(t, handler, faults)
    assert.deepEqual([job.progress, texts(job).at(-1), job.logs.length + job.logsDroppedCount], [3000, '3000', 3000])
    assert.deepEqual([errors, [...new Set(reports.map(({ body }) => JSON.parse(body).logs.length))]], [[], [1]])
    const last = proxy.requests.filter(carriesReport).map(({ body }) => JSON.parse(/"logs":(\[.*?\])/.exec(body)[1]))
    assert.deepEqual(
      last.map((lines) => lines.length),
      [1000]
    )
  })

  for (const [ending, end, state, verb] of [
    ['completion, on the next fetch', () => {}, 'completed', 'fetch'],
    ['failure', () => Promise.reject(new Error('no')), 'failed', 'fail'],
    ['terminal failure', () => Promise.reject(new TerminalError('no')), 'failed', 'fail'],
    ['snooze', () => Promise.reject(new SnoozeError({ delayMs: 3_600_000 })), 'created', 'release'],
    ['completion whose output is not JSON', () => NaN, 'completed', 'fetch']
  ]) {
    for (const lacks of [undefined, 'report']) {
      test(lacks ? `reach an older server before a ${ending}` : `go with a ${ending}`, async (t) => {
        const queue = await fixture.newQueue({ retryLimit: 0 })
        const { proxy, proxied } = await fixture.throughProxy(t, queue)
        proxy.lacks = lacks
        proxy.refuse = ({ url }) => lacks && url.endsWith('/jobs:combine') && 404
        const handler = (_, { progress, log }) => {
          progress(100)
          log('last')
          return end()
        }
        await proxied.work(handler, { onError() {} })
        for (let round = 0; round < 2; round++) {
          const { id } = await queue.send({})
          await eventually('it reports', async () => (await queue.getJob(id)).progress === 100)
          assert.deepEqual(texts(await untilState(queue, id, state)), ['last'])
        }
        const routed = proxy.requests.filter((seen) => !proxy.refuse(seen))
        const carriers = routed.filter(carriesReport)
        assert.deepEqual([carriers.length, routed.filter(isReport).length], lacks ? [1, 2] : [2, 0])
        assert.ok(carriers.every(({ verbs }) => verbs.includes(verb)))
      })
    }
  }

  for (const [ending, timeoutMs, state] of [
    ['timeout', 50, 'failed'],
    ['stop', undefined, 'created']
  ]) {
    test(`go with the settlement after a ${ending}`, async (t) => {
      const queue = await fixture.newQueue({ retryLimit: 0 })
      const { proxy, proxied } = await fixture.throughProxy(t, queue)
      const { id } = await queue.send({})
      const handler = (_, { log, signal }) => new Promise(() => signal.addEventListener('abort', () => log('aborted')))
      const worker = await proxied.work(handler, { timeoutMs })
      if (ending === 'stop') await worker.stop({ timeoutMs: 0 })
      assert.deepEqual([texts(await untilState(queue, id, state)), proxy.requests.filter(isReport)], [['aborted'], []])
    })
  }

  test('are stored once if the response to their settlement is lost', async (t) => {
    const queue = await fixture.newQueue({ retryLimit: 0 })
    const { proxy, proxied } = await fixture.throughProxy(t, queue)
    proxy.drop = carriesReport
    const [{ id }, errors] = [await queue.send({}), []]
    const worker = await proxied.work((_, { log }) => log('once'), { onError: (error) => errors.push(error) })
    await untilState(queue, id, 'completed')
    await worker.stop()
    assert.deepEqual([texts(await queue.getJob(id)), errors], [['once'], []])
  })

  test('do not cost a job its output if the server refuses them', async (t) => {
    const { job, errors } = await run(t, (_, { progress }) => {
      progress(
        Array(500)
          .fill()
          .reduce((inner) => [inner], 0)
      )
      return 'kept'
    })
    assert.deepEqual([job.output, errors], ['kept', ['report_dropped']])
  })

  for (const last of [100, undefined]) {
    test(`do not wait for earlier progress that is in flight, ${last ? 'and replace' : 'but keep'} it`, async (t) => {
      let isHeld = false
      const handler = async (_, { progress, log }) => {
        progress(50)
        await eventually('the report is in flight', () => isHeld)
        if (last) progress(last)
        log('last')
      }
      const refuse = (seen) => isReport(seen) && new Promise(() => (isHeld = true))
      const { job, errors } = await run(t, handler, { refuse })
      assert.deepEqual([job.progress, texts(job), errors], [last ?? 50, ['last'], []])
    })
  }

  test('cost no request unless they are used', async (t) => {
    assert.deepEqual((await run(t, () => {})).reports, [])
  })

  test('drop invalid values and truncate long lines', async (t) => {
    const { job, errors } = await run(t, (_, { progress, log }) => {
      for (const value of [0, null, 1n, 'x'.repeat(5000)]) progress(value)
      for (const line of ['x'.repeat(2 ** 21), undefined, '\ud800', '', 'a\0b']) log(line)
    })
    assert.deepEqual([job.progress, job.logs.length, errors], [0, 4, ['report_dropped']])
    assert.match(texts(job)[0], /^x+… \(truncated from 2097152 bytes\)$/)
  })

  for (const status of [404, 503]) {
    test(`do not fail the job if every report gets status ${status}`, async (t) => {
      const refuse = (seen) => (isReport(seen) || carriesReport(seen)) && status
      const { errors } = await run(t, (_, { log }) => log('lost'), { refuse })
      assert.deepEqual(errors, ['report_dropped'])
    })
  }

  test('are stored with the result after an outage that outlasts the wait for a report', async (t) => {
    let heartbeatsLeft = 0
    const handler = (_, { progress, log }) => {
      heartbeatsLeft = 8
      progress('last')
      log('last')
    }
    const refuse = ({ verbs }) => (verbs.includes('touch') ? heartbeatsLeft-- : heartbeatsLeft) > 0 && 503
    const { job, errors } = await run(t, handler, { refuse })
    assert.deepEqual([job.progress, texts(job), errors], ['last', ['last'], []])
  })

  for (const lines of [['first'], ['first', 'last']]) {
    test(`stay with the settlement through a rate limit: ${lines}`, async (t) => {
      let [refusedReports, refusedSettlements] = [0, 0]
      const handler = async (_, { progress, log }) => {
        progress(50)
        log('first')
        await eventually('the report is refused', () => refusedReports > 0)
        lines.slice(1).forEach((line) => log(line))
      }
      const refuse = (seen) =>
        (isReport(seen) ? ++refusedReports : carriesReport(seen) && ++refusedSettlements < 4) && 429
      const { job, errors } = await run(t, handler, { refuse })
      assert.deepEqual([job.progress, texts(job), errors], [50, lines, []])
    })
  }

  test('go with their settlements while they wait behind the reports of other jobs', async (t) => {
    const [slow, quick, errors] = [await fixture.newQueue(), await fixture.newQueue(), []]
    const { proxy, proxied, client } = await fixture.throughProxy(t, slow)
    proxy.delay = (seen) => isReport(seen) && new Promise(() => {})
    await slow.sendAll(Array(100).fill({}))
    const occupy = (_, { log, signal }) => {
      log('held')
      return once(signal, 'abort')
    }
    await proxied.work(occupy, { concurrency: 100, onError() {} })
    await eventually('reports are in flight', () => proxy.requests.some(isReport))

    const { id } = await quick.send({})
    const handler = async (_, { log }) => {
      log('first')
      await setImmediate()
      log('last')
    }
    await client.jobQueue(quick.name).work(handler, { onError: ({ code }) => errors.push(code) })
    assert.deepEqual([texts(await untilState(quick, id, 'completed')), errors], [['first', 'last'], []])
  })

  /** Works jobs with long logs, holding each report's response for `delay`, and checks that every line is stored. */
  async function workLongLogs(t, count, options, delay) {
    const queue = await fixture.newQueue()
    const { proxy, proxied } = await fixture.throughProxy(t, queue)
    const [sent, errors, started] = [await queue.sendAll(Array(count).fill({})), [], []]
    // A fetch that shared a request with a report would be delayed with it.
    proxy.refuse = ({ url }) => url.endsWith('/jobs:combine') && 404
    proxy.delay = (seen) => isReport(seen) && delay(started, proxied)
    const handler = (jobs, { log }) => {
      started.push(...jobs)
      for (const job of jobs) LONG_LOG.forEach((line) => log(job, line))
    }
    await proxied.workBatches(handler, { ...options, onError: ({ code }) => errors.push(code) })
    for (const { id } of sent) assert.deepEqual(texts(await untilState(queue, id, 'completed')), LONG_LOG)
    assert.deepEqual(errors, [])
  }

  for (const [concurrency, batchSize] of [
    [40, 1],
    [1, 40]
  ]) {
    test(`hold back fetches while they have a backlog, in batches of ${batchSize}`, async (t) => {
      // The round trips give the worker time to fetch, if it would.
      async function countLater(started, queue) {
        for (let trip = 0; trip < 15; trip++) await queue.getJob(started[0].id)
        return started.length
      }
      let counted
      await workLongLogs(t, 120, { concurrency, batchSize }, (...args) => (counted ??= countLater(...args)))
      assert.ok((await counted) <= 80, 'only the fetch that was already due goes ahead')
    })
  }

  test('do not hold back fetches without a backlog', async (t) => {
    await workLongLogs(t, 3, { batchSize: 1 }, (started) => eventually('all start', () => started.length === 3))
  })

  test('outlast the wait for a report while their backlog is being stored', async (t) => {
    await workLongLogs(t, 200, { batchSize: 200 }, () => setTimeout(700))
  })

  for (const [verb, state] of [
    ['complete', 'completed'],
    ['fail', 'failed']
  ]) {
    test(`are stored if the handler itself calls ${verb}`, async () => {
      const queue = await fixture.newQueue({ retryLimit: 0 })
      const { id } = await queue.send({})
      await queue.work(async (job, { log }) => {
        log('first')
        await setImmediate()
        log('last')
        await queue[verb](job)
      })
      assert.deepEqual(texts(await untilState(queue, id, state)), ['first', 'last'])
    })
  }

  test('belong to one job of a batch', async () => {
    const queue = await fixture.newQueue()
    const sent = await queue.sendAll(Array(40).fill({}))
    const handler = (jobs, { progress, log }) => {
      for (const job of jobs) for (const report of [progress, log]) report(job, job.id)
    }
    await queue.workBatches(handler, { batchSize: 40 })
    for (const { id } of sent) {
      const job = await untilState(queue, id, 'completed')
      assert.deepEqual([job.progress, texts(job)], [id, [id]])
    }
  })

  test('can be reported for a fetched job until its attempt ends', async () => {
    const queue = await fixture.newQueue()
    await queue.send({})
    const [fetched] = await queue.fetch()
    assert.equal(await queue.report(fetched, { progress: { rowCount: 1 }, logs: ['a'] }), true)
    await assert.rejects(queue.report(fetched, { progress: 'x'.repeat(5000) }), { field: 'progress' })
    await queue.complete(fetched)
    assert.equal(await queue.report(fetched, { logs: ['late'] }), false)
    const job = await queue.getJob(fetched.id)
    assert.deepEqual([job.progress, texts(job)], [{ rowCount: 1 }, ['a']])
  })
})
