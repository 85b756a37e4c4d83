// Plants a secret in every kind of value, and looks for it in the requests, the SQL calls and a dump of the database.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { Millpond, newJobId } from 'millpond'
import pg from 'pg'

import { collect } from '../support/client.mjs'
import { program, startPostgres } from '../support/postgres.mjs'
import { startProxy } from '../support/proxy.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { codecOf, schemaOf, SECRET } from './support.mjs'

const secret = { task: SECRET, [SECRET]: 1 }
const CONTROL = 'planted-log-line'

function withAttributes() {
  const inner = () => Object.assign(new Error('refused'), { body: [SECRET] })
  return Object.assign(new AggregateError([inner()], 'the request failed', { cause: inner() }), { body: [SECRET] })
}

/** Sends in every way. `within` calls its argument with the options of a send. */
async function sends(app, name, within) {
  const queue = app.jobQueue(name)
  await queue.create()
  await queue.subscribe(name)
  const job = { queue: name, data: secret }
  const ordered = [0, 1, 2, 3, 4].map((index) => [index, SECRET])
  await within((options) => queue.send(secret, options))
  await within((options) => Promise.all(ordered.map((data) => queue.send(data, options))))
  await within((options) => queue.sendAll([{ data: secret }], options))
  await within((options) => app.publish(name, secret, options))
  const flow = [
    { ...job, ref: 'data' },
    { ...job, ref: 'output', dependsOn: ['data'] }
  ]
  const ids = await within((options) => app.flow(flow, options))
  const final = { ...job, id: newJobId() }
  const members = [job, job, { ...job, id: newJobId() }]
  await within((options) => app.sendBatch(members, { final, ...options }))
  assert.equal((await app.sendBatch(members, { final })).skippedCount, 0)
  const found = (await collect(queue.findJobs())).map(({ data }) => data)
  assert.deepEqual(found, [secret, ...ordered, ...Array(8).fill(secret)])

  const fetched = await queue.fetch({ maxJobs: 20 })
  await queue.report(fetched[0], { progress: secret })
  await within((options) => queue.complete(fetched, { output: secret, ...options }))
  assert.deepEqual(await queue.result(ids.data), secret)
  assert.deepEqual((await queue.parents(ids.output, { includeOutputs: true }))[0].output, secret)
}

async function otherWrites(app) {
  const queue = app.jobQueue('other')
  await queue.create()
  const { ids } = await queue.updateJobs({ singletonKey: 'k', upsert: true }, { data: secret })
  assert.deepEqual((await queue.getJob(ids[0])).data, secret)
  assert.deepEqual((await queue.schedule('0 0 1 1 *', { job: { data: secret } })).job.data, secret)
  assert.deepEqual((await collect(app.schedules('other')))[0].job.data, secret)
  const messages = app.queue('messages')
  await messages.create()
  await messages.send(secret)
  assert.deepEqual((await messages.lease())[0].event.data, secret)
}

async function handlers(app, transact) {
  const schema = schemaOf((value) => ({ value: [value] }))
  const quoting = schemaOf(() => ({ issues: [{ message: `received ${SECRET}`, path: [SECRET] }] }))
  const copies = []
  const notice = app.task('notice', (input, { source }) => void copies.push([input, source.output]))
  const strict = app.task('strict', { schema: quoting }, () => {})
  const echo = app.task('echo', { onComplete: 'notice' }, (input) => input)
  const quiet = app.task('quiet', () => {})
  const faults = {
    send: () => strict.enqueue(secret),
    step: (job) => job.step('send', () => strict.enqueue(secret)),
    replayed: async (job) => {
      const error = await faults.step(job).catch((error) => error)
      await job.call('suspend', quiet.prepare())
      assert.equal(error.schemaIssues.length, 1)
      throw error
    },
    attributes: () => Promise.reject(withAttributes()),
    'attributes in a step': (job) => job.step('ask', faults.attributes, { retries: 1, retryDelayMs: 0 }),
    signal: (job) => job.receiveSignal('go', { schema: quoting }),
    chunk: (job) => job.emit(SECRET.repeat(6000))
  }
  const failing = app.task('failing', { retryLimit: 0, logFailures: false, onFailure: notice }, ([fault], job) =>
    faults[fault](job)
  )
  const main = app.task('main', { schema, retryLimit: 0 }, async (input, job) => {
    job.log(CONTROL)
    job.progress(secret)
    job.emit(secret)
    const step = await job.step('step', () => secret)
    const signal = await job.receiveSignal('go', { schema })
    await job.callAll('digested', [quiet.prepare(secret), quiet.prepare(secret)])
    const output = [input, step, signal, await job.call('call', echo.prepare(secret))]
    return transact(({ db }) => job.complete({ db, output }))
  })
  await app.work({ handleSignals: false, onError() {} })

  const handle = await main.enqueue(secret)
  await handle.sendSignal('go', secret)
  assert.deepEqual(await handle.result(), [[secret], secret, [secret], secret])
  for (const fault of Object.keys(faults)) {
    const failed = await failing.enqueue([fault, secret])
    if (fault === 'signal') await failed.sendSignal('go', secret)
    await assert.rejects(failed.result(), /does not match its schema|chunk is|request failed/)
  }
  const failed = await failing.enqueue(['attributes in a step', secret])
  const { cause: stored } = await failed.result().catch((error) => error)
  for (const error of [stored, (await failed.steps())[0].error])
    assert.deepEqual([error.body, error.cause.body, error.errors[0].body], Array(3).fill([SECRET]))
  await (await failing.enqueue(['cancelled', secret], { delayMs: 3_600_000 })).cancel()
  const { id } = await strict.queue.send(secret)
  await eventually('the refusal is logged', async () => (await strict.queue.getJob(id)).logs?.length)
  await eventually('every ending is copied', () => copies.length === 10)
  assert.deepEqual(copies.shift(), [secret, secret])
  for (const [input] of copies) assert.deepEqual(input[1], secret)
}

test('a planted secret is nowhere on the server', async (t) => {
  const cluster = await startPostgres()
  const server = await startServer({ databaseUrl: cluster.url })
  t.after(async () => {
    await Promise.all([db.end(), app.close()])
    await server.stop()
    await cluster.stop()
  })
  const proxy = await startProxy(t, server.url)
  const app = new Millpond({ url: proxy.url, codec: codecOf('a') })
  const db = new pg.Client(cluster.url)
  await db.connect()
  const statements = t.mock.method(db, 'query')
  const transact = async (run) => {
    await db.query('begin')
    return run({ db }).finally(() => db.query('commit'))
  }

  await t.test('sends over HTTP', () => sends(app, 'http', (run) => run({})))
  await t.test('sends with db', () => sends(app, 'sql', transact))
  await t.test('updates, schedules and messages', () => otherWrites(app))
  await t.test('handlers', () => handlers(app, transact))

  const { stdout: dump } = await promisify(execFile)(program('pg_dump'), [cluster.url], { maxBuffer: 1 << 26 })
  const has = (place, text) => place.includes(text) || place.includes(Buffer.from(text).toString('hex'))
  assert.ok(has(dump, CONTROL))
  const sql = JSON.stringify(statements.mock.calls.map((call) => call.arguments))
  for (const [name, place] of Object.entries({ dump, sql, http: JSON.stringify(proxy.requests) })) {
    assert.ok(has(place, '$encoded'), name)
    assert.ok(!has(place, SECRET), name)
    // A hash of a call's payloads would confirm a guess.
    assert.ok(!has(place, 'unordered'), name)
  }

  await t.test('a batch with db is split by its encoded size', async (t) => {
    const codec = { encode: (text) => text.padEnd(1_000_000), decode: String }
    const padding = new Millpond({ url: server.url, codec })
    t.after(() => padding.close())
    statements.mock.resetCalls()
    await db.query('begin')
    await padding.sendBatch(Array(9).fill({ queue: 'sql', data: 1 }), { final: { queue: 'sql' }, db })
    await db.query('rollback')
    assert.equal(statements.mock.calls.filter((call) => JSON.stringify(call.arguments).length > 1e6).length, 2)
  })
})
