import assert from 'node:assert/strict'
import { resolve } from 'node:path'
import { describe, test } from 'node:test'
import { RetryAfterError, SnoozeError } from 'millpond'
import ts from 'typescript'

import { toWire } from '../dist/wire/convert.js'
import { collect, untilState, useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const HOUR = 3_600_000
const hoursDeferred = (job) => Math.round((job.startAt - job.createTime) / HOUR)

describe('job options', () => {
  const fixture = useClient()
  const { newQueue, throughProxy } = fixture
  const fetchCount = async (queue) => (await queue.fetch({ maxJobs: 10 })).length

  test('the types have every field of a send and of a job queue in the OpenAPI document', async () => {
    const { schemas } = (await (await fetch(`${fixture.server.url}/openapi.json`)).json()).components
    const file = resolve(import.meta.dirname, '../dist/wire/types.d.ts')
    const program = ts.createProgram([file], { lib: ['lib.es5.d.ts'], types: [] })
    const checker = program.getTypeChecker()
    const symbols = checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)))
    const exports = new Map(symbols.map((symbol) => [symbol.name, symbol]))
    const fieldsOf = (schema) => {
      if (schema.$ref) return fieldsOf(schemas[schema.$ref.split('/').at(-1)])
      const variants = schema.allOf ?? schema.anyOf ?? schema.oneOf ?? []
      return [...Object.entries(schema.properties ?? {}), ...variants.flatMap(fieldsOf)]
    }
    function compare(path, type, schema) {
      // The SDK's own conversion also catches a duration that it does not know.
      const wireName = ({ name }) => Object.keys(toWire({ [name]: 1 }))[0]
      const object = type.isUnion() ? type.types.find(({ flags }) => flags & ts.TypeFlags.Object) : type
      const properties = new Map(object.getProperties().map((property) => [wireName(property), property]))
      const fields = new Map(fieldsOf(schema))
      // The SDK sets these itself, so they are no options.
      if (path === 'NewJob') assert.ok(fields.delete('declared_options') && fields.delete('send_id'))
      const paths = (map) => [...map.keys()].sort().map((name) => `${path}.${name}`)
      assert.deepEqual(paths(properties), paths(fields))
      for (const [name, field] of fields) {
        const inner = checker.getTypeOfSymbol(properties.get(name)).getNonNullableType()
        if (fieldsOf(field).length > 0) compare(`${path}.${name}`, inner, field)
      }
    }
    for (const [name, schema] of Object.entries({
      NewJob: schemas.JobSendInput.properties.jobs.items,
      JobQueueOptions: schemas.JobQueueInput,
      JobQueueUpdate: schemas.JobQueueUpdateInput
    }))
      compare(name, checker.getDeclaredTypeOfSymbol(exports.get(name)), schema)
  })

  for (const [option, value, count] of [
    ['rateLimit', { max: 2, perMs: HOUR }, 2],
    ['groupRateLimit', { max: 2, perMs: HOUR }, 3],
    ['concurrencyMax', 1, 1]
  ]) {
    test(`${option} limits fetches until it is removed`, async () => {
      const queue = await newQueue({ [option]: value })
      assert.deepEqual((await queue.get()).spec[option], value)
      await queue.sendAll([...'aaab'].map((id) => ({ group: { id } })))
      assert.equal(await fetchCount(queue), count)
      assert.equal((await queue.update({ [option]: null })).spec[option], undefined)
      assert.equal(await fetchCount(queue), 4 - count)
    })
  }

  test('a waiting worker resumes after a rate limit, a snooze and a hold', async () => {
    const queue = await newQueue({ rateLimit: { max: 2, perMs: 1000 }, retryLimit: 0 })
    const sent = await queue.sendAll([{}, {}])
    const starts = []
    await queue.work(({ startTime }) => {
      if (starts.push(startTime) === 1) throw new SnoozeError({ delayMs: 100, holdQueue: true })
    })
    for (const { id } of sent) await untilState(queue, id, 'completed')
    assert.ok(starts[1] - starts[0] >= 100 && starts[2] - starts[0] >= 1000, JSON.stringify(starts))
  })

  test('invalid values are refused by name', async () => {
    const queue = await newQueue()
    for (const [field, call] of [
      ['rateLimit.max', () => queue.update({ rateLimit: { max: 0, perMs: 1000 } })],
      ['rateLimit.perMs', () => queue.update({ rateLimit: { max: 1, perMs: 1 } })],
      ['max', () => fixture.millpond.queue('plain').create({ backoff: { max: 1 } })],
      ['delayMs', () => queue.hold({ delayMs: 15 * 24 * HOUR })],
      ['delayMs', async () => new SnoozeError({ delayMs: Infinity, holdQueue: true })],
      ['delayMs', async () => new RetryAfterError('busy', { delayMs: NaN })],
      ['key', () => queue.pauseSchedule('absent')]
    ])
      await assert.rejects(call, { field })
  })

  test('a hold stops delivery until it is cleared', async () => {
    const queue = await newQueue()
    await queue.send({})
    const until = new Date(Date.now() + HOUR)
    await queue.hold({ until })
    const { status } = await queue.hold({ delayMs: 1000 })
    assert.deepEqual([status.heldUntil, status.why.reason, await fetchCount(queue)], [until, 'held', 0])
    assert.deepEqual([(await queue.clearHold()).status.heldUntil, await fetchCount(queue)], [undefined, 1])
  })

  test('release and fail take a delay', async () => {
    const queue = await newQueue()
    await queue.sendAll([{}, {}])
    await queue.release(await queue.fetch(), { delayMs: HOUR })
    await queue.fail(await queue.fetch(), { delayMs: 2 * HOUR })
    assert.deepEqual((await collect(queue.findJobs())).map(hoursDeferred), [1, 2])
  })

  const defer = async ({ data: hours }) => {
    const delayMs = hours * HOUR
    throw hours === 2 ? new RetryAfterError('busy', { delayMs }) : new SnoozeError({ delayMs })
  }
  for (const [name, work] of Object.entries({
    'a handler': (queue) => queue.work(defer),
    'a whole batch': (queue) => queue.workBatches(([job]) => defer(job), { batchSize: 1 }),
    'each job of a batch': (queue) => queue.workBatches((jobs) => Promise.allSettled(jobs.map(defer)), { batchSize: 3 })
  })) {
    test(`${name} can snooze, or fail with its own retry time`, async () => {
      const queue = await newQueue()
      const hours = [1, 2, 36_500 * 24]
      await queue.sendAll(hours.map((data) => ({ data })))
      const worker = await work(queue)
      await eventually('all are deferred', async () => (await queue.get()).status.deferredCount === 3)
      await worker.stop()
      const jobs = await collect(queue.findJobs())
      assert.deepEqual([jobs.map(hoursDeferred), jobs[1].output.message], [hours, 'busy'])
      const again = await queue.fetch({ maxJobs: 3, ignoreStartAt: true })
      assert.deepEqual(
        again.map((job) => job.retryCount),
        [0, 1, 0]
      )
    })
  }

  test('a snooze holds the queue before the release and the next fetch', async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    const [{ id }] = await queue.sendAll([{}, {}])
    let holds = 0
    proxy.refuse = ({ url }) => url.endsWith(':hold') && ++holds < 3 && 503
    await proxied.work(() => Promise.reject(new SnoozeError({ delayMs: HOUR, holdQueue: true })))
    await untilState(queue, id, 'created')
    const verbs = proxy.requests.flatMap(({ verbs }) => verbs).filter((verb) => /^(fetch|hold|release)$/.test(verb))
    assert.deepEqual(verbs.slice(0, 4), ['fetch', 'hold', 'hold', 'hold'])
    assert.equal(await fetchCount(queue), 0)
  })

  test('a dedup key refuses a second job, but not the repeat of a send', async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    let sends = 0
    proxy.drop = () => ++sends === 1
    const first = await proxied.send({}, { dedupKey: 'a' })
    const { reason, existingId } = await queue.send({}, { dedupKey: 'a' })
    assert.deepEqual([first.created, reason, existingId], [true, 'duplicate_key', first.id])
    await queue.complete(await queue.fetch())
    await queue.send({}, { dedupKey: 'a', dedupWindowMs: HOUR })
    const [job] = await queue.fetch()
    assert.deepEqual([job.dedupKey, job.dedupUntil - job.createTime], ['a', HOUR])
    await queue.complete(job)
    assert.equal((await queue.send({}, { dedupKey: 'a' })).existingId, job.id)
  })

  test('a schedule can be paused, and has its recent outcomes', async () => {
    const queue = await newQueue()
    const job = { dedupKey: 'a', dedupWindowMs: HOUR }
    await queue.schedule('* * * * *', { key: 'k', lookBackMs: 60_000, job })
    const { id } = await eventually('a job is sent', async () => (await queue.fetch())[0])
    await queue.complete(id)
    const paused = await queue.pauseSchedule('k')
    assert.deepEqual([paused.paused, paused.nextTime, paused.job.dedupWindowMs], [true, undefined, HOUR])
    assert.deepEqual(paused.recent.at(-1), { time: paused.lastTime, outcome: 'completed', jobId: id })
    const resumed = await queue.resumeSchedule('k')
    assert.ok(paused.pauseTime instanceof Date && !resumed.paused && resumed.nextTime instanceof Date)
  })
})
