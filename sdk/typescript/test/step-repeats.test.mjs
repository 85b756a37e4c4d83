// A step that follows its own failure without a wait, and a handler that throws a summary of its failed steps.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { TerminalError } from 'millpond'

import { AT_ONCE, declare, drained, enqueue, failing, server, statesOf } from './support/step-tasks.mjs'

/** Takes each key once. The responses to the requests at the positions in `lost` never arrive. */
class Provider {
  requests = 0
  charges = new Map()

  constructor(...lost) {
    this.lost = lost
  }

  charge(item) {
    return ({ idempotencyKey }) => {
      if (!this.charges.has(idempotencyKey)) this.charges.set(idempotencyKey, item)
      if (this.lost.includes(++this.requests)) throw new Error('the response was lost')
      return item
    }
  }

  get charged() {
    return [...this.charges.values()].join('')
  }
}

async function tryThrice(call, between) {
  for (let round = 1; ; round++) {
    try {
      return await call()
    } catch (error) {
      if (round === 3) throw error
      await between?.()
    }
  }
}

test('an immediate repeat fails the attempt, and the retry keeps the key', async () => {
  for (const between of [undefined, setImmediate]) {
    const provider = new Provider(1, 2)
    const handle = await enqueue((job) => tryThrice(() => job.step('charge', provider.charge('a')), between), AT_ONCE)
    const { output, attempts } = await drained(handle)
    assert.deepEqual([output, provider.charged, attempts.map(({ step }) => step)], ['a', 'a', ['charge', 'charge']])
    assert.match(attempts[0].error, /"charge" was called again after it threw \(the response was lost\).*own name/)
  }
})

test("a loop that swallows errors gives no item another's key, and its retries renew", async () => {
  const provider = new Provider(1, 3, 5)
  const handler = async (job) => {
    for (const item of 'abcd') await job.step('charge', provider.charge(item)).catch(() => {})
  }
  const { state, retryCount } = await drained(await enqueue(handler, { ...AT_ONCE, retryLimit: 1 }))
  assert.deepEqual([state, retryCount, provider.charged], ['completed', 3, 'abcd'])
})

test('the job is retried after a refused repeat, whatever the handler or retryOn makes of that error', async () => {
  const giveUp = (cause) => Promise.reject(new TerminalError('no payment', { cause }))
  const forever = (call) => call().catch(() => forever(call))
  const cases = [[(call) => tryThrice(call).catch(giveUp)], [forever], [tryThrice, { retryOn: RangeError }]]
  for (const [loop, options] of cases) {
    const provider = new Provider(1)
    const handler = (job) => loop(() => job.step('charge', provider.charge('a')))
    const { output, retryCount } = await drained(await enqueue(handler, { ...AT_ONCE, ...options }))
    assert.deepEqual([output, retryCount, provider.charged], ['a', 1, 'a'])
  }
})

test('a key that an earlier attempt has read counts, although the next try fails before it reads it', async () => {
  const provider = new Provider(1)
  let tries = 0
  const charge = (step) => (++tries === 2 ? assert.fail('no connection') : provider.charge('a')(step))
  const handle = await enqueue((job) => tryThrice(() => job.step('charge', charge)), AT_ONCE)
  assert.deepEqual([(await drained(handle)).output, provider.charged], ['a', 'a'])
})

test('a parallel failure that has not read its key does not hide one that has', async () => {
  const provider = new Provider(1)
  const other = failing(1)
  const handle = await enqueue(async (job) => {
    const charge = () => job.step('charge', provider.charge('a'))
    const [first] = await Promise.allSettled([charge(), job.step('charge', () => setImmediate().then(other))])
    return first.value ?? charge()
  }, AT_ONCE)
  assert.deepEqual([(await drained(handle)).output, provider.charged], ['a', 'a'])
})

test('a repeat after other steps fails the job for good, since they can be a fallback', async () => {
  const provider = new Provider(1)
  let options
  const handle = await enqueue(async (job) => {
    for (const item of 'ab')
      await job.step('card', provider.charge(item), options).catch(() => job.step('invoice', () => {}))
  }, AT_ONCE)
  const { state, retryCount, output } = await drained(handle)
  assert.deepEqual([state, retryCount], ['failed', 0])
  assert.match(output.message, /"card" was called again.*other steps have started.*option retries/)
  await handle.retry()
  assert.deepEqual([(await drained(handle)).state, provider.requests], ['failed', 1])
  options = { retries: 0 }
  await handle.retry()
  assert.deepEqual([(await drained(handle)).state, provider.requests, provider.charged], ['completed', 2, 'ab'])
})

test('a repeat goes on if the failed step has not read its key', async () => {
  const mail = failing(2)
  const handle = await enqueue((job) => tryThrice(() => job.step('mail', mail)))
  assert.deepEqual([(await drained(handle)).output, (await handle.get()).retryCount], ['ok', 0])
})

const RELEASED_JOURNALS = {
  'a failure, whose repeat was in flight': [[{ error: {}, order: 1, replay: { thrown: 'lost' } }]],
  'the repeat of a failure that runs again': [
    [
      { error: {}, replay: {}, retry: true, retry_delay: '0s' },
      { occurrence: 2, error: {}, replay: {}, retry: true, retry_delay: '0s' }
    ],
    1
  ]
}
for (const [name, [steps, lost]] of Object.entries(RELEASED_JOURNALS)) {
  test(`a job goes on if 0.5.0 has stored ${name}`, async () => {
    const provider = new Provider(lost)
    const task = declare((_, job) => tryThrice(() => job.step('charge', provider.charge('a'))), { retryLimit: 0 })
    const handle = await task.enqueue()
    const [job] = await task.queue.fetch()
    for (const step of steps) {
      const write = { id: job.id, lease_generation: job.leaseGeneration, name: 'charge', ...step }
      await server.client.registry.session.steps.store(task.name, JSON.stringify(write))
    }
    await task.queue.release(job)
    assert.equal((await drained(handle)).state, 'completed')
    assert.deepEqual(await statesOf(handle), ['charge failed', 'charge completed'])
  })
}

test('a summary keeps its name and message, and its stored error names the caught steps and the remedy', async () => {
  const sent = []
  let passesOn = false
  const mails = Object.entries({ a: 1, b: 0, c: 1, d: 1 }).map(([to, count]) => [
    to,
    failing(count, () => sent.push(to))
  ])
  const handle = await enqueue(async (job) => {
    const errors = []
    for (const [to, mail] of mails) await job.step(`mail-${to}`, mail).catch((error) => errors.push(error))
    if (errors.length > 0) throw passesOn ? new AggregateError(errors) : new RangeError(`${errors.length} failed`)
  }, AT_ONCE)
  const { name, message, caught_failures: caught } = (await drained(handle)).output
  assert.deepEqual([name, message, caught.steps], ['RangeError', '2 failed', ['mail-a', 'mail-c']])
  assert.match(caught.remedy, /AggregateError/)
  passesOn = true
  await handle.retry()
  assert.deepEqual([(await drained(handle)).state, sent], ['completed', ['b', 'd', 'a', 'c']])
})
