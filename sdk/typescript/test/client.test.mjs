import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Millpond, MillpondError, newJobId } from 'millpond'

import { collect, untilState, useClient } from './support/client.mjs'
import { uniqueEnvironment } from './support/server.mjs'

describe('the native client', () => {
  const fixture = useClient()
  const { newQueue } = fixture

  test('a job keeps its data, options and output, with Dates and milliseconds', async () => {
    const queue = await newQueue({ retryDelayMs: 1500, heartbeatMs: 60_000 })
    const data = { snake_case: { create_time: 'text', delayMs: 1 }, list: [null] }
    const startAt = new Date(Date.now() - 1000)
    const { id } = await queue.send(data, {
      priority: 3,
      startAt,
      singletonKey: 'k',
      group: { id: 'g', tier: 't' }
    })
    const [job] = await queue.fetch()
    assert.deepEqual(
      [job.id, job.data, job.priority, job.retryDelayMs, job.heartbeatMs, job.expireInMs, job.singletonKey, job.group],
      [id, data, 3, 1500, 60_000, 900_000, 'k', { id: 'g', tier: 't' }]
    )
    for (const time of [job.createTime, job.startAt, job.startTime, job.keepUntil]) assert.ok(time.getTime() > 0)
    assert.deepEqual(await queue.touch(job), [id])
    assert.deepEqual(await queue.complete(job, { output: { page_count: 2 } }), [id])
    assert.deepEqual((await untilState(queue, id, 'completed')).output, { page_count: 2 })
    assert.equal(await queue.getJob(newJobId()), undefined)
  })

  test('a refused send gives the reason and names the existing job', async () => {
    const exclusive = await newQueue({ policy: 'exclusive' })
    const standard = await newQueue()
    for (const [queue, options, reason] of [
      [exclusive, { singletonKey: 'k' }, 'policy'],
      [standard, { throttleMs: 50 * 365 * 86_400_000 }, 'throttled'],
      [standard, { id: newJobId() }, 'duplicate_id']
    ]) {
      const [first, second] = await Promise.all([queue.send(1, options), queue.send(2, options)])
      assert.deepEqual(
        [first.created, second.created, second.reason, second.existingId],
        [true, false, reason, first.id]
      )
    }
  })

  test('an invalid option is refused by name and stores nothing', async () => {
    const queue = await newQueue()
    for (const [options, code, field] of [
      [{ retryLimit: -1 }, 'invalid_field', 'retryLimit'],
      [{ expireInMs: 15 * 86_400_000 }, 'invalid_field', 'expireInMs'],
      [{ delayMs: '5s' }, 'invalid_field', 'delayMs'],
      [{ priority: NaN }, 'invalid_field', 'priority'],
      [{ startAt: new Date('never') }, 'invalid_field', 'startAt'],
      [{ retryDelay: 5 }, 'unknown_field', 'retryDelay'],
      [{ startAfter: 5 }, 'unknown_field', 'startAfter']
    ]) {
      await assert.rejects(queue.send({}, options), {
        code,
        field,
        effect: 'none',
        message: new RegExp(`^${field} `)
      })
    }
    assert.equal((await queue.get()).status.totalCount, 0)
    await assert.rejects(Millpond.connect({ url: fixture.server.url, uri: 'x' }), {
      code: 'unknown_field',
      field: 'uri'
    })
    await assert.rejects(fixture.millpond.jobQueue('missing').send({}), (error) => {
      return error instanceof MillpondError && error.code === 'queue_not_found' && error.status === 404
    })
  })

  test('an error names other options as the client does', async () => {
    const queue = await newQueue()
    await assert.rejects(queue.send({}, { timeout: 5 }), { message: /known fields: [^_]*\bexpireInMs\b[^_]*$/ })
    await assert.rejects(queue.send({}, { delayMs: 5, startAt: new Date() }), {
      message: 'delayMs cannot be used together with startAt'
    })
    await assert.rejects(queue.send({}, { dedupWindowMs: 5000 }), {
      message: /^dedupKey .* because dedupWindowMs is set/
    })
    await assert.rejects(queue.updateJobs({}, { priority: 1 }), { message: /an id or a singletonKey$/ })
    const orphan = { ref: 'a', queue: queue.name, onParentFailure: 'run' }
    await assert.rejects(fixture.millpond.flow([orphan]), { message: /without dependsOn$/ })
  })

  test('a queue counts the failed jobs that were redriven', async () => {
    const dead = await newQueue()
    const queue = await newQueue({ retryLimit: 0, deadLetter: dead.name })
    await queue.send({})
    await queue.fail(await queue.fetch())
    await dead.redrive()
    assert.equal((await queue.get()).status.redrivenCount, 1)
  })

  test('a name cannot change the path of a request', async () => {
    const queue = await newQueue()
    await assert.rejects(fixture.millpond.jobQueue(`${queue.name}?x=`).get(), { code: 'invalid_field' })
    assert.throws(() => fixture.millpond.jobQueue('..'), { field: 'queue' })
  })

  test('invalid sends do not fail or reorder the sends that share their request', async () => {
    const queue = await newQueue()
    const numbers = Array.from({ length: 30 }, (_, index) => index)
    const results = await Promise.allSettled(
      numbers.map((n) => queue.send(n === 9 ? 9n : n, { retryLimit: n % 7 === 3 ? -1 : 0 }))
    )
    const valid = numbers.filter((n) => n !== 9 && n % 7 !== 3)
    assert.deepEqual(
      numbers.filter((n) => results[n].status === 'fulfilled'),
      valid
    )
    assert.deepEqual(
      (await queue.fetch({ maxJobs: 30 })).map((job) => job.data),
      valid
    )
  })

  test('findJobs filters by text, time and state, and keeps its order across pages', async () => {
    const queue = await newQueue()
    const find = async (filter) => (await collect(queue.findJobs({ pageSize: 1, ...filter }))).map(({ id }) => id)
    const job = (ref, options) => ({ ref, queue: queue.name, data: ref, ...options })
    const { first, second, later, child } = await fixture.millpond.flow([
      job('first'),
      job('second'),
      job('later', { delayMs: 3_600_000 }),
      job('child', { dependsOn: ['later'] })
    ])
    assert.deepEqual(await find({ order: 'newest', after: child }), [later, second, first])
    assert.deepEqual(await find({ text: 'SECO' }), [second])
    assert.deepEqual(await find({ states: ['ready'] }), [first, second])
    assert.deepEqual(await find({ states: ['deferred'] }), [later])
    assert.deepEqual(await find({ states: ['blocked'] }), [child])
    const { createTime, startAt, flowId } = await queue.getJob(later)
    assert.deepEqual((await fixture.millpond.getFlow(flowId)).jobs[2].startAt, startAt)
    assert.deepEqual(await find({ createdAfter: createTime, after: first }), [second, later, child])
    assert.deepEqual([await find({ createdAfter: startAt }), await find({ createdBefore: createTime })], [[], []])

    const worker = await queue.work(async ({ id }) => (await queue.getJob(id)).worker, { concurrency: 1 })
    const name = await queue.result(second)
    assert.deepEqual(
      (await collect(fixture.millpond.workers(queue.name))).map((own) => own.name),
      [name]
    )
    await worker.stop()
    const { finishTime } = await queue.getJob(first)
    assert.deepEqual(await find({ order: 'last_finished' }), [second, first])
    assert.deepEqual(await find({ order: 'last_finished', after: second }), [first])
    assert.deepEqual(await find({ finishedAfter: finishTime }), [first, second])
    assert.deepEqual(await find({ finishedBefore: finishTime }), [])
    await assert.rejects(find({ order: 'last_finished', after: later }), { field: 'after' })
    await assert.rejects(find({ createdAfter: startAt, createdBefore: createTime }), { field: 'createdBefore' })
  })

  test('bulk sends, finds and settlements page', async () => {
    const queue = await newQueue()
    const ids = (await queue.sendAll(Array.from({ length: 1100 }, (_, n) => ({ data: { n } })))).map(({ id }) => id)
    const found = await collect(queue.findJobs({ after: ids[9], pageSize: 400 }))
    assert.deepEqual(
      found.map((job) => job.id),
      ids.slice(10)
    )
    assert.deepEqual(
      (await collect(queue.findJobs({ data: { n: 1050 } }))).map((job) => job.id),
      [ids[1050]]
    )
    assert.equal((await queue.cancelJobs(ids)).length, 1100)
    assert.deepEqual(await queue.resumeJobs(ids[0]), [ids[0]])
    assert.deepEqual(await queue.deleteJobs(ids[1]), [ids[1]])
    assert.equal(await queue.purge(['cancelled']), 1098)
  })

  test('a fetched job cannot settle a later attempt', async () => {
    const queue = await newQueue()
    await queue.send({})
    const [first] = await queue.fetch()
    await queue.release(first)
    const [second] = await queue.fetch()
    assert.deepEqual([await queue.complete(first), await queue.complete(second)], [[], [first.id]])
  })

  test('ensure creates or updates a queue, and refuses another policy', async () => {
    const queue = fixture.millpond.jobQueue('Ensured.queue')
    await queue.ensure({ policy: 'short', heartbeatMs: 10_000, annotations: { ownerTeam: 'a_b' } })
    const { spec } = await queue.ensure({ policy: 'short', retryLimit: 7, heartbeatMs: null })
    assert.deepEqual([spec.retryLimit, spec.heartbeatMs, spec.annotations], [7, undefined, { ownerTeam: 'a_b' }])
    await assert.rejects(queue.ensure({ policy: 'standard' }), { field: 'policy' })
    await assert.rejects(queue.create(), { code: 'queue_already_exists' })
    const listed = async () => (await collect(fixture.millpond.jobQueues())).some(({ id }) => id === queue.name)
    assert.equal(await listed(), true)
    await queue.delete()
    assert.equal(await listed(), false)
  })

  test('a paused queue delivers nothing until it is resumed', async () => {
    const queue = await newQueue()
    await queue.send({})
    await queue.pause()
    assert.deepEqual([await queue.fetch(), (await queue.get()).status.why.reason], [[], 'paused'])
    const fetched = queue.fetch({ waitMs: 20_000 })
    await queue.resume()
    assert.equal((await fetched).length, 1)
  })

  test('updateJobs changes a waiting job or sends one', async () => {
    const queue = await newQueue()
    const target = { singletonKey: 'k', upsert: true }
    const { ids, insertedCount } = await queue.updateJobs(target, { data: 1 })
    assert.equal(insertedCount, 1)
    assert.deepEqual(await queue.updateJobs(target, { data: 2 }), { ids, updatedCount: 1, insertedCount: 0 })
    assert.equal((await queue.getJob(ids[0])).data, 2)
  })

  test('a failed job blocks its FIFO key until it is retried', async () => {
    const queue = await newQueue({ policy: 'key_strict_fifo' })
    const { id } = await queue.send({}, { singletonKey: 'account_1' })
    await queue.fail(await queue.fetch(), { terminal: true })
    assert.deepEqual(await collect(queue.blockedKeys()), ['account_1'])
    assert.deepEqual(await queue.retryJobs(id), [id])
    assert.deepEqual(await collect(queue.blockedKeys()), [])
  })

  test('a dead letter names its source and can be redriven', async () => {
    const dead = await newQueue()
    const queue = await newQueue({ retryLimit: 0, deadLetter: dead.name })
    const { id } = await queue.send('payload')
    await queue.fail(await queue.fetch(), { output: { why_not: 1 } })
    const [{ source }] = await collect(dead.findJobs())
    assert.deepEqual([source.queue, source.id, source.output], [queue.name, id, { why_not: 1 }])
    assert.deepEqual((await dead.redrive()).destinations, [{ queue: queue.name, count: 1, conflictCount: 0 }])
    assert.equal((await queue.fetch())[0].data, 'payload')
  })

  test('a redrive refuses a filter without a value, and reports its limit', async () => {
    const dead = await newQueue()
    const queue = await newQueue({ retryLimit: 0, deadLetter: dead.name })
    for (const tenant of ['a', 'b', null]) await queue.fail((await queue.send({ kind: 'mail', tenant })).id)
    const refuses = (options, field) => assert.rejects(dead.redrive(options), { code: 'invalid_field', field })
    for (const field of ['sourceQueue', 'data', 'createdBefore', 'ids']) {
      for (const value of [undefined, null, [], {}]) await refuses({ [field]: value }, field)
    }
    await refuses({ data: { kind: 'mail', tenant: undefined } }, 'data.tenant')
    await refuses({ data: { kind: 'mail', tenant: () => 'a' } }, 'data')
    await assert.rejects(queue.unschedule(null), { field: 'key' })
    assert.equal((await dead.redrive({ data: { tenant: null }, destination: undefined })).redrivenCount, 1)
    assert.equal((await dead.redrive({ limit: 1 })).limitReached, true)
  })

  test('a child in a flow waits for its parent', async () => {
    const queue = await newQueue()
    const ids = await fixture.millpond.flow([
      { ref: 'send_time', queue: queue.name, dependsOn: ['data'], priority: 9 },
      { ref: 'data', queue: queue.name }
    ])
    const parent = { queue: queue.name, id: ids.data, ref: 'data', state: 'created' }
    assert.deepEqual(await queue.parents(ids.send_time), [parent])
    const child = { queue: queue.name, id: ids.send_time, ref: 'send_time', state: 'created' }
    assert.deepEqual(await queue.children(ids.data), [child])
    for (const id of [ids.data, ids.send_time]) {
      assert.deepEqual(await queue.complete(await queue.fetch({ maxJobs: 2, waitMs: 20_000 })), [id])
    }
  })

  test('publish sends a job to each subscribed queue', async () => {
    const [kept, dropped] = [await newQueue(), await newQueue()]
    for (const queue of [kept, dropped]) await queue.subscribe('order.paid')
    await dropped.unsubscribe('order.paid')
    const results = await fixture.millpond.publish('order.paid', { order_id: 1 }, { priority: 2 })
    const [job] = await kept.fetch()
    assert.deepEqual(results, [{ queue: kept.name, id: job.id, created: true }])
    assert.deepEqual([job.data, job.priority], [{ order_id: 1 }, 2])
  })

  test('a schedule sends its job and is listed until it is removed', async () => {
    const queue = await newQueue()
    const job = { data: { a_b: 1 }, expireInMs: 5000 }
    const schedule = await queue.schedule('* * * * *', {
      key: 'k',
      timeZone: 'Asia/Tokyo',
      lookBackMs: 60_000,
      job
    })
    assert.deepEqual([schedule.kind, schedule.timeZone, schedule.job.expireInMs], ['cron', 'Asia/Tokyo', 5000])
    assert.ok(schedule.nextTime instanceof Date)
    assert.deepEqual((await queue.fetch({ waitMs: 20_000 }))[0].data, job.data)
    const keys = async () => (await collect(fixture.millpond.schedules(queue.name))).map(({ key }) => key)
    assert.deepEqual(await keys(), ['k'])
    await queue.unschedule('k')
    assert.deepEqual(await keys(), [])
  })

  test('statistics returns the sample that supervise wrote', async () => {
    const queue = await newQueue()
    await queue.sendAll([{}, {}])
    await queue.complete(await queue.fetch())
    await fixture.millpond.supervise({ sample: true, queue: queue.name })
    const [sample] = await queue.statistics({ from: new Date(0), percentiles: [50, 95] })
    assert.ok(sample.time instanceof Date)
    assert.deepEqual(
      [sample.readyCount, sample.waitBins.length, sample.percentiles.map(({ p }) => p)],
      [1, 48, [50, 95]]
    )
  })

  test('a plain queue delivers a nacked message again and reports a stale ack', async () => {
    const queue = fixture.millpond.queue('plain')
    await queue.create({ visibilityTimeoutMs: 600_000, backoff: { initialMs: 1000, maxMs: 2000 } })
    const options = {
      id: '1',
      type: 'paid',
      extensions: { tenant: 'a' },
      priority: 1,
      idempotencyKey: 'once'
    }
    const messageId = await queue.send({ a_b: 1 }, options)
    assert.equal(await queue.send({ a_b: 1 }, options), messageId)
    const [first, ...rest] = await queue.lease({ maxMessages: 5 })
    assert.deepEqual([first.messageId, first.event.data, first.event.type, rest], [messageId, { a_b: 1 }, 'paid', []])
    assert.deepEqual(await queue.extend(first, { visibilityTimeoutMs: 700_000 }), [])
    assert.deepEqual(await queue.nack(first, { delayMs: 0 }), [])
    const [second] = await queue.lease({ waitMs: 20_000 })
    assert.equal(second.deliveryCount, 2)
    assert.deepEqual(await queue.ack([first, second]), [first.lease])
  })

  test('concurrent sends and acks of plain messages keep their order and their own results', async () => {
    const queue = fixture.millpond.queue('combined')
    await queue.create({ visibilityTimeoutMs: 600_000 })
    const options = { 3: { source: '' }, 5: { delayMs: 600_000 } }
    const sent = await Promise.allSettled([0, 1, 2, 3, 4, 5, 6].map((n) => queue.send(n, options[n])))
    assert.deepEqual([sent[3].reason.code, sent[3].reason.field], ['invalid_field', 'source'])
    const messages = await queue.lease({ maxMessages: 100 })
    assert.deepEqual(
      messages.map((message) => [message.event.data, message.messageId]),
      [0, 1, 2, 4, 6].map((n) => [n, sent[n].value])
    )
    await queue.ack(messages[1])
    const stale = await Promise.all([...messages, messages[0]].map((message) => queue.ack(message)))
    assert.deepEqual(stale, [[], [messages[1].lease], [], [], [], [messages[0].lease]])
  })

  test('a keyed plain send can be repeated, and close waits for it', async () => {
    const millpond = await Millpond.connect({ url: fixture.server.url, environment: uniqueEnvironment() })
    await millpond.ensureEnvironment()
    const queue = millpond.queue('keyed')
    await queue.create()
    await assert.rejects(queue.send(1, { idempotencyKey: 'a\nb' }), { field: 'idempotencyKey' })
    const first = await queue.send(1, { idempotencyKey: '日本' })
    const second = queue.send(1, { idempotencyKey: '日本' })
    await millpond.close()
    assert.equal(await second, first)
  })

  test('environments are separate, and close waits for pending sends', async () => {
    const options = { url: fixture.server.url, environment: uniqueEnvironment() }
    const first = await Millpond.connect(options)
    await assert.rejects(first.jobQueue('own').create(), { code: 'environment_not_found' })
    await first.ensureEnvironment()
    await first.jobQueue('own').create()
    const sent = first.jobQueue('own').send({})
    await first.close()
    assert.equal((await sent).created, true)
    await assert.rejects(fixture.millpond.jobQueue('own').get(), { code: 'queue_not_found' })
  })
})
