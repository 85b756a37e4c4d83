// When a job is suspended, and what its handler sees of that.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import * as timers from 'node:timers'
import { setTimeout } from 'node:timers/promises'
import { SuspendedError, TerminalError } from 'millpond'
import { z } from 'zod'

import { useClock } from '../dist/base/clock.js'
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
import { eventually } from './support/wait.mjs'

test('a wait runs neither catch nor finally, but aborts the signal, and the deprecated sleep still runs finally', async () => {
  const seen = []
  const handle = await enqueue(async (job) => {
    job.signal.addEventListener('abort', () => seen.push(job.signal.reason instanceof SuspendedError))
    await job.receiveSignal('paid').catch(() => seen.push('cancelled'))
    await job.sleep('rest', HOUR).finally(() => handle.get().then(() => seen.push('closed')))
  })
  assert.deepEqual([(await drained(handle)).waitingFor.name, seen], ['paid', [true]])
  await handle.sendSignal('paid')
  assert.deepEqual([(await drained(handle)).waitingFor.name, seen], ['rest', [true, 'closed']])
})

test('parallel branches that share names keep their results', async () => {
  let isFastDone = false
  const handle = await enqueue(async (job) => {
    const branch = (user, create) => job.step('account', create).then(() => job.step('link', () => (isFastDone = user)))
    const links = await Promise.all([
      branch('slow', () => eventually('the other link', () => isFastDone)),
      branch('fast', () => {})
    ])
    await job.sleepUntil('morning', new Date(Date.now() + HOUR))
    return links
  })
  await server.skipSleep(handle)
  assert.deepEqual((await drained(handle)).output, ['slow', 'fast'])
})

test('a race keeps its winner, and a new wait beside its loser is reported', async () => {
  const handle = await enqueue(async (job) => {
    const first = await Promise.race([job.receiveSignal('paid'), job.sleepFor('due', HOUR).then(() => 'due')])
    return [first, await job.receiveSignal('paid')]
  })
  await server.skipSleep(handle)
  await drained(handle)
  for (const data of [1, 2]) await handle.sendSignal('paid', data)
  assert.deepEqual((await drained(handle)).output, ['due', 2])
  assert.match(await logOf(handle), /wait "paid" began beside an earlier one.*job\.race/)
})

test('job.race takes signals in the order in which they were sent, and loses none', async () => {
  const handle = await enqueue(async (job) => {
    const taken = []
    while (taken.length < 5) {
      const { key, value } = await job.race({
        a: job.receiveSignal('a'),
        b: job.receiveSignal('b'),
        idle: job.sleepFor('idle', HOUR)
      })
      taken.push(`${key}${value}`)
    }
    return taken
  })
  for (const burst of [
    ['b1', 'a2'],
    ['b3', 'b4', 'a5']
  ]) {
    for (const [name, data] of burst) await handle.sendSignal(name, data)
    await drained(handle)
  }
  assert.deepEqual([await handle.result(), await logOf(handle)], [['b1', 'a2', 'b3', 'b4', 'a5'], ''])
  assert.doesNotMatch((await statesOf(handle)).join(), /pending/)
})

test('a signal wins a race against a step that is still running', async () => {
  let winner
  const handle = await enqueue(async (job) => {
    const work = () => handle.sendSignal('stop', 'stopped').then(() => eventually('the race ends', () => winner))
    winner = await job.race([job.receiveSignal('stop'), job.step('work', () => work().then(() => 'worked'))])
  })
  assert.deepEqual([(await drained(handle)).state, winner], ['completed', 'stopped'])
})

test('job.race accepts waits that began early, inner races, and the losers of earlier races', async () => {
  const handle = await enqueue(async (job) => {
    const [yes, no, deadline] = [job.receiveSignal('yes'), job.receiveSignal('no'), job.sleepFor('deadline', HOUR)]
    await job.step('ask', () => handle.sendSignal('no', 1).then(() => handle.sendSignal('yes', 2)))
    await job.sleepFor('rest', HOUR)
    const taken = [await job.race([job.race([yes, deadline]), no])]
    while (taken.at(-1)) taken.push(await job.race([job.receiveSignal('yes'), deadline]))
    return taken
  })
  await server.skipSleep(handle, 'rest')
  await drained(handle)
  await handle.sendSignal('yes', 3)
  await drained(handle)
  await server.skipSleep(handle, 'deadline')
  assert.deepEqual([(await drained(handle)).output, await logOf(handle)], [[1, 2, 3, null], ''])
})

test('a step that has lost job.race is neither retried nor waited for, until it is awaited again', async () => {
  const seen = []
  const handle = await enqueue(async (job) => {
    const hang = () => new Promise(() => job.signal.addEventListener('abort', () => seen.push('aborted')))
    await job.race([job.step('hang', hang), job.sleepFor('timeout', 20)])
    const charge = job.step('charge', () => seen.push('charge') > 2 || assert.fail(), {
      retries: 1,
      retryDelayMs: HOUR
    })
    await job.race([charge, job.receiveSignal('cancel')])
    await job.sleepFor('rest', HOUR)
    return charge
  })
  await drained(handle)
  await handle.sendSignal('cancel')
  await server.runDeferred({ queues: [handle.queue] })
  await server.skipSleep(handle, 'rest')
  assert.deepEqual(seen, ['charge', 'aborted'])
  assert.equal((await drained(handle)).output, true)
})

test('a signal that arrives during a retry delay wins before the step is tried again', async () => {
  let tries = 0
  const handle = await enqueue(async (job) => {
    const charge = job.step('charge', () => assert.fail(`try ${++tries}`), { retries: 1, retryDelayMs: HOUR })
    return job.race([charge, job.receiveSignal('cancel')])
  })
  await drained(handle)
  await handle.sendSignal('cancel', 'cancelled')
  await server.runDeferred({ queues: [handle.queue] })
  assert.deepEqual([(await drained(handle)).output, tries], ['cancelled', 1])
})

test('nested races leave a wait that another branch awaits, and report a loser that they cannot end', async () => {
  const handle = await enqueue(async (job) => {
    const ok = job.receiveSignal('ok')
    const helper = async () => job.sleepFor('long', HOUR)
    return (await Promise.all([ok, job.race([job.race([ok, job.sleepFor('now', 0)]), helper()])]))[0]
  })
  await drained(handle)
  await handle.sendSignal('ok', 1)
  assert.equal((await drained(handle)).output, 1)
  assert.match(await logOf(handle), /^warning: branch 1 has lost a job.race but goes on[^\n]*$/)
})

test('a deadline that several races share wins against the signals that came after it', async () => {
  const handle = await enqueue(async (job) => {
    const deadline = job.sleepFor('deadline', 200)
    await job.race([deadline, job.receiveSignal('bid')])
    await job.step('take', () => setTimeout(250).then(() => handle.sendSignal('bid')))
    return (await job.race({ bid: job.receiveSignal('bid'), deadline })).key
  })
  await handle.sendSignal('bid')
  assert.equal((await finished(handle)).output, 'deadline')
})

for (const wait of ['receiveSignal', 'waitForSignal']) {
  const ask = (job, handle) =>
    setTimeout(300, null, { signal: job.signal }).then(() => job.step('ask', () => handle.sendSignal('answer', 'yes')))
  const handlers = {
    'is not awaited yet': async (job, handle) => {
      const answer = job[wait]('answer')
      await ask(job, handle)
      return answer
    },
    'is beside another branch': async (job, handle) => (await Promise.all([job[wait]('answer'), ask(job, handle)]))[0],
    'has lost a race': (job) =>
      Promise.race([job[wait]('never'), job.step('win', () => {})]).then(() => setTimeout(300, 'yes'))
  }
  for (const [name, handler] of Object.entries(handlers)) {
    test(`work continues when ${wait} ${name}`, async () => {
      const handle = await enqueue((job) => handler(job, handle))
      const { output, retryCount } = await finished(handle)
      assert.deepEqual([output, retryCount], ['yes', 0])
    })
  }
}

const STOPS = {
  'releases the job between steps': { waits: true, passedMs: 0, before: [] },
  'lets plain steps go on for its whole timeout': { waits: false, passedMs: 450_000, before: ['second', 'closed'] },
  'then releases their job through finally': { waits: false, passedMs: 500_000, before: ['closed'] }
}
let skippedMs = 0
useClock({ ...timers, now: () => performance.now() + skippedMs })

for (const [name, { waits, passedMs, before }] of Object.entries(STOPS)) {
  test(`a stopping worker ${name}`, async () => {
    const seen = []
    let stopping
    const handler = async (_, job) => {
      if (waits) await job.sleepFor('now', 0)
      await job.step('first', async () => {
        seen.push('first')
        stopping = (await starting).stop({ timeoutMs: 500_000 })
        await setTimeout(0)
        skippedMs += passedMs
      })
      await job.step('second', () => seen.push('second')).finally(() => seen.push('closed'))
    }
    const task = declare(handler)
    const starting = server.client.work({ tasks: [task], handleSignals: false })
    const handle = await task.enqueue()
    await eventually('the stop begins', () => Boolean(stopping))
    await stopping
    assert.deepEqual(seen, ['first', ...before])
    assert.deepEqual(
      [(await drained(handle)).retryCount, seen.filter((each) => each !== 'closed')],
      [0, ['first', 'second']]
    )
  })
}

test('a stop unwinds a branch that is awaited later, without an unhandled rejection', async () => {
  const seen = []
  let stopping
  const task = declare(async (_, job) => {
    await job.step('first', async () => {
      stopping = (await starting).stop({ timeoutMs: 500_000 })
      await setTimeout(0)
      skippedMs += 500_000
    })
    const upload = async () => {
      try {
        await job.step('upload', () => seen.push('upload'))
      } finally {
        await setTimeout(0)
        seen.push('closed')
      }
    }
    const uploading = upload()
    await job.step('second', () => {})
    await uploading
  })
  const starting = server.client.work({ tasks: [task], handleSignals: false })
  const handle = await task.enqueue()
  await eventually('the branch unwinds', () => seen.length > 0)
  await stopping
  const { state, retryCount } = await drained(handle)
  assert.deepEqual([state, retryCount, seen], ['completed', 0, ['closed', 'upload', 'closed']])
})

test('so does a stop whose timeout passes during a step', async () => {
  const seen = []
  const task = declare(async (_, job) => {
    const upload = async () => {
      try {
        await job.step('upload', async () => {
          const aborted = once(job.signal, 'abort')
          void (await starting).stop({ timeoutMs: 0 })
          await aborted
        })
        await job.step('publish', () => seen.push('published'))
      } finally {
        seen.push('closed')
      }
    }
    const uploading = upload()
    await eventually('the branch unwinds', () => seen.length > 0)
    await setTimeout(0)
    await uploading.catch(({ code }) => seen.push(code))
  })
  const starting = server.client.work({ tasks: [task], handleSignals: false })
  const handle = await task.enqueue()
  await eventually('the handler ends', () => seen.length > 1)
  await (await starting).stop()
  const { state, retryCount } = await handle.get()
  assert.deepEqual([state, retryCount, seen], ['created', 0, ['closed', 'worker_stopped']])
})

test('any other unhandled rejection still ends the process after such a stop', () => {
  const program = `
    import { ignoreUnhandledSuspensions } from '${new URL('../dist/worker/steps/suspension.js', import.meta.url)}'
    ignoreUnhandledSuspensions()
    Promise.reject(new Error('own'))`
  const { status, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', program], { encoding: 'utf8' })
  assert.equal(status, 1)
  assert.match(stderr, /Error: own/)
})

test('a manual retry repeats timed-out waits, unless a step has started since', async () => {
  for (const compensates of [false, true]) {
    const handle = await enqueue(async (job) => {
      try {
        return await Promise.all(['legal', 'finance'].map((name) => job.receiveSignal(name, { timeoutMs: HOUR })))
      } catch {
        if (compensates) await job.step('release', () => {})
        throw new TerminalError('not approved')
      }
    })
    await drained(handle)
    for (const name of ['legal', 'finance'])
      await server.client.registry.session.steps.wake(handle.queue, handle.id, { name })
    assert.equal((await drained(handle)).state, 'failed')
    await handle.retry()
    for (const name of ['legal', 'finance']) await handle.sendSignal(name, true)
    assert.equal((await drained(handle)).state, compensates ? 'failed' : 'completed')
  }
})

test("a task's signals are checked by the sender, and parsed for the handler", async () => {
  const signals = { paid: z.object({ at: z.coerce.date() }) }
  const handle = await enqueue(async (job) => (await job.receiveSignal('paid')).at.getTime(), { signals })
  await assert.rejects(handle.sendSignal('payed', {}), /"payed", expected one of the task's signals: paid/)
  await assert.rejects(handle.sendSignal('paid', { at: 'never' }), { field: 'data.at' })
  await handle.sendSignal('paid', { at: new Date(7) })
  assert.equal((await drained(handle)).output, 7)
  await assert.rejects(declare((_, job) => job.receiveSignal('payed'), { signals }).run(), /"payed".*signals: paid/)
  assert.throws(() => declare(undefined, { signals: { paid: true } }), { field: 'signals.paid' })
})

test('run retries steps, and lets time pass only when the handler waits', async () => {
  const task = declare(async (_, job) => {
    const sleep = (ms) => job.sleepFor('rest', ms).then(() => ms)
    return [
      await job.race([sleep(HOUR), job.step('pay', failing(2), { retries: 2 })]),
      await job.race([sleep(HOUR), job.receiveSignal('no'), job.receiveSignal('yes')]),
      await job.race([sleep(2 * HOUR), job.receiveSignal('no'), sleep(HOUR)])
    ]
  })
  assert.deepEqual(await task.run(null, { signals: { yes: 1 } }), ['ok', 1, HOUR])
})

for (const [name, first] of Object.entries({
  'Promise.race': (_, branches) => Promise.race(branches),
  'job.race': (job, branches) => job.race(branches)
})) {
  test(`a wait in finally keeps its signal when the retry reaches it through another branch of ${name}`, async () => {
    const seen = []
    let reach
    const reached = new Promise((resolve) => (reach = resolve))
    // In the retry, the step is still running when the other branch has led to the wait.
    const flaky = failing(1, () => reached.then(() => setTimeout(100)))
    const handle = await enqueue(async (job) => {
      const signals = []
      const running = job.step('flaky', flaky)
      try {
        await first(job, [running, job.receiveSignal('other')])
      } finally {
        if (job.retryCount === 0) await handle.sendSignal('other')
        else reach()
        signals.push(await job.receiveSignal('go'))
      }
      signals.push(await job.receiveSignal('go'))
      seen.push(signals)
      await job.sleepFor('rest', HOUR)
    }, AT_ONCE)
    await handle.sendSignal('go', 1)
    await handle.sendSignal('go', 2)
    await server.skipSleep(handle)
    const { state, retryCount } = await finished(handle)
    assert.deepEqual([state, retryCount, seen.length > 1], ['completed', 1, true])
    for (const signals of seen) assert.deepEqual(signals, [1, 2])
  })
}

test('a branch that outlives its handler logs the outcome of its step', async () => {
  const handle = await enqueue(async (job) => {
    const slow = job.step('slow', () => setTimeout(50)).then(() => job.log('after slow'))
    await Promise.race([slow, job.step('quick', () => 1)])
  })
  assert.equal((await finished(handle)).state, 'completed')
  assert.equal(await logOf(handle), 'after slow')
})
