// A run that resumes a job repeats no log line or progress of its earlier runs, and loses no new one.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { SnoozeError } from 'millpond'

import { useApps, work } from './support/apps.mjs'
import { eventually } from './support/wait.mjs'

const { newApp, proxiedApp, newName } = useApps()
const OPTIONS = { retryDelayMs: 0, retryBackoff: false, logFailures: false }

async function linesOf(handle) {
  await handle.result()
  return (await handle.get()).logs.map(({ text }) => text)
}

test('a loop of steps, sleeps and calls reports each item once', async (t) => {
  const { app, proxy } = await proxiedApp(t)
  const child = app.task(newName(), () => {})
  const task = app.task(newName(), async (_, job) => {
    job.log('start')
    for (const item of [1, 2, 3]) {
      await job.step(`send ${item}`, () => job.log(`sending ${item}`))
      await setImmediate()
      job.log(`sent ${item}`)
      job.progress(item)
      await (item === 2 ? job.call('child', child.prepare()) : job.sleepFor(`pause ${item}`, 50))
    }
    job.log('end')
  })
  await work(app)
  const items = [1, 2, 3].flatMap((item) => [`sending ${item}`, `sent ${item}`])
  assert.deepEqual(await linesOf(await task.enqueue()), ['start', ...items, 'end'])
  const reported = proxy.requests.flatMap(({ body }) => /"progress":(\d)/.exec(body)?.[1] ?? [])
  assert.deepEqual(reported, reported.toSorted())
})

for (const error of [new Error('once'), new SnoozeError({ delayMs: 0 })]) {
  test(`the run after ${error.name} logs from the start`, async (t) => {
    const app = newApp(t)
    let ends = 0
    const task = app.task(newName(), OPTIONS, async (_, job) => {
      job.log('start')
      await job.sleepFor('pause', 50)
      job.log('end')
      if (++ends === 1) throw error
    })
    await work(app)
    assert.deepEqual(await linesOf(await task.enqueue()), ['start', 'end', 'start', 'end'])
  })
}

for (const throws of [false, true]) {
  test(`a run that ${throws ? 'throws' : 'returns'} before it has caught up keeps its new lines`, async (t) => {
    const app = newApp(t)
    let runs = 0
    const task = app.task(newName(), { retryLimit: 0, logFailures: false }, async (_, job) => {
      if (++runs === 2) {
        job.log('the order was cancelled')
        if (throws) throw new Error('cancelled')
        return
      }
      job.log('start')
      await job.step('reserve', () => {})
      await job.receiveSignal('paid')
    })
    await work(app)
    const handle = await task.enqueue()
    await eventually('it is suspended', async () => runs === 1 && (await handle.get()).state === 'created')
    await handle.sendSignal('paid')
    await handle.result().catch(() => {})
    const lines = (await handle.get()).logs.map(({ text }) => text)
    assert.deepEqual(lines, ['start', 'the order was cancelled'])
  })
}

// The job drops the oldest of 1,001 lines.
for (const count of [0, 1001]) {
  test(`a race that has another winner after a resume logs it, and repeats no other line of ${count}`, async (t) => {
    const app = newApp(t)
    const filling = Array.from({ length: count }, (_, index) => `line ${index}`)
    const child = app.task(newName(), { retryLimit: 0, logFailures: false }, () => assert.fail('bug'))
    const lost = Promise.withResolvers()
    const task = app.task(newName(), async (_, job) => {
      for (const line of filling) job.log(line)
      job.log('the step')
      const later = job.receiveSignal('go')
      const slow = job.step('slow', () => lost.promise).then(() => (job.log('the step has ended'), 'the step'))
      // Nothing depends on the call's failure, so the next run receives it after the step's result.
      job.log(await Promise.race([job.call('child', child.prepare()).catch(() => 'the call'), slow]))
      lost.resolve()
      await later
    })
    await work(app)
    const handle = await task.enqueue()
    await lost.promise
    await eventually('it is suspended', async () => (await handle.get()).state === 'created')
    await handle.sendSignal('go')
    const lines = [...filling, 'the step', 'the call', 'the step has ended', 'the step']
    assert.deepEqual(await linesOf(handle), lines.slice(-1000))
  })
}

for (const kind of ['task', 'workflow']) {
  test(`a ${kind} logs each failed call once, although no step depends on the last`, async (t) => {
    const app = newApp(t)
    const child = app.task(newName(), { retryLimit: 0, logFailures: false }, () => assert.fail('bug'))
    const parent = app[kind](newName(), async (_, job) => {
      const call = (name) => job.call(name, child.prepare()).catch(() => job.log('failed'))
      await Promise.all([
        call('first').then(() => call('second')),
        job.receiveSignal('go').then(() => job.step('log', () => job.log('received')))
      ])
    })
    await work(app)
    const handle = await parent.enqueue()
    await eventually('it is suspended after both calls', async () => {
      const { state, logs } = await handle.get()
      return state === 'created' && logs?.length === 2
    })
    await handle.sendSignal('go')
    assert.deepEqual(await linesOf(handle), ['failed', 'failed', 'received'])
  })
}

test('a new line is kept, although a failed call has logged its text before a snooze', async (t) => {
  const app = newApp(t)
  const child = app.task(newName(), { retryLimit: 0, logFailures: false }, () => assert.fail('bug'))
  const snoozes = [new SnoozeError({ delayMs: 0 })]
  const task = app.task(newName(), async (_, job) => {
    const call = job.call('child', child.prepare()).catch(() => {
      job.log('done')
      if (snoozes.length > 0) throw snoozes.pop()
    })
    await Promise.all([call, job.receiveSignal('go').then(() => job.log('done'))])
  })
  await work(app)
  const handle = await task.enqueue()
  await eventually('it is suspended after the snooze', async () => {
    const { state, logs } = await handle.get()
    return state === 'created' && logs?.length === 2
  })
  await handle.sendSignal('go')
  assert.deepEqual(await linesOf(handle), ['done', 'done', 'done'])
})

test("a step's retry logs again, and the code before it does not", async (t) => {
  const app = newApp(t)
  let tries = 0
  const task = app.task(newName(), async (_, job) => {
    job.log('start')
    const ask = () => (job.log('try'), assert.equal(++tries, 2))
    await job.step('ask', ask, { retries: 1, retryDelayMs: 50 })
  })
  await work(app)
  assert.deepEqual(await linesOf(await task.enqueue()), ['start', 'try', 'try'])
})

test('a stop between steps repeats nothing', async (t) => {
  const app = newApp(t)
  let stopped
  const task = app.task(newName(), { signals: {} }, async (_, job) => {
    job.log('start')
    await job.step('first', async () => {
      stopped = (await starting).stop()
      await setImmediate()
    })
    job.log('between')
    await job.step('second', () => job.log('second'))
  })
  const handle = await task.enqueue()
  const starting = work(app)
  await eventually('the stop begins', () => stopped !== undefined)
  await stopped
  await work(app)
  assert.deepEqual(await linesOf(handle), ['start', 'between', 'second'])
})

test('a stop that aborts work outside steps loses none of the next run', async (t) => {
  const app = newApp(t)
  let runs = 0
  const task = app.task(newName(), async (_, job) => {
    await job.step('first', () => {})
    await (++runs === 1 ? once(job.signal, 'abort').then(() => new Promise(() => {})) : setImmediate())
    job.log('new')
  })
  const handle = await task.enqueue()
  const workers = await work(app)
  await eventually('the step is done', () => runs === 1)
  await workers.stop({ timeoutMs: 0 })
  await work(app)
  assert.deepEqual(await linesOf(handle), ['new'])
})
