// `checkWaitingJobs` on a real server. check-timing.test.mjs has the departures that take a grace period.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { after, before, describe, test } from 'node:test'
import { Millpond, RetryAfterError, SnoozeError, TerminalError } from 'millpond'
import { Millpond as Edge } from 'millpond/edge'
import { PgBoss } from 'millpond/pg-boss'
import { z } from 'zod'

import { codecOf } from './codec/support.mjs'
import { startSecuredServer } from './support/keys.mjs'
import { problem, startMock } from './support/mock.mjs'
import { startProxy } from './support/proxy.mjs'
import { temporaryDirectory } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

let server
let viewerKey
let shared
let names = 0
before(async () => {
  server = await startSecuredServer()
  viewerKey = await server.createKey({ role: 'viewer' })
  shared = new Millpond({ url: server.url, apiKey: server.adminKey })
})
after(() => shared.close({ timeoutMs: 0 }).then(() => server.stop()))

function client(t, options) {
  const app = new Millpond({ url: server.url, apiKey: viewerKey, ...options })
  t.after(() => app.close({ timeoutMs: 0 }))
  return app
}

const payAndWait = async (_, job) => {
  await job.step('take-payment', () => new Date(0))
  await job.receiveSignal('shipped')
}

/** Runs jobs with these inputs until they wait. `check` then declares a new release with a viewer key, and checks it. */
async function leaveWaiting(t, { handler = payAndWait, inputs = [{}], options = {}, codec } = {}) {
  const name = `w${++names}`
  const admin = codec ? client(t, { apiKey: server.adminKey, codec }) : shared
  const task = admin.workflow(name, { logFailures: false, ...options }, handler)
  const handles = await Promise.all(inputs.map((input) => task.enqueue(input)))
  const workers = await admin.work({ tasks: [task], handleSignals: false })
  for (const handle of handles)
    await eventually('it waits', async () => (await handle.get()).waitingFor?.kind === 'wait')
  await workers.stop()
  function check(declare, { sample, ...clientOptions } = {}) {
    const app = client(t, clientOptions)
    declare(app)
    return app.checkWaitingJobs({ queues: [name], sample })
  }
  return { name, admin, handles, check }
}

const messagesOf = ({ problems }) => problems.map(({ kind, message }) => `${kind} ${message}`)

describe('checkWaitingJobs', { concurrency: true }, () => {
  test('a viewer key checks a sample, and the report says how it was taken', async (t) => {
    const { name, check } = await leaveWaiting(t, { inputs: [1, 2, 3] })
    assert.deepEqual(await check((app) => app.workflow(name, { version: 2 }, payAndWait), { sample: 2 }), {
      checked: 2,
      waiting: 3,
      problems: [],
      sampling:
        'Sampled 2 of 3 waiting jobs, in turns, from 1 of 1 workflow, 1 of 1 version and ' +
        '1 of 1 position (numbers of stored steps).'
    })
  })

  test('it groups the jobs whose calls have other children, and reads the outcomes of the others', async (t) => {
    const results = []
    const calling = (sizeOf) => async (size, job) => {
      const children = Array.from({ length: sizeOf(size) }, (_, data) => ({ queue: 'labels', data }))
      results.push(await job.callAll('print', children))
      await job.receiveSignal('shipped')
    }
    await shared.work({ tasks: [shared.task('labels', (number) => `label ${number}`)], handleSignals: false })
    const { name, check, handles } = await leaveWaiting(t, { handler: calling((size) => size), inputs: [2, 3, 4] })
    results.length = 0
    const { problems } = await check((app) =>
      app.workflow(
        name,
        calling(() => 2)
      )
    )
    const message = `${name}: 2 jobs stored "print" with other children than this code passes`
    const jobs = handles.slice(1).map(({ id }) => id)
    assert.deepEqual(problems, [
      { workflow: name, queue: name, kind: 'departure', step: 'print', count: 2, jobs, message }
    ])
    assert.deepEqual(results, [['label 0', 'label 1']])
  })

  test('it reports a refused input, an undeclared workflow and a broken rule', async (t) => {
    const { name, check } = await leaveWaiting(t, { options: { version: 2 } })
    const schema = z.object({ address: z.string() })
    const twice = (_, job) => job.step('take-payment', () => {}).then(() => payAndWait(_, job))
    for (const [declare, expected] of [
      [
        (app) => app.workflow(name, { version: 2, schema }, payAndWait),
        /^input w\d+: 1 job would be refused .*address/
      ],
      [() => {}, /^undeclared .*if another service has it, pass queues$/],
      [(app) => app.workflow(name, { version: 2 }), /^undeclared .*no handler/],
      [(app) => app.workflow(name, payAndWait), /^undeclared .*higher version/],
      [(app) => app.task(name, payAndWait), /^undeclared .*as a task$/],
      [(app) => app.workflow(name, { version: 2 }, twice), /^refused .*step "take-payment": the name is used twice/]
    ]) {
      assert.match(messagesOf(await check(declare)).join('\n'), expected)
    }
  })

  test('it reports a test against an error class that has no key', async (t) => {
    class Declined extends Error {}
    const catching = (isExpected) => async (_, job) => {
      await job.step('charge', () => Promise.reject(new Declined()), { retries: 0 }).catch(isExpected)
      await job.receiveSignal('shipped')
    }
    const { name, check } = await leaveWaiting(t, { handler: catching(() => true) })
    const { problems } = await check((app) =>
      app.workflow(
        name,
        catching((error) => error instanceof Declined)
      )
    )
    assert.deepEqual(
      problems.map(({ kind, step }) => [kind, step]),
      [['refused', 'charge']]
    )
  })

  test('it reports an error that the code throws after asking for every stored step', async (t) => {
    const declining = (fail) => async (_, job) => {
      const charge = job.step('charge', () => Promise.reject(new Error('declined')), { retries: 0 })
      const declined = await charge.catch((error) => error)
      await Promise.all([job.receiveSignal('shipped'), fail && Promise.reject(fail(declined))])
    }
    const { name, check } = await leaveWaiting(t, { handler: declining(), inputs: [1, 2] })
    const checkWith = async (fail, options) =>
      messagesOf(await check((app) => app.workflow(name, declining(fail)), options))
    const start = `error ${name}: 2 jobs would fail, because the code throws`
    assert.deepEqual(await checkWith(() => new TypeError('no plan')), [`${start} (TypeError: no plan)`])
    assert.deepEqual(await checkWith(() => undefined), [`${start} (undefined: undefined)`])
    for (const intended of [
      (declined) => declined,
      (cause) => new Error('outer', { cause: new Error('inner', { cause }) }),
      () => new TerminalError('out of stock'),
      () => new RetryAfterError('busy', { delayMs: 1 })
    ]) {
      assert.deepEqual(await checkWith(intended), [])
    }
    assert.match((await checkWith(() => new SnoozeError({ delayMs: 1 })))[0], /^refused .*snooze/)
    assert.match((await checkWith((cause) => new SnoozeError({ delayMs: 1, cause })))[0], /^refused .*snooze/)
  })

  test('a job that the deployed code has failed is no problem, unless the error is another', async (t) => {
    const throwing = (error) => async (_, job) => {
      await job.receiveSignal('paid')
      await job.step('reserve', () => 1)
      throw error
    }
    const handler = throwing(new Error('out of stock'))
    const { name, admin, handles, check } = await leaveWaiting(t, { handler, options: { retryDelayMs: 3_600_000 } })
    await handles[0].sendSignal('paid')
    const deployed = admin.workflow(name, { logFailures: false, retryDelayMs: 3_600_000 }, handler)
    const workers = await admin.work({ tasks: [deployed], handleSignals: false })
    await eventually('it fails', async () => (await handles[0].get()).state === 'retry')
    await workers.stop()
    const { checked, problems } = await check((app) => app.workflow(name, handler))
    assert.deepEqual([checked, problems], [1, []])
    for (const other of [new Error('no plan'), new TypeError('out of stock')]) {
      assert.match(messagesOf(await check((app) => app.workflow(name, throwing(other))))[0], /^error /)
    }
  })

  for (const history of ['no failure', 'a failed step', 'a failed attempt', 'a manual retry', 'key_strict_fifo']) {
    test(`an error is a problem for a waiting or signalled job after ${history}`, async (t) => {
      const name = `w${++names}`
      const isFifo = history === 'key_strict_fifo'
      const options = { logFailures: false, retryDelayMs: 0, retryBackoff: false, ...(isFifo && { policy: history }) }
      let hasFailed = false
      function failOnceIn(wanted, Type = Error) {
        if (history !== wanted || hasFailed) return
        hasFailed = true
        throw new Type('blip')
      }
      const handler = (bug) => async (_, job) => {
        await job.step('reserve', () => failOnceIn('a failed step'))
        failOnceIn('a failed attempt')
        failOnceIn('a manual retry', TerminalError)
        const paid = job.receiveSignal('paid')
        if (bug) throw bug
        await paid
      }
      const task = shared.workflow(name, options, handler())
      const handle = await task.enqueue(undefined, isFifo ? { singletonKey: 'key' } : {})
      const workers = await shared.work({ tasks: [task], handleSignals: false })
      if (history === 'a manual retry') await handle.result().catch(() => handle.retry())
      await eventually('it waits', async () => (await handle.get()).status === 'waiting')
      await workers.stop()
      async function kindsWith(bug) {
        const app = client(t)
        app.workflow(name, options, handler(bug))
        return (await app.checkWaitingJobs({ queues: [name] })).problems.map(({ kind }) => kind)
      }
      assert.deepEqual(await kindsWith(undefined), [])
      // The job has got past the error that it has stored.
      assert.deepEqual(await kindsWith(new Error('blip')), ['error'])
      await handle.sendSignal('paid')
      assert.deepEqual(await kindsWith(new TypeError('no total')), ['error'])
    })
  }

  test('with a codec, it does not quote the message of an error', async (t) => {
    const codec = codecOf('current')
    const handler = (_, job) => job.receiveSignal('shipped')
    const { name, check } = await leaveWaiting(t, { handler, codec, inputs: ['secret'] })
    const throwing = (input, job) => Promise.all([handler(input, job), Promise.reject(new RangeError(input))])
    assert.deepEqual(messagesOf(await check((app) => app.workflow(name, throwing), { codec })), [
      `error ${name}: 1 job would fail, because the code throws (RangeError)`
    ])
  })

  test('code that throws for want of the response to a dropped write is unreadable', async (t) => {
    const handler = (_, job) => job.receiveSignal('shipped')
    const { name, check } = await leaveWaiting(t, { handler, inputs: [true, false] })
    const declare = (app) =>
      app.workflow(name, async (purges, job) => {
        const count = purges ? await app.jobQueue('mail').purge() : undefined
        await Promise.all([handler(purges, job), Promise.resolve().then(() => count.toFixed())])
      })
    const { problems } = await check(declare)
    assert.deepEqual(problems.map(({ kind, count }) => `${kind} ${count}`).sort(), ['error 1', 'unreadable 1'])
  })

  test('a client from millpond/edge can read during a check, and writes only outside it', async (t) => {
    const { name, check, handles } = await leaveWaiting(t)
    const proxy = await startProxy(t, server.url)
    const edge = new Edge({ url: proxy.url, apiKey: server.adminKey })
    const mail = edge.task(`${name}-mail`)
    const seen = []
    const handler = async (_, job) => {
      const own = edge.task(name).job(job.id)
      await own.sendSignal('shipped')
      await edge.limit('mail', { max: 1, perMs: 1000 }).ensure()
      seen.push((await mail.enqueue()).created, await own.cancel(), (await own.get()).id)
      await payAndWait(_, job)
    }
    assert.deepEqual(messagesOf(await check((app) => app.workflow(name, handler))), [])
    assert.deepEqual(seen, [true, false, handles[0].id])
    assert.deepEqual(
      proxy.requests.filter(({ body }) => body),
      []
    )
    assert.equal((await (await mail.enqueue()).get()).state, 'created')
  })

  test('it decodes with the codec, and reports a job that it cannot read', async (t) => {
    const codec = codecOf('current')
    const { name, check } = await leaveWaiting(t, { codec, inputs: ['secret'] })
    const inputs = []
    const declare = (app) => app.workflow(name, (input, job) => inputs.push(input) && payAndWait(input, job))
    assert.deepEqual(messagesOf(await check(declare, { codec })), [])
    const apiKey = await server.createKey({ role: 'viewer', no_payloads: true })
    for (const [options, expected] of [
      [{ codec: codecOf('other') }, /^unreadable .*data cannot be decoded: no key current$/],
      [{}, /^unreadable .*this client has no codec$/],
      [{ codec, apiKey }, /^unreadable .*the key hides payloads$/]
    ]) {
      assert.match(messagesOf(await check(declare, options)).join('\n'), expected)
    }
    assert.deepEqual(inputs, ['secret'])
  })

  test('code outside steps and middleware run and can read, but no write reaches the server', async (t) => {
    const { name, check, handles } = await leaveWaiting(t)
    const [handle] = handles
    await handle.sendSignal('shipped')
    const stored = () => Promise.all([handle.get(), handle.steps()])
    const before = await stored()
    const proxy = await startProxy(t, server.url)
    const seen = []
    const declare = (app) => {
      app.use({ attempt: (_, next) => next().then(() => void seen.push('middleware')) })
      const other = app.task('never-created', () => {})
      const task = app.workflow(name, async (_, job) => {
        job.signal.addEventListener('abort', () => seen.push(job.signal.reason.name))
        const own = task.job(job.id)
        for (const report of [job.log, job.progress, job.emit]) report('again')
        await other.enqueue()
        await app.publish('event')
        await (await app.createBatch({ final: other.prepare() })).add([other.prepare()])
        await own.sendSignal('shipped')
        await own.cancel()
        await task.queue.pause()
        seen.push((await own.get()).id)
        await job.step('take-payment', () => seen.push('step'))
        await job.receiveSignal('shipped')
        seen.push('a signal that no worker has delivered')
      })
    }
    assert.deepEqual(messagesOf(await check(declare, { url: proxy.url, apiKey: server.adminKey })), [])
    assert.deepEqual(seen, [handle.id, 'middleware', 'SuspendedError'])
    assert.deepEqual([...new Set(proxy.requests.flatMap(({ verbs }) => verbs))], ['sampleWaiting'])
    assert.deepEqual(await stored(), before)
  })

  test('the sends of millpond/pg-boss are dropped too, also with db', async (t) => {
    const { name, check } = await leaveWaiting(t)
    const boss = await new PgBoss({ url: server.url, apiKey: server.adminKey }).start()
    t.after(() => boss.stop({ graceful: false }))
    const queue = `${name}-mail`
    await boss.createQueue(queue)
    const db = { executeSql: () => assert.fail('it has reached the database') }
    for (const options of [{}, { db }]) {
      const handler = async (_, job) => {
        await boss.send(queue, {}, options)
        await boss.insert(queue, [{ data: {} }], options)
        await payAndWait(_, job)
      }
      assert.deepEqual(messagesOf(await check((app) => app.workflow(name, handler))), [])
    }
    assert.deepEqual(await boss.fetch(queue), [])
  })

  test("job.complete rejects, so that the application's transaction rolls back", async (t) => {
    const { name, check } = await leaveWaiting(t)
    const errors = []
    const db = { query: () => assert.fail('it has reached the database') }
    const handler = async (_, job) => {
      void payAndWait(_, job)
      await job.complete({ db }).catch(({ name }) => errors.push(name))
    }
    assert.deepEqual(messagesOf(await check((app) => app.workflow(name, handler))), [])
    assert.deepEqual(errors, ['SuspendedError'])
  })

  test('an error that replaces the rejection of job.complete is not reported', async (t) => {
    const { name, check } = await leaveWaiting(t, { handler: (_, job) => job.receiveSignal('shipped') })
    const handler = async (_, job) => {
      void job.receiveSignal('shipped')
      await job.complete().catch(() => Promise.reject(new Error('rolled back')))
    }
    assert.deepEqual(messagesOf(await check((app) => app.workflow(name, handler))), [])
  })

  test('a job that has ended since it was sampled is not counted', async (t) => {
    const { name, check, handles, admin } = await leaveWaiting(t, { inputs: [1, 2, 3] })
    const proxy = await startProxy(t, server.url)
    proxy.delay = ({ verbs }) =>
      verbs.includes('sampleWaiting') &&
      Promise.all([handles[0].cancel(), admin.jobQueue(name).deleteJobs(handles[1].id)])
    const { checked, problems } = await check(() => {}, { url: proxy.url })
    assert.deepEqual([checked, problems[0].jobs], [1, [handles[2].id]])
  })

  test('a job that a worker has started since it was sampled is no problem', async (t) => {
    const { name, check, handles } = await leaveWaiting(t)
    const resume = (_, job) => payAndWait(_, job).then(() => once(job.signal, 'abort'))
    const isActive = async () => (await handles[0].get()).state === 'active'
    const worker = client(t, { apiKey: server.adminKey })
    const start = async () => {
      await handles[0].sendSignal('shipped')
      await worker.work({ tasks: [worker.workflow(name, resume)], handleSignals: false })
      await eventually('it runs', isActive)
    }
    const proxy = await startProxy(t, server.url)
    proxy.delay = ({ verbs }) => verbs.includes('sampleWaiting') && start()
    const { checked, problems } = await check(() => {}, { url: proxy.url })
    assert.deepEqual([checked, problems], [1, []])
  })

  test('it rejects if the server goes away, instead of blaming the release', async (t) => {
    const sample = { jobs: [{ queue: 'q', id: randomUUID(), workflow: { name: 'q', version: 1 } }], workflows: [] }
    const { url } = await startMock(t, ({ method }, response) =>
      method === 'POST' ? sample : problem(response, 503, 'shutting_down')
    )
    await assert.rejects(client(t, { url, requestTimeoutMs: 300 }).checkWaitingJobs(), { retryable: true })
  })

  test('it starts no server, and refuses bad options and an older server', async (t) => {
    const dataDir = temporaryDirectory()
    await assert.rejects(
      new Millpond({ dataDir }).checkWaitingJobs(),
      /does not start or attach a server: pass the url/
    )
    assert.deepEqual(readdirSync(dataDir), [])
    const app = client(t)
    await assert.rejects(app.checkWaitingJobs({ sample: 1001 }), { field: 'sample', value: '1001', limit: '1000' })
    await assert.rejects(app.checkWaitingJobs({ queues: [] }), { field: 'queues' })
    const { checked, sampling } = await app.checkWaitingJobs({ queues: ['missing'] })
    assert.deepEqual([checked, sampling.endsWith('These queues do not exist: missing.')], [0, true])
    await assert.rejects(app.checkWaitingJobs({ size: 1 }), { code: 'unknown_field' })
    const { url } = await startMock(t, (_, response) => problem(response, 404, 'not_found'))
    await assert.rejects(client(t, { url }).checkWaitingJobs(), /needs 0\.6\.0 or later/)
  })
})
