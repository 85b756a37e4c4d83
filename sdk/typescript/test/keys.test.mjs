// Tasks on the access that the manual recommends: a sender key, a send-only database role and a worker key.

import assert from 'node:assert/strict'
import { after, afterEach, before, describe, test } from 'node:test'
import { Millpond } from 'millpond'
import { Millpond as EdgeMillpond } from 'millpond/edge'
import { PgBoss } from 'millpond/pg-boss'
import pg from 'pg'

import { collect } from './support/client.mjs'
import { startSecuredServer } from './support/keys.mjs'
import { query, startPostgres } from './support/postgres.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const REFUSED = { code: 'credential_scope', status: 403, retryable: false }
const OUTSIDE = { ...REFUSED, message: /payroll.*shop-\*|shop-\*.*payroll/ }
const LATER = { delayMs: 3_600_000 }

const clients = []
const warnings = []
const cleanedUp = []
let postgres, server, db, worker

async function connect(key, Client = Millpond, options = {}) {
  const apiKey = await server.createKey({ queues: ['shop-*'], ...key })
  const app = new Client({ url: server.url, apiKey, onWarning: (warning) => warnings.push(warning), ...options })
  clients.push(app)
  return app
}

function declareTasks(app) {
  const limits = { fair: true, rateLimit: { max: 1000, perMs: 1000 } }
  const double = app.task('shop-double', limits, (n) => 2 * n)
  const cleanup = app.task('shop-cleanup', (input) => void cleanedUp.push(input))
  const links = { onFailure: cleanup, deadLetter: 'shop-dead', onComplete: 'shop-done' }
  const fail = app.task('shop-fail', { ...links, retryLimit: 1, retryDelayMs: 0, logFailures: false }, () => {
    throw new Error('declined')
  })
  app.task('shop-order', async (n, job) => {
    job.log('started')
    job.progress(1)
    await job.step('greet', () => job.emit('hello'))
    await job.sleepFor('pause', 1)
    const extra = await job.receiveSignal('go', { timeoutMs: DEADLINE_MS })
    return job.callAll('double', [double.prepare(n), double.prepare(extra)])
  })
  const grow = app.task('shop-grow', (n, job) => job.batch.add([double.prepare(n)]).then(() => 0))
  const sum = app.task('shop-sum', async (_, job) => {
    const outputs = job.batch
      ? (await collect(job.batch.members())).map(({ output }) => output)
      : Object.values(await job.parentOutputs())
    return outputs.reduce((total, each) => total + each, 0)
  })
  const payroll = app.task('payroll')
  const stray = app.task('shop-stray', { logFailures: false }, (_, job) => job.call('pay', payroll.prepare()))
  app.task('shop-leap', { schedule: '0 0 29 2 *' }, () => {})
  return { double, fail, grow, sum, payroll, stray }
}

async function inTransaction(send) {
  await db.query('begin')
  return send({ db }).finally(() => db.query('commit'))
}

describe('narrow keys', { timeout: DEADLINE_MS }, () => {
  before(async () => {
    postgres = await startPostgres()
    server = await startSecuredServer({ databaseUrl: postgres.url })
    await query(postgres.url, "create role web login; select millpond.grant_send('web')")
    db = new pg.Client(postgres.url.replace('postgres@', 'web@'))
    await db.connect()
    process.on('warning', (warning) => warnings.push(warning))
    worker = await connect({ role: 'worker' })
    declareTasks(worker)
    await worker.work()
  })
  afterEach(() => assert.deepEqual(warnings.splice(0), []))
  after(async () => {
    await Promise.all([db.end(), ...clients.map((app) => app.close?.())])
    await server.stop()
    await postgres.stop()
  })

  test("the README's program runs on a worker key for its one queue", async () => {
    const app = await connect({ role: 'worker', queues: ['emails'] })
    const job = await app.task('emails', ({ to }) => `sending to ${to}`).enqueue({ to: 'ada' })
    await app.work()
    assert.equal(await job.result(), 'sending to ada')
  })

  for (const [name, Client] of Object.entries({ main: Millpond, edge: EdgeMillpond })) {
    test(`the ${name} client creates a queue, and sends, signals, follows and cancels jobs`, async () => {
      const app = await connect({ role: 'sender', allow: ['signal', 'cancel'] }, Client)
      const job = await app.task('shop-order').enqueue(1)
      await job.sendSignal('go', 2)
      assert.equal((await collect(job.events())).find(({ type }) => type === 'chunk').data, 'hello')
      assert.deepEqual(await job.result(), [2, 4])
      assert.equal((await job.get()).progress, 1)
      assert.match(await job.why(), /completed/)
      assert.ok((await job.steps()).some((step) => step.name === 'greet'))

      const fresh = app.task(`shop-${name}`, { policy: 'exclusive', deadLetter: `shop-${name}-dead` })
      const first = await fresh.enqueue()
      assert.equal((await fresh.enqueue()).id, first.id)
      assert.equal(await first.cancel(), true)
    })

    test(`the ${name} client creates a limit that its key names, and never changes it`, async () => {
      const send = async (limits, max) => {
        const app = await connect({ role: 'sender', limits }, Client)
        const limit = app.limit(`model-${name}`, { max, perMs: 1000 })
        return app.task(`shop-priced-${name}`, { limit, cost: (n) => n }).enqueue(max)
      }
      await assert.rejects(send(undefined, 5), { ...REFUSED, message: /model-/ })
      assert.equal((await (await send(['model-*'], 5)).get()).cost, 5)
      await assert.rejects(send(['model-*'], 6), { field: 'cost' })
      assert.equal((await send(undefined, 5)).created, true)
    })

    test(`the ${name} client rejects only the calls that its key does not allow`, async () => {
      const app = await connect({ role: 'sender' }, Client)
      const [double, payroll] = [app.task('shop-double'), app.task('payroll')]
      await assert.rejects(payroll.enqueue(), OUTSIDE)
      const [job] = await Promise.all([double.enqueue(1), assert.rejects(payroll.enqueue(), OUTSIDE)])
      const foreign = payroll.job(job.id)
      await Promise.all([collect(job.events()), assert.rejects(collect(foreign.events()), OUTSIDE)])
      await assert.rejects(foreign.result(), OUTSIDE)
      await assert.rejects(foreign.eventsResponse(new Request(server.url)), OUTSIDE)
      await assert.rejects(app.task('shop-linked', { deadLetter: 'payroll' }).enqueue(), OUTSIDE)
      await assert.rejects(job.sendSignal('go'), { ...REFUSED, message: /signal/ })
      await assert.rejects(job.cancel(), { ...REFUSED, message: /cancel/ })
      await assert.rejects(job.retry(), REFUSED)
    })

    test(`the ${name} client never takes a hidden result for the real one`, async () => {
      const app = await connect({ role: 'sender', no_payloads: true }, Client)
      const job = await app.task('shop-double').enqueue(1)
      const message = `job ${job.id} completed with an output, but this access key hides payloads`
      await assert.rejects(job.result(), { code: 'output_unavailable', message })
      assert.match((await collect(job.events())).at(-1).outputError, /hides payloads/)
    })
  }

  for (const [way, send] of Object.entries({ HTTP: (call) => call({}), 'a send-only role': inTransaction })) {
    test(`a sender sends jobs, flows and batches through ${way}`, async () => {
      const app = await connect({ role: 'sender' })
      const { double, fail, grow, sum, payroll } = declareTasks(app)
      const [doubled, failed] = await send((options) => app.enqueueAll([double.prepare(1), fail.prepare(way)], options))
      assert.equal(await doubled.result(), 2)
      await assert.rejects(failed.result(), { code: 'job_failed', message: /declined/ })
      await eventually('the failure handler runs', () => cleanedUp.includes(way))
      const once = (options) => double.enqueue(1, { ...options, ...LATER, dedupKey: way })
      assert.equal((await send(once)).id, (await (await send(once)).get()).id)
      await send((options) => assert.rejects(payroll.enqueue(1, options), OUTSIDE))

      const flow = app.flow()
      const last = flow.add('sum', sum.prepare(), { dependsOn: [flow.add('double', double.prepare(2))] })
      await send((options) => flow.enqueue(options))
      assert.equal(await last.result(), 4)

      const batch = await send(async (options) => {
        const open = await app.createBatch({ ...options, final: sum.prepare() })
        await open.add([double.prepare(1), grow.prepare(2)], options)
        await open.seal(options)
        return open
      })
      assert.equal(await batch.result(), 6)
      const message = /^batch.members\(\) needs a key with --role worker, viewer or operator, but .* sender$/
      await assert.rejects(collect(batch.members()), { ...REFUSED, message })
      const empty = await app.createBatch({ final: sum.prepare() })
      const other = await connect({ role: 'sender' })
      await send((options) => other.jobBatch(empty.id).seal(options))
      assert.equal(await empty.result(), 0)
    })
  }

  test('a first send in a transaction creates the limit, and has its cost', async () => {
    const app = await connect({ role: 'sender', limits: ['tokens'] })
    const task = app.task('shop-tokens', { limit: app.limit('tokens', { max: 5, perMs: 1000 }), cost: (n) => n })
    const send = (n) => inTransaction((options) => task.enqueue(n, options))
    assert.equal((await (await send(5)).get()).cost, 5)
    await assert.rejects(send(6), { code: 'invalid_field', message: /cost is 6.*5.*tokens/ })
  })

  test('a sender that may not cancel warns of the batch that a failed upload leaves open', async () => {
    const app = await connect({ role: 'sender' })
    const row = app.task('shop-row').prepare()
    const rows = [...Array(1000).fill(row), app.task('payroll').prepare()]
    await assert.rejects(app.sendBatch(rows, { final: row }), OUTSIDE)
    const [, id] = /batch (\S+) stays open/.exec(warnings.pop())
    assert.equal((await app.jobBatch(id).status()).state, 'open')
  })

  test('a sender publishes, and in a transaction verifies the database by one of its tasks', async () => {
    const admin = await connect({ scopes: ['admin'], queues: undefined })
    const news = admin.jobQueue('shop-news')
    await news.create()
    await news.subscribe('sold')
    const app = await connect({ role: 'sender' })
    await app.publish('sold', 1)
    const publish = (options) => app.publish('sold', 2, options)
    await assert.rejects(inTransaction(publish), { ...REFUSED, message: /declare a task/ })
    for (const name of ['payroll', 'shop-missing', 'shop-double']) app.task(name)
    await inTransaction(publish)
    assert.equal((await collect(news.findJobs())).length, 2)
  })

  test('a publish in a transaction fails if the key hides every queue, but not if there is none', async (t) => {
    const apiKey = await server.createKey({ role: 'worker', queues: ['absent-*'] })
    const boss = await new PgBoss({ url: server.url, apiKey, schema: 'default' }).start()
    t.after(() => boss.stop())
    const refusal = { ...REFUSED, message: /to publish with db.*absent-\*/ }
    const publish = (app) => inTransaction((options) => app.publish('sold', 1, options))
    await assert.rejects(publish(await connect({ role: 'worker', queues: ['absent-*'] })), refusal)
    const executeSql = (text, values) => db.query(text, values)
    await assert.rejects(boss.publish('sold', {}, { db: { executeSql } }), { message: refusal.message })

    const environment = 'orgs/default/projects/default/envs/empty'
    const admin = await connect({ scopes: ['admin'], queues: undefined, parent: '*' }, Millpond, { environment })
    await admin.ensureEnvironment()
    assert.deepEqual(await publish(admin), [])
  })

  test('a sender finds a job of its queues by ID', async () => {
    const app = await connect({ role: 'sender' })
    const { id } = await app.task('shop-double').enqueue(1)
    assert.equal(await (await app.findJob(id)).result(), 2)
    assert.equal(await (await connect({ role: 'sender', queues: ['absent-*'] })).findJob(id), undefined)
  })

  test('a send-only role can read no table or view, and call only the functions that send', async () => {
    const { rows } = await db.query(`
      select relname as name from pg_class
      where relnamespace = 'millpond'::regnamespace and has_table_privilege(oid, 'select, insert, update, delete')
      union select proname from pg_proc
      where pronamespace = 'millpond'::regnamespace and has_function_privilege(oid, 'execute') order by name`)
    const sends = 'publish_job send send_batch send_bytes send_flow send_job send_jobs'
    assert.equal(rows.map(({ name }) => name).join(' '), `add_to_job_batch create_job_batch job_queue_uid ${sends}`)
  })

  test('a worker does not start on a key that is too narrow', async () => {
    const sender = await connect({ role: 'sender' })
    declareTasks(sender)
    const message = 'a worker needs a key with --role worker, but this key has the role sender'
    await assert.rejects(sender.work(), { ...REFUSED, message, reason: 'role_refused', value: 'sender' })
    await assert.rejects(sender.jobQueue('shop-double').work(assert.fail), { ...REFUSED, message })
    const app = await connect({ role: 'worker' })
    app.task('payroll', assert.fail)
    await assert.rejects(app.work(), OUTSIDE)
  })

  test("a call beyond its worker's queues fails the job without a retry", async () => {
    const job = await declareTasks(await connect({ role: 'sender' })).stray.enqueue()
    await assert.rejects(job.result(), { code: 'job_failed', message: OUTSIDE.message })
    assert.equal((await job.get()).retryCount, 0)
  })

  test('a worker is listed with its schedule, as rolling deploys require', async () => {
    const [{ annotations }] = await collect(worker.schedules())
    const isSetter = ({ id, state }) => id === annotations['typescript-worker-id'] && state === 'connected'
    await eventually('the worker is listed', async () => (await collect(worker.workers())).some(isSetter))
  })

  test("ensureEnvironment accepts a sender's own environment, and no other", async () => {
    const { name } = await worker.jobQueue('shop-double').get()
    const [own] = name.split('/jobQueues/')
    const ensure = async (environment) =>
      (await connect({ role: 'sender' }, Millpond, { environment })).ensureEnvironment()
    await ensure(own)
    await assert.rejects(ensure(`${own}-other`), { retryable: false })
  })
})
