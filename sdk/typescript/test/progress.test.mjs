import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'

import { untilState, useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const isReport = ({ url }) => url.endsWith(':report')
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
    return { job: await untilState(queue, id, 'completed'), errors, reports: proxy.requests.filter(isReport) }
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
    assert.deepEqual(logs.map(({ attempt, text }) => `${attempt} ${text}`), ['1 first', '1 again', '2 again'])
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
    const { job, errors, reports } = await run(t, handler, faults)
    assert.deepEqual([job.progress, texts(job).at(-1), job.logs.length + job.logsDroppedCount], [3000, '3000', 3000])
    assert.deepEqual([errors, [...new Set(reports.map(({ body }) => JSON.parse(body).logs.length))]], [[], [1, 1000]])
  })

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
      const { errors } = await run(t, (_, { log }) => log('lost'), { refuse: (seen) => isReport(seen) && status })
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
    const refuse = ({ url }) => (url.endsWith(':touch') ? heartbeatsLeft-- : heartbeatsLeft) > 0 && 503
    const { job, errors } = await run(t, handler, { refuse })
    assert.deepEqual([job.progress, texts(job), errors], ['last', ['last'], []])
  })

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
