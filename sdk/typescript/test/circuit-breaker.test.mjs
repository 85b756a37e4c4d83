// What a worker does and reports while its queue's circuit breaker is open.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { describe, test } from 'node:test'
import { Millpond, TerminalError } from 'millpond'
import { TestServer } from 'millpond/testing'

import { useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'
import { DEADLINE_MS as timeout, eventually } from './support/wait.mjs'

const fixture = useClient()
const AT_ONCE = { retryDelayMs: 0, retryBackoff: false }
const OPTIONS = { ...AT_ONCE, circuitBreaker: { failures: 2 }, retryLimit: 1, concurrency: 1, logFailures: false }

function newTask(t, options, handler, url = fixture.server.url) {
  const app = new Millpond({ url })
  t.after(() => app.close({ timeoutMs: 0 }))
  const events = []
  for (const name of ['retried', 'failed']) app.on(name, () => void events.push(name))
  return { app, events, task: app.task(randomUUID(), { ...OPTIONS, ...options }, handler) }
}

const breakerOf = async ({ queue }) => (await queue.get()).status.breakers?.[0]
const down = () => Promise.reject(new Error('the API is down'))

/** Fails a job for good, so that the next one to fail alike opens the breaker. */
async function failAnother(task) {
  await task.enqueue(null, { retryLimit: 0, priority: 1 })
  await task.queue.fail(await task.queue.fetch(), { output: await down().catch((error) => error) })
}

/** Returns a job that has one attempt left, and whose next failure opens the breaker. */
async function lastAttempt(task) {
  const job = await task.enqueue()
  await task.queue.fail(await task.queue.fetch(), { output: 'unrelated' })
  await failAnother(task)
  return job
}

for (const isLost of [false, true]) {
  test(
    `a refunded last attempt is reported as a retry${isLost ? ', although the response is lost' : ''}`,
    { timeout },
    async (t) => {
      const log = t.mock.method(console, 'error', () => {})
      const proxy = await startProxy(t, fixture.server.url)
      let runs = 0
      const handler = (_, job) => job.step('ask', () => (++runs === 1 ? down() : job.retryCount))
      const { app, task, events } = newTask(t, { logFailures: true }, handler, proxy.url)
      const job = await lastAttempt(task)
      proxy.drop = (_, response) => isLost && response.includes('refunded_ids')
      await app.work()
      assert.equal(await job.result(), 1)
      await app.close()
      assert.deepEqual(events, ['retried'])
      assert.match(log.mock.calls[0].arguments[0], isLost ? /will be retried/ : /retried without using a retry/)
    }
  )
}

test("a step's refunded last try is repeated, and holds up no parallel step", { timeout }, async (t) => {
  let tries = 0
  const { app, task, events } = newTask(t, {}, (_, job) => {
    const ask = async () => {
      if (++tries === 1) throw new Error('unrelated')
      if (tries > 2) return 'answer'
      await failAnother(task)
      return down()
    }
    const refund = () => eventually('a refund', async () => (await task.queue.steps(job.id))[0]?.triesRefunded)
    return Promise.all([job.step('ask', ask, { retries: 1, retryDelayMs: 0 }), job.step('refund', refund)])
  })
  const job = await task.enqueue()
  await app.work()
  assert.deepEqual([await job.result(), tries, events], [['answer', 1], 3, []])
})

test('the stored error of a refunded attempt does not fail the next one', { timeout }, async (t) => {
  let runs = 0
  const { app, task, events } = newTask(t, {}, async (_, job) => {
    if (++runs === 2) await task.queue.closeBreaker()
    const steps = ['a', 'b'].map((name) => job.step(name, () => (runs === 1 ? down() : name)))
    await Promise.allSettled(steps)
    await job.step('log', () => {})
    return [await steps[0], await steps[1]]
  })
  const job = await lastAttempt(task)
  await app.work({ onError() {} })
  assert.deepEqual([await job.result(), events], [['a', 'b'], ['retried']])
})

test('a step has all of its retries left after the breaker is closed', { timeout }, async (t) => {
  let tries = 0
  const ask = async () => {
    if (++tries === 2) await task.queue.closeBreaker()
    return down()
  }
  const { app, task } = newTask(t, {}, (_, job) => job.step('ask', ask, { retries: 1, retryDelayMs: 0 }))
  await failAnother(task)
  const job = await task.enqueue()
  await app.work()
  await assert.rejects(job.result(), { code: 'job_failed' })
  assert.equal(tries, 3)
})

test('runDeferred closes a breaker', { timeout }, async (t) => {
  const server = await TestServer.start()
  t.after(() => server.stop())
  const task = server.client.task('ask', OPTIONS)
  await failAnother(task)
  await failAnother(task)
  assert.equal((await breakerOf(task)).state, 'open')
  await server.runDeferred()
  assert.equal(await breakerOf(task), undefined)
})

test('a TerminalError does not count, wherever it is thrown', { timeout }, async (t) => {
  const refuse = () => Promise.reject(new TerminalError('bad prompt'))
  const { app, task } = newTask(t, {}, (options, job) => (options ? job.step('ask', refuse, options) : refuse()))
  await app.work()
  for (const options of [null, null, {}, {}, { retries: 1 }, { retries: 1 }]) {
    await assert.rejects((await task.enqueue(options)).result(), { code: 'job_failed' })
    assert.equal(await breakerOf(task), undefined, JSON.stringify(options))
  }
})

for (const [name, respond, error] of [
  ['refused connections', undefined, /fetch failed.*ECONNREFUSED/],
  ['dropped connections', ({ socket }) => socket.destroy(), /fetch failed/],
  ['error responses', (_, response) => response.writeHead(503).end(randomUUID()), /returned 503/]
]) {
  test(`${name} are one outage, whatever their ports, paths and request IDs`, { timeout }, async (t) => {
    const { app, task } = newTask(t, { retryLimit: 0 }, async (path) => {
      const provider = createServer(respond)
      await once(provider.listen(0, '127.0.0.1'), 'listening')
      t.after(() => provider.close().closeAllConnections())
      const url = `http://127.0.0.1:${provider.address().port}/${path}`
      if (!respond) provider.close()
      const response = await fetch(url)
      throw new Error(`GET ${url} returned ${response.status} (request ${await response.text()})`)
    })
    await app.work()
    for (const path of ['users/ada', 'orders?by=bob'])
      await assert.rejects((await task.enqueue(path)).result(), { code: 'job_failed' })
    const breaker = await breakerOf(task)
    assert.deepEqual([breaker.state, breaker.openTime instanceof Date], ['open', true])
    assert.match(breaker.error, error)
    const { spec, status } = await task.queue.closeBreaker()
    assert.deepEqual([spec.circuitBreaker, status.breakers], [{ failures: 2, maxOpenMs: 3_600_000 }, undefined])
  })
}

class ProviderDown extends Error {}
const OUTAGE = { outageOn: ProviderDown, circuitBreaker: true, concurrency: 4 }
const numbers = (count) => [...Array(count).keys()]

describe('errors that mean an outage', { concurrency: true }, () => {
  for (const [name, ask] of Object.entries({
    'a handler': (_, call) => call(),
    'a step': (job, call) => job.step('ask', call),
    'a step with retries': (job, call) => job.step('ask', call, { retries: 1, retryDelayMs: 0 })
  })) {
    test(`with outageOn, no job fails although every second one returns early: ${name}`, { timeout }, async (t) => {
      let isDown = true
      const failures = new Map()
      const { app, task, events } = newTask(t, { ...OUTAGE, concurrency: 1 }, (number, job) => {
        if (number % 2 === 0) return 'unsubscribed'
        return ask(job, () => {
          if (!isDown) return 'sent'
          failures.set(number, (failures.get(number) ?? 0) + 1)
          throw new ProviderDown(randomUUID())
        })
      })
      const jobs = await app.enqueueAll(numbers(8).map((number) => task.prepare(number)))
      await app.work()
      const hasOutlastedRetries = (number) => number % 2 === 0 || failures.get(number) >= 2
      await eventually('each job has failed more often than it may retry', () => numbers(8).every(hasOutlastedRetries))
      isDown = false
      const results = await Promise.all(jobs.map((job) => job.result()))
      assert.deepEqual(
        results,
        numbers(8).map((number) => (number % 2 === 0 ? 'unsubscribed' : 'sent'))
      )
      assert.equal(events.includes('failed'), false)
    })

    test(`with outageOn, rows that always fail with another error never open it: ${name}`, { timeout }, async (t) => {
      const breakers = []
      const { app, task } = newTask(t, OUTAGE, async (_, job) => {
        breakers.push(await breakerOf(task))
        return ask(job, () => Promise.reject(new Error('the user was not found')))
      })
      const jobs = await app.enqueueAll(numbers(8).map((number) => task.prepare(number)))
      await app.work()
      for (const job of jobs) await assert.rejects(job.result(), { code: 'job_failed' })
      assert.deepEqual([...breakers, await breakerOf(task)].filter(Boolean), [])
    })
  }

  test(
    'with outageOn, different errors of its class open the breaker, and a timeout does not',
    { timeout },
    async (t) => {
      const options = { outageOn: [ProviderDown], retryLimit: 0, concurrency: 2 }
      const { app, task } = newTask(t, options, (message, { signal }) =>
        message ? Promise.reject(new AggregateError([new ProviderDown()], message)) : once(signal, 'abort')
      )
      await app.work()
      for (const [messages, state] of [[[null, null]], [['refused', 'overloaded'], 'open']]) {
        const jobs = await app.enqueueAll(
          messages.map((message) => task.prepare(message, { expireInMs: message ? undefined : 1000 }))
        )
        for (const job of jobs) await assert.rejects(job.result(), { code: 'job_failed' })
        assert.equal((await breakerOf(task))?.state, state)
      }
    }
  )

  for (const outageOn of [undefined, Error]) {
    test(
      `a step that opts out reaches its fallback, ${outageOn ? 'with' : 'without'} outageOn`,
      { timeout },
      async (t) => {
        const { app, task } = newTask(t, { outageOn }, (hasFallback, job) => {
          const primary = job.step('primary', down, {
            circuitBreaker: false,
            ...(hasFallback && { retries: 2, retryDelayMs: 0 })
          })
          return hasFallback ? primary.catch(() => job.step('backup', () => 'answer')) : primary
        })
        const jobs = await app.enqueueAll([true, true, true, false, false, false].map((each) => task.prepare(each)))
        await app.work()
        const results = await Promise.all(jobs.map((job) => job.result().catch(({ code }) => code)))
        assert.deepEqual(results, [...Array(3).fill('answer'), ...Array(3).fill('job_failed')])
        assert.equal(await breakerOf(task), undefined)
      }
    )
  }

  for (const inStep of [false, true]) {
    test(
      `a server without outage stores the failure of a ${inStep ? 'step' : 'job'}, with a warning`,
      { timeout },
      async (t) => {
        const proxy = Object.assign(await startProxy(t, fixture.server.url), { lacks: 'outage' })
        let tries = 0
        const ask = () => (++tries === 1 ? Promise.reject(new ProviderDown()) : 'sent')
        const handler = (_, job) => (inStep ? job.step('ask', ask, { retries: 1, retryDelayMs: 0 }) : ask())
        const { app, task } = newTask(t, OUTAGE, handler, proxy.url)
        const errors = []
        await app.work({ onError: ({ message }) => errors.push(message) })
        assert.equal(await (await task.enqueue()).result(), 'sent')
        await app.close()
        assert.equal(errors.length, 1)
        assert.match(errors[0], /does not support outageOn/)
      }
    )
  }

  test('outageOn needs error classes and a circuit breaker', (t) => {
    assert.throws(() => newTask(t, { outageOn: 'ProviderDown' }), { field: 'outageOn' })
    assert.throws(() => newTask(t, { outageOn: Error, circuitBreaker: undefined }), { field: 'circuitBreaker' })
  })
})
