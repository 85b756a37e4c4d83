// `handle.retry` from a step, and with a corrected input.

import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { Millpond, TerminalError } from 'millpond'
import { Millpond as Edge } from 'millpond/edge'
import { z } from 'zod'

import { codecOf, SECRET } from './codec/support.mjs'
import { collect } from './support/client.mjs'
import { startSecuredServer } from './support/keys.mjs'
import { problem, startMock } from './support/mock.mjs'
import { startProxy } from './support/proxy.mjs'
import { eventually } from './support/wait.mjs'

const QUICK = { retryLimit: 0, logFailures: false }

let server
let names = 0
let shared
before(async () => {
  server = await startSecuredServer()
  shared = new Millpond({ url: server.url, apiKey: server.adminKey })
})
after(() => shared.close({ timeoutMs: 0 }).then(() => server.stop()))

function client(t, options) {
  const app = new Millpond({ url: server.url, apiKey: server.adminKey, ...options })
  t.after(() => app.close({ timeoutMs: 0 }))
  return app
}

/** Starts a worker. The handler also gets a step that records its name and key in `ran`, and the task `child`. */
async function deploy(handler, { kind = 'workflow', app = shared, child, ...options } = {}) {
  const ran = []
  const childTask = child && app.task(`child${++names}`, QUICK, child)
  const task = app[kind](`w${++names}`, { ...QUICK, ...options }, (input, job) => {
    const act = (name, run) => job.step(name, ({ idempotencyKey: key }) => ran.push({ name, key }) && run?.())
    return handler(input, job, act, childTask)
  })
  const warnings = []
  const tasks = child ? [task, childTask] : [task]
  await app.work({ tasks, handleSignals: false, onError: ({ message }) => warnings.push(message) })
  const keysOf = (step) => ran.filter(({ name }) => name === step).map(({ key }) => key)
  return { task, childTask, warnings, keysOf, ran: () => ran.map(({ name }) => name) }
}

async function failed(task, input, options) {
  const handle = await task.enqueue(input, options)
  await assert.rejects(handle.result(), { code: 'job_failed' })
  return handle
}

const waiting = (handle, kind) => eventually('it waits', async () => (await handle.get()).waitingFor?.kind === kind)

function unlessBad(value) {
  if (value === 'bad') throw new TerminalError('no such address')
  return value
}

async function checkout({ address }, _, act) {
  await act('charge')
  const stored = await act('address', () => address)
  return act('ship', () => unlessBad(stored))
}

describe('repair', { concurrency: true }, () => {
  test('a stored bad address is corrected, and the charge is not repeated', async () => {
    const { task, ran, keysOf } = await deploy(checkout, { schema: z.object({ address: z.string() }) })
    const order = await failed(task, { address: 'bad' })
    assert.equal(await order.retry({ fromStep: 'address', input: { address: 'Mill Lane' } }), true)
    assert.equal(await order.result(), 'Mill Lane')
    assert.deepEqual(ran(), ['charge', 'address', 'ship', 'address', 'ship'])
    for (const step of ['address', 'ship']) assert.equal(new Set(keysOf(step)).size, 2)
    const [{ time, ...repair }] = (await order.get()).repairs
    assert.ok(time instanceof Date)
    assert.deepEqual(repair, { fromStep: 'address', discardedCount: 2, inputChanged: true })
  })

  test('a completed step gets a new key in each repair, and one that never completed keeps its key', async () => {
    const { task, keysOf } = await deploy(checkout)
    const order = await failed(task, { address: 'bad' })
    for (const fromStep of ['charge', 0]) {
      await order.retry({ fromStep, discard: ['address'] })
      await assert.rejects(order.result(), { code: 'job_failed' })
    }
    assert.deepEqual(
      ['charge', 'address', 'ship'].map((step) => new Set(keysOf(step)).size),
      [3, 3, 1]
    )
  })

  test("a task's repeated name is selected by its number", async () => {
    const handler = async (_, job, act) => {
      for (let page = 0; page < 3; page++) await act('page')
      unlessBad('bad')
    }
    const { task, keysOf } = await deploy(handler, { kind: 'task' })
    const handle = await failed(task)
    await assert.rejects(handle.retry({ fromStep: 'page' }), { field: 'fromStep', message: /3 uses.*0 to 2/ })
    await handle.retry({ fromStep: 1, discard: ['page'] })
    await assert.rejects(handle.result(), { code: 'job_failed' })
    assert.deepEqual([keysOf('page').length, new Set(keysOf('page')).size], [5, 5])
  })

  test("a task's repeat that has completed with the key of its failure gets a new one", async () => {
    let tries = 0
    const handler = async (_, job, act) => {
      const pay = () => unlessBad(++tries === 1 ? 'bad' : true)
      while (!(await act('pay', pay).catch(() => false))) await job.sleepFor('pause', 0)
      unlessBad('bad')
    }
    const { task, keysOf } = await deploy(handler, { kind: 'task' })
    const handle = await failed(task)
    await handle.retry({ fromStep: (await handle.steps()).at(-1).number })
    await assert.rejects(handle.result(), { code: 'job_failed' })
    const [first, ...later] = keysOf('pay')
    assert.deepEqual(
      later.map((key) => key === first),
      [true, false]
    )
  })

  test('the input of a job without steps passes the send middleware and the codec', async (t) => {
    const app = client(t, { codec: codecOf('key') }).use({
      send(jobs, next) {
        for (const job of jobs) job.data = { wrapped: job.data }
        return next()
      }
    })
    const { task } = await deploy(({ wrapped }) => unlessBad(wrapped), { kind: 'task', app })
    const handle = await failed(task, 'bad')
    await handle.retry({ input: SECRET })
    assert.equal(await handle.result(), SECRET)
    assert.deepEqual(Object.keys((await client(t).jobQueue(task.name).getJob(handle.id)).data), ['$encoded'])
  })

  test('a kept call is not compared with the new input, and a failed one sends new children', async () => {
    for (const kind of ['workflow', 'task']) {
      const handler = async (items, job, _, child) => [
        await job.callAll(
          'quote',
          items.map((item) => child.prepare(`quote ${item}`))
        ),
        await job.call('book', child.prepare(items[0]))
      ]
      const { task, warnings } = await deploy(handler, { kind, child: unlessBad })
      const handle = await failed(task, ['bad', 'b'])
      await handle.retry({ input: ['good'], discard: ['book'] })
      assert.deepEqual(await handle.result(), [['quote bad', 'quote b'], 'good'])
      assert.deepEqual(warnings, [])
    }
  })

  test('a cancelled job resumes, and the unfinished children of its discarded call are cancelled', async () => {
    const handler = async (input, job, act, child) => {
      await act('plan')
      return job.call('book', child.prepare(input, { delayMs: input === 'late' ? 3_600_000 : 0 }))
    }
    const { task, childTask } = await deploy(handler, { child: (input) => input })
    const handle = await task.enqueue('late')
    await waiting(handle, 'call')
    await handle.cancel()
    await handle.retry({ fromStep: 'plan', input: 'now', discard: ['book'] })
    assert.equal(await handle.result(), 'now')
    const children = async () =>
      (await collect(childTask.queue.findJobs())).map(({ data, state }) => `${data} ${state}`)
    await eventually('the child is cancelled', async () => String(await children()) === 'late cancelled,now completed')
  })

  for (const place of ['in a step', 'at once']) {
    test(`a race starts over, after the job has failed on its signal ${place}`, async () => {
      const { task } = await deploy(async (_, job, act) => {
        const { key, value } = await job.race({ ok: job.receiveSignal('ok'), late: job.sleepFor('limit', 86_400_000) })
        return place === 'at once' ? `${key}: ${unlessBad(value)}` : act('act', () => `${key}: ${unlessBad(value)}`)
      })
      const handle = await task.enqueue()
      const limit = async () => (await handle.steps()).find(({ name }) => name === 'limit')
      await waiting(handle, 'wait')
      const old = await limit()
      await handle.sendSignal('ok', 'bad')
      await assert.rejects(handle.result(), { code: 'job_failed' })
      await handle.retry({ fromStep: 'ok' })
      await waiting(handle, 'wait')
      assert.ok((await limit()).deadline > old.deadline)
      await handle.sendSignal('ok', 'good')
      assert.equal(await handle.result(), 'ok: good')
    })
  }

  test('a step that the new input does not need can be discarded alone', async () => {
    const { task, ran, warnings } = await deploy(async (country, _, act) => {
      if (country === 'bad') await act('vat')
      await act('charge')
      if (country === 'bad') await act('ship', () => unlessBad(country))
    })
    const handle = await failed(task, 'bad')
    await handle.retry({ input: 'us', discard: ['vat'] })
    await handle.result()
    assert.deepEqual([ran(), warnings], [['vat', 'charge', 'ship'], []])
  })

  test('a discarded wait needs a new signal', async () => {
    const { task } = await deploy(async (_, job, act) => {
      await act('ask')
      const address = await job.receiveSignal('address')
      return act('ship', () => unlessBad(address))
    })
    const handle = await task.enqueue()
    await handle.sendSignal('address', 'bad')
    await assert.rejects(handle.result(), { code: 'job_failed' })
    await assert.rejects(handle.retry({ fromStep: 'ask' }), { reason: 'steps_not_listed', message: /"address"/ })
    await handle.retry({ fromStep: 'address' })
    await waiting(handle, 'wait')
    await handle.sendSignal('address', 'Mill Lane')
    assert.equal(await handle.result(), 'Mill Lane')
  })

  test('the stream keeps the chunks before the step, and has each later one once', async () => {
    const { task } = await deploy(async (input, job, act) => {
      for (const name of ['intro', 'body', 'end']) {
        job.emit(`before ${name} ${input}`)
        await act(name, () => job.emit(`${name} ${input}`))
      }
      unlessBad(input)
    })
    const handle = await failed(task, 'bad')
    await handle.retry({ fromStep: 'body', discard: ['end'], input: 'good' })
    await handle.result()
    const events = await collect(handle.events())
    const discarded = events.flatMap(({ sources }) => sources ?? [])
    const chunks = events.flatMap(({ type, source, data }) =>
      type === 'chunk' && !discarded.includes(source) ? data : []
    )
    assert.deepEqual(chunks, [
      ...['before intro bad', 'intro bad'],
      ...['before body good', 'body good', 'before end good', 'end good']
    ])
  })

  test('a step that runs again adds its members to a batch again', async () => {
    const handler = async (_, job, act, child) => {
      await act('add', () => job.batch.add([child.prepare('page')]))
      unlessBad('bad')
    }
    const { task, childTask } = await deploy(handler, { child: () => {} })
    const batch = await shared.createBatch({ final: childTask.prepare('final') })
    await batch.add([task.prepare()])
    const handle = task.job((await collect(task.queue.findJobs()))[0].id)
    await assert.rejects(handle.result(), { code: 'job_failed' })
    await handle.retry({ fromStep: 'add' })
    await assert.rejects(handle.result(), { code: 'job_failed' })
    assert.equal((await batch.status()).counts.total, 3)
  })

  test('each refusal names its reason, and changes nothing', async (t) => {
    const { task } = await deploy(checkout, { schema: z.object({ address: z.string() }) })
    const order = await failed(task, { address: 'bad' })
    const stored = () => Promise.all([order.get(), order.steps()])
    const before = await stored()
    for (const [options, expected] of [
      [{ fromStep: 'adress' }, { code: 'invalid_field', field: 'fromStep', message: /adress/ }],
      [{ fromStep: 7 }, { code: 'invalid_field', field: 'fromStep', message: /^fromStep is 7/ }],
      [{ fromStep: 1.5 }, { field: 'fromStep', value: '1.5' }],
      [{ fromStep: 'charge' }, { code: 'invalid_state', reason: 'steps_not_listed', message: /"address"/ }],
      [
        { fromStep: 'address', discard: ['charge'] },
        { code: 'invalid_field', message: /charge/ }
      ],
      [{ discard: ['address'] }, { field: 'discard' }],
      [{ fromStep: 'address', steps: ['ship'] }, { field: 'steps' }],
      [{ input: { address: 'a' }, discardSteps: true }, { field: 'discardSteps' }],
      [{ input: { address: 1 } }, { code: 'invalid_field', field: 'input.address' }],
      [{ input: new Map() }, { field: 'input' }],
      [{ from: 'address' }, { code: 'unknown_field' }]
    ]) {
      await assert.rejects(order.retry(options), expected)
    }
    const viewer = client(t, { apiKey: await server.createKey({ role: 'viewer' }) })
    await assert.rejects(viewer.task(task.name).job(order.id).retry({ fromStep: 'ship' }), { code: 'credential_scope' })
    assert.deepEqual(await stored(), before)
    await assert.rejects(task.job(crypto.randomUUID()).retry({ fromStep: 0 }), { code: 'job_not_found' })
  })

  test('a running job is refused', async () => {
    const { task } = await deploy(async (_, job, act) => {
      await act('first')
      return task
        .job(job.id)
        .retry({ fromStep: 'first' })
        .catch(({ code, message }) => `${code}: ${message}`)
    })
    assert.match(await (await task.enqueue()).result(), /^invalid_state: .*active/)
  })

  test('after a retry of a named step, a retry from it discards what followed it in that run', async () => {
    let place = 'bad'
    const { task } = await deploy(async (_, job, act) => {
      const approval = job.receiveSignal('approval')
      await act('book', () => unlessBad(place)).finally(() => job.callAll('release', []))
      await approval
      await act('ship', () => unlessBad('bad'))
    })
    const order = await failed(task)
    place = 'good'
    await order.retry({ steps: ['book'] })
    await waiting(order, 'wait')
    await order.sendSignal('approval')
    await assert.rejects(order.result(), { code: 'job_failed' })
    await order.retry({ fromStep: 'book' })
    await assert.rejects(order.result(), { code: 'job_failed' })
    const steps = (await order.steps()).filter(({ kind }) => kind !== 'signal')
    const { repairs } = await order.get()
    assert.deepEqual(
      [repairs[0].discardedCount, steps.map(({ name }) => name)],
      [3, ['approval', 'book', 'release', 'ship']]
    )
  })

  test('a handle of millpond/edge repairs a job, also with null as its input', async () => {
    const { task } = await deploy((input) => [unlessBad(input)], { kind: 'task' })
    const handle = await failed(task, 'bad')
    await new Edge({ url: server.url, apiKey: server.adminKey }).task(task.name).job(handle.id).retry({ input: null })
    assert.deepEqual(await handle.result(), [null])
  })

  test('an older server gets steps and calls without started_after, and a repair asks for an upgrade', async (t) => {
    for (const first of ['sleep', 'call']) {
      const proxy = await startProxy(t, server.url)
      proxy.lacks = 'started_after'
      const handler = async (_, job, act, child) => {
        if (first === 'sleep') await job.sleepFor('pause', 0)
        await job.call('first', child.prepare())
        return job.call('second', child.prepare('done'))
      }
      const { task } = await deploy(handler, { app: client(t, { url: proxy.url }), child: (input) => input })
      assert.equal(await (await task.enqueue()).result(), 'done')
    }
    const { url } = await startMock(t, ({ method }, response) =>
      method === 'GET' ? { id: 'job', state: 'failed' } : problem(response, 404, 'not_found')
    )
    await assert.rejects(client(t, { url }).task('old').job('job').retry({ input: 1 }), /needs 0\.6\.0 or later/)
  })
})
