// A failure task undoes what the handler did: it gets the same parsed input, and starts after the handler has ended.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { CallTimeoutError, TerminalError } from 'millpond'

import { codecOf, schemaOf } from './codec/support.mjs'
import { useApps, work } from './support/apps.mjs'
import { collect } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const { fixture, newApp, proxiedApp, newName } = useApps()
const ONCE = { retryLimit: 0, logFailures: false }
const generating = () => schemaOf((input) => ({ value: { reference: randomUUID(), at: new Date(), ...input } }))
const soldOut = () => Promise.reject(new TerminalError('sold out'))

const ENDINGS = {
  'fails after a step': (job) => job.step('hold', () => {}).then(soldOut),
  'fails without a step': soldOut,
  'is cancelled in its first step': (job, task) =>
    job.step('hold', () => Promise.all([task.job(job.id).cancel(), once(job.signal, 'abort')]))
}

for (const [name, end] of Object.entries(ENDINGS)) {
  for (const codec of [undefined, codecOf('a')]) {
    test(`a failure task gets the parsed input of a job that ${name}${codec ? ', with a codec' : ''}`, async (t) => {
      const app = newApp(t, { codec })
      const schema = generating()
      const [held, released] = [[], []]
      const release = app.task(newName(), { schema }, async (input, job) => {
        released.push([input, job.data])
        await job.sleepFor('pause', 1)
        released.push([input, job.data], 'done')
      })
      const book = app.task(newName(), { ...ONCE, schema, onFailure: release }, (input, job) => {
        held.push(input)
        return end(job, book)
      })
      await work(app)
      await book.enqueue({ seat: '4C' })
      await eventually('the seat is released', () => released.at(-1) === 'done')
      for (const seen of released.slice(0, -1)) assert.deepEqual(seen, [held[0], { seat: '4C' }])
    })
  }
}

test('a failure task with another schema, or for a job that never ran, parses the data', async (t) => {
  const app = newApp(t)
  const schema = generating()
  const released = []
  const other = app.task(
    newName(),
    { schema: schemaOf((input) => ({ value: [input] })) },
    (input) => void released.push(input)
  )
  const same = app.task(newName(), { schema }, (input) => void released.push(Object.keys(input)))
  const book = app.task(newName(), { ...ONCE, schema, onFailure: other }, soldOut)
  await work(app)
  await book.enqueue({ seat: '4C' })
  await eventually('the first is released', () => released.length === 1)
  await (await book.enqueue({ seat: '4D' }, { onFailure: same.name, delayMs: 3_600_000 })).cancel()
  await eventually('the second is released', () => released.length === 2)
  assert.deepEqual(released, [[{ seat: '4C' }], ['reference', 'at', 'seat']])
})

test('an input that cannot be stored is parsed again with a warning, in a failure task and a later run', async (t) => {
  const app = newApp(t)
  const schema = schemaOf(({ link }) => ({ value: { reference: randomUUID(), links: [new URL(link)] } }))
  const [warnings, released] = [[], []]
  const release = app.task(newName(), { schema }, ({ links }) => void released.push(links[0].host))
  const book = app.task(
    newName(),
    { ...ONCE, retryLimit: 2, retryDelayMs: 0, retryBackoff: false, schema, onFailure: release },
    async (_, job) => {
      await job.step('hold', () => {})
      throw new Error('busy')
    }
  )
  await work(app, { onError: ({ message }) => warnings.push(message) })
  await book.enqueue({ link: 'https://seats.example/4C' })
  await eventually('the seat is released', () => released.length > 0 && warnings.length > 1)
  assert.deepEqual([released, warnings.length], [['seats.example'], 2])
  assert.match(warnings[0], /its earlier run.*input\.links\[0\] is not plain data; convert/)
  assert.match(warnings[1], new RegExp(`the failed job of task ${book.name}.*input\\.links\\[0\\]`))
})

test('an input that the schema leaves as it is, or without a failure task, costs no request', async (t) => {
  const { app, proxy } = await proxiedApp(t)
  const onFailure = app.task(newName())
  const tasks = [{ schema: schemaOf((value) => ({ value })), onFailure }, { schema: generating() }].map((options) =>
    app.task(newName(), options, () => {})
  )
  await work(app)
  for (const task of tasks) await (await task.enqueue({ seat: '4C' })).result()
  assert.equal(proxy.requests.filter(({ verbs }) => verbs.includes('step')).length, 0)
})

/** Returns a handler that outlasts its abort until `isHeldBack` shows that the clean-up waits for it, or has run. */
function holding(order, isHeldBack) {
  return (_, job) =>
    job.step('hold', async () => {
      order.push('started')
      await once(job.signal, 'abort')
      await eventually('the clean-up waits or runs', async () => order.includes('released') || (await isHeldBack()))
      order.push('held')
    })
}

/** Returns whether a task has a ready job that a fetch does not get. */
async function withholds({ queue }) {
  const [ready] = await collect(queue.findJobs({ states: ['ready'] }))
  return ready !== undefined && (await queue.fetch()).length === 0 && (await queue.getJob(ready.id)).state === 'created'
}

for (const [name, options, abort] of [
  ['cancelled', {}, (handle) => handle.cancel()],
  ['timed out by its job', { expireInMs: 1000 }, () => {}],
  ['timed out by its worker', { timeoutMs: 100 }, () => {}]
]) {
  test(`a failure task waits for a handler that was ${name}`, async (t) => {
    const app = newApp(t)
    const order = []
    const release = app.task(newName(), () => void order.push('released'))
    const book = app.task(
      newName(),
      { ...ONCE, ...options, onFailure: release },
      holding(order, () => withholds(release))
    )
    await work(app)
    const handle = await book.enqueue()
    await eventually('the step starts', () => order.length > 0)
    await abort(handle)
    await eventually('both have run', () => order.length === 3)
    assert.deepEqual(order, ['started', 'held', 'released'])
  })
}

for (const [name, options] of Object.entries({ job: { expireInMs: 1000 }, worker: { timeoutMs: 500 } })) {
  for (const when of ['before', 'after']) {
    test(`a failure task waits for a handler whose worker stops ${when} the timeout of its ${name}`, async (t) => {
      const [stopping, other] = [newApp(t), newApp(t)]
      const order = []
      let hasStopped = false
      const release = other.task(newName(), () => void order.push('released'))
      const book = stopping.task(
        newName(),
        { ...ONCE, ...options, onFailure: release.name },
        holding(order, () => hasStopped && withholds(release))
      )
      await work(other)
      const workers = await work(stopping)
      const handle = await book.enqueue()
      await eventually('the step starts', () => order.length > 0)
      if (when === 'after') await assert.rejects(handle.result(), /timed out/)
      await workers.stop()
      hasStopped = true
      await eventually('both have run', () => order.length === 3)
      assert.deepEqual(order, ['started', 'held', 'released'])
    })
  }
}

test('a timed-out handler that never ends keeps neither a stop nor its process waiting', async () => {
  const program = `
    import { Millpond } from 'millpond'
    const app = new Millpond({ url: '${fixture.server.url}' })
    const options = { retryLimit: 0, logFailures: false, timeoutMs: 10 }
    const task = app.task('${newName()}', options, () => new Promise(() => {}))
    const workers = await app.work({ handleSignals: false })
    await (await task.enqueue()).result().catch(() => {})
    await workers.stop()
    console.log('stopped')`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], {
    // The worker is listed for 30 s.
    timeout: 25_000
  })
  assert.equal(stdout, 'stopped\n')
})

test("a caller's compensation waits for the child that its timeout has aborted", async (t) => {
  const app = newApp(t)
  const order = []
  const book = app.task(
    newName(),
    ONCE,
    holding(order, () => withholds(trip))
  )
  const trip = app.task(newName(), (_, job) =>
    job.call('book', book.prepare(), { timeoutMs: 3_600_000 }).catch((error) => {
      assert.ok(error instanceof CallTimeoutError)
      order.push('released')
    })
  )
  await work(app)
  const handle = await trip.enqueue()
  await eventually('the caller waits', async () => order.length > 0 && (await handle.get()).waitingFor)
  await app.registry.session.steps.wake(trip.name, handle.id, { name: 'book' })
  await handle.result()
  assert.deepEqual(order, ['started', 'held', 'released'])
})

test("a server without timed_out stores the failure of a worker's timeout", async (t) => {
  const { app } = await proxiedApp(t, { lacks: 'timed_out' })
  const task = app.task(newName(), { ...ONCE, timeoutMs: 10 }, (_, { signal }) => once(signal, 'abort'))
  await work(app)
  await assert.rejects((await task.enqueue()).result(), /timed out after 10 ms/)
})
