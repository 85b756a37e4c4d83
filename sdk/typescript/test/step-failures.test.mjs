// What becomes of the errors of steps.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RetryAfterError, SnoozeError, TerminalError } from 'millpond'

import {
  AT_ONCE,
  declare,
  drained,
  enqueue,
  failing,
  finished,
  HOUR,
  logOf,
  server,
  statesOf
} from './support/step-tasks.mjs'
import { registerTelemetry } from './support/telemetry.mjs'
import { eventually } from './support/wait.mjs'

test('a caught failure is replayed, so only the fallback takes effect', async () => {
  const charges = []
  const card = failing(1, () => charges.push('card'))
  const handle = await enqueue(async (job) => {
    await job.step('card', card).catch(() => job.step('wallet', () => charges.push('wallet')))
    await job.sleepFor('rest', HOUR)
    if (job.retryCount === 0) throw new Error('unrelated')
  }, AT_ONCE)
  await server.skipSleep(handle)
  assert.deepEqual([(await drained(handle)).state, charges], ['completed', ['wallet']])
  assert.deepEqual(await statesOf(handle), ['card failed', 'wallet completed', 'rest completed'])
  assert.equal((await handle.steps())[0].error.message, 'busy')
  assert.match(await logOf(handle), /step "card" did not run again.*as the cause/)
})

test('a step whose error is logged in a step and passed on is retried, with a warning', async () => {
  for (const wrap of [
    (error) => error,
    (cause) => new Error('own', { cause }),
    ({ message }) => new Error(`cannot ship: ${message}`),
    (error) => new AggregateError([error])
  ]) {
    const ship = failing(2)
    const handler = (job) =>
      job.step('ship', ship).catch((error) => job.step('log', () => {}).then(() => Promise.reject(wrap(error))))
    const handle = await enqueue(handler, AT_ONCE)
    const { output, attempts } = await drained(handle)
    assert.deepEqual([output, attempts.map(({ step }) => step)], ['ok', ['ship', 'ship']])
    assert.match(await logOf(handle), /a retry runs step "ship" again.*retries/)
  }
})

test('a failure on which no step has depended is retried, whatever the handler throws', async () => {
  const ship = failing(1)
  const handle = await enqueue((job) => job.step('ship', ship).catch(() => assert.fail('own')), AT_ONCE)
  assert.deepEqual([(await drained(handle)).output, await logOf(handle)], ['ok', ''])
})

test('a step spends its retries unseen, and its failure then stands until the steps are discarded', async () => {
  let refunds = 0
  const ship = failing(3)
  const handle = await enqueue(async (job) => {
    try {
      return await job.step('ship', ship, { retries: 2, retryDelayMs: HOUR })
    } catch (error) {
      await job.step('refund', () => ++refunds)
      throw error
    }
  })
  for (const tries of [1, 2]) {
    assert.deepEqual(
      [(await drained(handle)).waitingFor.kind, (await handle.steps())[0].tries, refunds],
      ['run', tries, 0]
    )
    await server.runDeferred({ queues: [handle.queue] })
  }
  const { state, retryCount, attempts } = await drained(handle)
  assert.deepEqual([state, retryCount, attempts[0].step], ['failed', 0, 'ship'])
  assert.match(await handle.why(), /a retry gets the same error.*unless it discards the steps/)
  await handle.retry()
  assert.deepEqual([(await drained(handle)).output.message, refunds], ['busy', 1])
  assert.match(await logOf(handle), /"ship" is final.*discardSteps/)
  await handle.retry({ discardSteps: true })
  assert.equal((await drained(handle)).output, 'ok')
})

test('the errors that choose a retry keep their meaning in a step with retries', async () => {
  const cases = [
    [new TerminalError('stolen'), 1, 'caught'],
    [new RangeError('never retried'), 1, 'caught'],
    [new RetryAfterError('soon', { delayMs: 0 }), 1, 'ok'],
    [new SnoozeError({ delayMs: 0 }), 3, 'ok']
  ]
  for (const [error, count, expected] of cases) {
    const run = failing(count, undefined, () => error)
    const handler = (job) => job.step('pay', run, { retries: 1, retryDelayMs: HOUR }).catch(() => 'caught')
    const { output, retryCount } = await drained(await enqueue(handler, { noRetryOn: RangeError }))
    assert.deepEqual([output, retryCount], [expected, 0], error.name)
  }
})

test('a snooze that passes through finally uses no attempt, and an abort is not stored', async () => {
  const poll = failing(3, undefined, () => new SnoozeError({ delayMs: 0 }))
  const snoozed = await drained(await enqueue((job) => job.step('poll', poll).finally(() => job.step('log', () => {}))))
  assert.deepEqual([snoozed.output, snoozed.retryCount], ['ok', 0])
  const aborted = ({ signal }) =>
    new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))
  const handler = (job) => job.step('slow', () => aborted(job), { retries: 0 }).catch(() => job.step('undo', () => {}))
  const handle = await enqueue(handler, { timeoutMs: 20, retryLimit: 0 })
  assert.deepEqual([(await drained(handle)).output.code, await handle.steps()], ['handler_timeout', []])
})

test("a job's retries renew when the failed step succeeds, and its events and spans follow", async (t) => {
  const { spans } = registerTelemetry(t)
  const pages = Array.from({ length: 4 }, () => failing(1))
  const failed = []
  const onFailed = ({ error }) => failed.push(error)
  server.client.on('failed', onFailed)
  t.after(() => server.client.off('failed', onFailed))
  const handler = async (job) => {
    for (const [index, page] of pages.entries()) await job.step(`page ${index}`, page)
  }
  const { state, retryCount } = await drained(await enqueue(handler, { ...AT_ONCE, retryLimit: 1 }))
  assert.deepEqual([state, retryCount, failed], ['completed', 4, []])
  const named = spans()
    .filter(({ name }) => name.startsWith('process'))
    .map(({ attributes }) => attributes['millpond.step.name'])
  assert.deepEqual(named, ['page 0', 'page 1', 'page 2', 'page 3', undefined])
})

test('parallel branches keep their own cleanup in a retry, and one around them all runs once', async () => {
  const ran = []
  const handle = await enqueue(async (job) => {
    const isFirst = job.retryCount === 0
    const afterUndo = () => eventually('the undo', () => ran.includes('undo'))
    const branch = (name, work) => job.step('work', work).finally(() => job.step('release', () => ran.push(name)))
    const slow = () => handle.get().then(() => handle.get())
    try {
      await Promise.all([
        branch('a', () => (isFirst ? assert.fail('a') : slow())),
        branch('b', () => afterUndo().then(slow).then(slow))
      ])
    } finally {
      await job.step('undo', () => ran.push('undo'))
    }
  }, AT_ONCE)
  assert.deepEqual([(await drained(handle)).state, ran], ['completed', ['a', 'undo', 'b']])
})

for (const [retries, state] of [
  [3, 'failed'],
  [3, 'completed'],
  [undefined, 'failed']
]) {
  test(`a sibling with ${retries ?? 'no'} retries starts no try after the handler has compensated and ${state}`, async () => {
    const ran = []
    let hasEnded = false
    const ship = async () => {
      ran.push('ship')
      await eventually('the handler has ended', () => hasEnded)
      throw new Error('busy')
    }
    const handle = await enqueue(async (job) => {
      try {
        await Promise.all([
          job.step('ship', ship, retries && { retries, retryDelayMs: 0 }),
          job.step('reserve', failing(1), { retries: 0 })
        ])
      } catch (error) {
        await job.step('refund', () => ran.push('refund'))
        hasEnded = true
        if (state === 'failed') throw error
      }
    }, AT_ONCE)
    assert.deepEqual([(await drained(handle)).state, ran], [state, ['ship', 'refund']])
    assert.equal(await handle.retry(), state === 'failed')
    assert.deepEqual([(await drained(handle)).state, ran], [state, ['ship', 'refund']])
  })
}

test('a retry warns during the compensation of its Promise.all, but not during that of another branch', async () => {
  for (const isAroundAll of [true, false]) {
    let isRefunding = false
    let tries = 0
    const ship = async () => {
      await eventually('the refund has begun', () => isRefunding)
      if (++tries === 1) throw new Error('busy')
    }
    const refund = async () => {
      isRefunding = true
      await eventually('the retry has run', () => tries === 2)
    }
    const handle = await enqueue(async (job) => {
      const compensate = () => job.step('refund', refund)
      const shipping = job.step('ship', ship, { retries: 1, retryDelayMs: 0 })
      const reserving = job.step('reserve', failing(1), { retries: 0 })
      await Promise.all([shipping, isAroundAll ? reserving : reserving.catch(compensate)]).catch(compensate)
    })
    assert.equal((await finished(handle)).state, 'completed')
    assert.equal(/"ship" is retried although/.test(await logOf(handle)), isAroundAll)
  }
})

test('a name that is repeated after its failure and a wait keeps its key, and warns', async () => {
  const keys = []
  const handle = await enqueue(async (job) => {
    const pay = ({ idempotencyKey }) => keys.push(idempotencyKey) === 3 || assert.fail('busy')
    while (!(await job.step('pay', pay).catch(() => false))) await job.sleepFor('pause', 20)
  })
  assert.deepEqual([(await finished(handle)).retryCount, keys.length, new Set(keys).size], [0, 3, 1])
  assert.match(await logOf(handle), /"pay" was called again after it failed/)
})

/** The outcomes of `mail` (+ or -), the failures of another step (!) and the sleeps, and then the key of each `mail`. */
const LOOPS = {
  'a paced loop': ['+ pace - pace - pace +', 'abcd'],
  'a paced loop that has yet to succeed': ['- pace + pace - pace +', 'aabc'],
  'a paced loop with inner retries': ['- backoff + pace - backoff - backoff pace - backoff +', 'aabbcc'],
  'a loop whose backoff precedes each try': ['backoff + pace backoff - backoff +', 'abb'],
  'a loop whose steps share a backoff': ['+ ! backoff - backoff +', 'abb'],
  'a loop with the deprecated sleep': ['+ pace - pace +', 'abb', 'sleep']
}
for (const [loop, [events, expected, sleep = 'sleepFor']] of Object.entries(LOOPS)) {
  test(`${loop} has the idempotency keys ${expected}, with or without replays and other I/O`, async () => {
    for (const durationMs of [0, 20]) {
      const keys = []
      const handle = await enqueue(async (job) => {
        for (const event of events.split(' ')) {
          const mail = ({ idempotencyKey }) => keys.push(idempotencyKey) && assert.equal(event, '+')
          if (durationMs > 0) await setImmediate()
          if (event === '!') await job.step('other', failing(1)).catch(() => {})
          else if ('+-'.includes(event)) await job.step('mail', mail).catch(() => {})
          else await job[sleep](event, durationMs)
        }
      })
      await finished(handle)
      assert.equal(keys.map((key) => 'abcdef'[[...new Set(keys)].indexOf(key)]).join(''), expected)
      assert.match(await logOf(handle), /"mail" was called again after it failed/)
    }
  })
}

const snooze = (cause) => Promise.reject(new SnoozeError({ delayMs: 0, cause }))

test('endless snoozes on a replayed failure fail the job by name, and a retry of the fixed code completes it', async () => {
  let runs = 0
  let isFixed = false
  const api = failing(1)
  const handle = await enqueue((job) =>
    job.step('api', api).catch(async (error) => {
      runs += 1
      await job.step('log', () => {})
      await snooze(isFixed ? error : undefined)
    })
  )
  const { state, retryCount, output } = await finished(handle)
  assert.deepEqual([state, retryCount, runs], ['failed', 0, 101])
  assert.match(output.message, /step "api".*as the cause.*inside a step/)
  await handle.retry()
  assert.deepEqual([(await finished(handle)).state, runs], ['failed', 201])
  isFixed = true
  await handle.retry()
  assert.equal((await finished(handle)).output, 'ok')
})

const POLLS = {
  'after other I/O': (_, poll) => setImmediate().then(poll),
  'after a wait': (job, poll) => job.sleepFor('rest', 0).then(poll),
  'inside a step': (job, poll) => job.step('poll', poll),
  'between new steps': (job, poll, runs) => (runs < 50 ? poll() : job.step('next', () => {}).then(poll))
}
for (const [where, run] of Object.entries(POLLS)) {
  test(`a job that has had a fallback can keep snoozing ${where}`, async () => {
    let runs = 0
    const card = failing(1)
    const handle = await enqueue(async (job) => {
      const paid = await job.step('card', card).catch(() => job.step('wallet', () => 'wallet'))
      await run(job, () => ++runs > 110 || snooze(), runs)
      return paid
    })
    assert.equal((await finished(handle)).output, 'wallet')
  })
}

test('a replayed error has its class, fields and cause, and no credentials', async () => {
  class Declined extends Error {
    #status = 402
    response = { data: { reason: '$funds', at: new Date(0) }, headers: new Headers({ 'retry-after': '5' }) }
    request = new Response(null, { status: 418, headers: { authorization: 'hunter2' } })
    self = this
    body = Buffer.from([0, 255])
    codes = new Set([1])
    accessToken = 'hunter2'
    get status() {
      return this.#status
    }
    toJSON() {
      return { message: this.message }
    }
  }
  const thrown = [
    new Declined('no', { cause: new DOMException('late', 'TimeoutError') }),
    { code: 'PGRST116' },
    'text',
    undefined
  ]
  let caught
  const handler = async (job) => {
    caught = await Promise.all(thrown.map((error) => job.step('pay', () => Promise.reject(error)).catch((own) => own)))
    await job.sleepFor('rest', HOUR)
    return caught[0].accessToken
  }
  const handle = await enqueue(handler, { errors: Declined })
  await server.skipSleep(handle)
  await drained(handle)
  const [error, ...others] = caught
  assert.ok(error !== thrown[0] && error instanceof Declined && error.cause instanceof DOMException)
  const seen = ({ message, stack, status, cause, response, request }) => [
    message,
    stack,
    status,
    cause.name,
    response.data,
    response.headers.get('retry-after'),
    request.status
  ]
  assert.deepEqual([seen(error), others], [seen(thrown[0]), thrown.slice(1)])
  assert.deepEqual([error.codes, error.body], [thrown[0].codes, thrown[0].body])
  assert.match(await logOf(handle), /field accessToken of the stored error of step "pay" is redacted/)
  assert.doesNotMatch(JSON.stringify(await handle.steps()), /hunter2/)
})

/** Returns a job whose step `card` has failed in another process, followed by `reactions`. */
async function failedElsewhere(classes, reactions, handler) {
  const task = declare((_, job) => handler(job), { retryLimit: 0 })
  const handle = await task.enqueue()
  const [job] = await task.queue.fetch()
  const failure = { name: 'card', error: {}, replay: { thrown: { message: 'no', $classes: classes }, retryCount: 0 } }
  for (const [index, step] of [failure, ...reactions.map((name) => ({ name, replay: { after: 0 } }))].entries()) {
    const write = { id: job.id, lease_generation: job.leaseGeneration, order: index + 1, ...step }
    await server.client.registry.session.steps.store(task.name, JSON.stringify(write))
  }
  await task.queue.release(job)
  return handle
}

test('instanceof finds the undeclared class of a replayed error, and is unchanged for others', async () => {
  class Payment extends TerminalError {}
  class Other extends Error {}
  class Declined extends Payment {
    describe() {
      return `declined: ${this.message}`
    }
  }
  const inspect = (error) => [
    ...[Other, Payment, Declined, TypeError].map((type) => error instanceof type),
    error.describe()
  ]
  const handle = await failedElsewhere(['Declined', 'Payment', 'TerminalError', 'Error'], [], (job) =>
    job.step('card', () => {}).catch(inspect)
  )
  assert.deepEqual(
    [(await drained(handle)).output, await logOf(handle)],
    [[false, true, true, false, 'declined: no'], '']
  )
  assert.deepEqual(
    [new Other(), new Error(), null].map((value) => value instanceof Other),
    [true, false, false]
  )
})

test('a passed-on error of an unknown class runs its step again without an attempt, but not after a fallback', async () => {
  const handler = (job) => job.step('card', () => 'again')
  const handle = await failedElsewhere(['Renamed', 'Error'], [], handler)
  assert.equal((await drained(handle)).output, 'again')
  assert.match(await logOf(handle), /"card".*option errors/)
  const paid = await failedElsewhere(['Renamed', 'Error'], ['wallet'], handler)
  assert.match((await drained(paid)).output.message, /"card", which an earlier run handled; add its class/)
})

test('a failed step that nothing awaits is reported and listed', async () => {
  const handle = await enqueue((job) => void job.step('mail', failing(1)))
  assert.deepEqual([(await drained(handle)).state, await statesOf(handle)], ['completed', ['mail failed']])
  assert.match(await logOf(handle), /step "mail" failed, and nothing awaited it/)
})

test('other I/O that fails with the same text does not revive a failure that has had its fallback', async () => {
  const card = failing(1, () => 'card')
  const handle = await enqueue(async (job) => {
    const paid = await job.step('card', card).catch(() => job.step('wallet', () => 'wallet'))
    await handle.get()
    await job.step('log', () => {})
    return job.retryCount === 0 ? assert.fail('mail failed: busy') : paid
  }, AT_ONCE)
  assert.equal((await drained(handle)).output, 'wallet')
})

test('a quoted error is retried after a step that was not awaited, or that failed too', async () => {
  for (const report of [
    (job) => void job.step('log', () => {}),
    (job) => job.step('alert', () => assert.fail('down')).catch(() => job.step('log', () => {}))
  ]) {
    const ship = failing(1)
    const handler = (job) =>
      job.step('ship', ship).catch(async ({ message }) => {
        await report(job)
        throw new Error(`cannot ship: ${message}`)
      })
    assert.equal((await drained(await enqueue(handler, AT_ONCE))).output, 'ok')
  }
})

test('the cursors of an error are replayed whole, but not shown', async () => {
  const cursors = {
    pageToken: 'cursor',
    NextToken: 'cursor',
    next_page_token: 'cursor',
    continuationToken: '{"token":"cursor"}',
    resumeToken: { _data: 'cursor' },
    body: { syncToken: 'cursor', next: '/items?pageToken=cursor' }
  }
  const credentials = (value) => ({ token: value, pageAccessToken: value, url: `/?nextToken=1&id_token=${value}` })
  const thrown = Object.assign(new Error('partial'), cursors, credentials('hunter2'))
  const handle = await enqueue(async (job) => {
    const error = await job.step('list', () => Promise.reject(thrown)).catch((own) => own)
    await job.sleepFor('rest', HOUR)
    return { ...error }
  })
  await server.skipSleep(handle)
  assert.deepEqual((await drained(handle)).output, { ...cursors, ...credentials('[redacted]') })
  assert.doesNotMatch(JSON.stringify((await handle.steps())[0].error), /cursor|hunter2/)
})

test('compensation after allSettled follows the last try of every step, also in a manual retry', async () => {
  const effects = []
  const charge = failing(1, () => effects.push('charge'))
  const ship = failing(1, () => effects.push('ship'))
  const handle = await enqueue(async (job) => {
    const results = await Promise.allSettled([
      job.step('charge', charge, { retries: 1, retryDelayMs: 20 }),
      job.step('ship', ship, { retries: 0 })
    ])
    await job.step('refund', () => effects.push('refund'))
    throw new AggregateError(results.flatMap(({ reason }) => reason ?? []))
  })
  assert.equal((await finished(handle)).retryCount, 0)
  await handle.retry()
  assert.deepEqual([(await finished(handle)).state, effects], ['failed', ['charge', 'refund']])
})
