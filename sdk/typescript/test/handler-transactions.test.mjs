// A handler completes its job in its own transaction.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, before, test } from 'node:test'
import { Millpond, SnoozeError } from 'millpond'
import pg from 'pg'

import { now, useClock } from '../dist/base/clock.js'
import { observe } from './support/observed.mjs'
import { startPostgres } from './support/postgres.mjs'
import { startServer } from './support/server.mjs'

let postgres, server, millpond, pool
let queues = 0
before(async () => {
  postgres = await startPostgres()
  const databaseUrl = await postgres.createDatabase()
  server = await startServer({ databaseUrl })
  millpond = await Millpond.connect({ url: server.url })
  pool = new pg.Pool({ connectionString: databaseUrl })
})
after(async () => {
  await Promise.all([pool.end(), millpond.close()])
  await server.stop()
  await postgres.stop()
})

async function transaction(end, body, begin = 'begin') {
  const db = await pool.connect()
  try {
    await db.query(begin)
    await body(db)
    await db.query(end)
  } finally {
    db.release(true)
  }
}

/** Runs one attempt, and returns its job afterwards with the worker's events and errors. */
async function run(t, handler, options) {
  const created = millpond.jobQueue(`queue-${++queues}`)
  await created.create({ retryLimit: 0, ...options })
  const { session, queue, events, errors, work } = await observe(t, server.url, created)
  const { id } = await queue.send({})
  await (await work((job, context) => handler(context, job, queue, session))).stop({ timeoutMs: 600_000 })
  return { job: await queue.getJob(id), events, errors }
}

const completing = (end, { complete }) => transaction(end, (db) => complete({ db, output: 'sql' }))
const thrown = new Error('afterwards')

for (const [end, name, finish, state, events, errors] of [
  ['commit', 'returns nothing', () => {}, 'completed', [['completed', 'sql']], []],
  ['commit', 'returns its output', () => 'sql', 'completed', [['completed', 'sql']], []],
  ['commit', 'throws', () => Promise.reject(thrown), 'completed', [['completed', 'sql']], [thrown]],
  ['commit', 'snoozes', () => Promise.reject(new SnoozeError({ delayMs: 0 })), 'completed', [['completed', 'sql']], []],
  ['rollback', 'throws', () => Promise.reject(thrown), 'failed', [['failed', thrown]], []]
]) {
  test(`a handler that ${name} after a ${end} leaves its job ${state}`, async (t) => {
    const { job, ...seen } = await run(t, (context) => {
      context.log('before')
      return completing(end, context).then(finish)
    })
    assert.deepEqual({ state: job.state, logs: job.logs.length, ...seen }, { state, logs: 1, events, errors })
    if (state === 'completed') assert.equal(job.output, events[0][1])
  })
}

for (const kind of ['work', 'workTask']) {
  test(`another result after a commit is ignored, with one warning per queue: ${kind}`, async (t) => {
    const created = millpond.jobQueue(`queue-${++queues}`)
    await created.create()
    const { queue, errors, [kind]: work } = await observe(t, server.url, created)
    for (const [result, warnings] of [
      [{ total: 1 }, 0],
      [{ total: 2 }, 1],
      [{ total: 3 }, 1]
    ]) {
      const { id } = await queue.send({})
      const worker = await work(async (_, { complete }) => {
        await transaction('commit', (db) => complete({ db, output: { total: 1 } }))
        return result
      })
      assert.deepEqual(await queue.result(id), { total: 1 })
      await worker.stop({ timeoutMs: 600_000 })
      assert.equal(errors.length, warnings)
    }
    assert.match(errors[0].message, /queue-\d+ .* is ignored.*complete\(\{ db, output \}\)/)
  })
}

const REPEATABLE_READ = 'begin isolation level repeatable read; select 1'

for (const [name, complete] of Object.entries({
  'its handler': (db, context) => context.complete({ db, output: 'sql' }),
  'its queue': (db, _, job, queue) => millpond.jobQueue(queue.name).complete(job, { db, output: 'sql' })
})) {
  test(`a queue's first job is completed under repeatable read by ${name}`, async (t) => {
    const { job } = await run(t, (...given) => transaction('commit', (db) => complete(db, ...given), REPEATABLE_READ))
    assert.deepEqual([job.state, job.output], ['completed', 'sql'])
  })
}

test("a queue's first completion under repeatable read is refused after a cancellation", async () => {
  const queue = millpond.jobQueue(`queue-${++queues}`)
  await queue.create()
  const { id } = await queue.send({})
  const jobs = await queue.fetch()
  const complete = async (db) => {
    await queue.cancelJobs(id)
    await queue.complete(jobs, { db })
  }
  await assert.rejects(transaction('commit', complete, REPEATABLE_READ), { code: 'lease_lost' })
})

test('a completion in a transaction keeps an output of null', async (t) => {
  for (const output of [null, undefined]) {
    const { job } = await run(t, ({ complete }) => transaction('commit', (db) => complete({ db, output })))
    assert.deepEqual([job.state, job.output], ['completed', output])
  }
})

test('a handler that returns after a rollback completes its job, with a warning', async (t) => {
  const { job, events, errors } = await run(t, (context) => {
    context.log('before')
    return completing('rollback', context).then(() => 'own')
  })
  assert.deepEqual([job.state, job.output, job.logs.length, events], ['completed', 'own', 1, [['completed', 'own']]])
  assert.equal(errors.length, 1)
  assert.match(errors[0].message, /did not commit the transaction of its complete/)
})

for (const [end, state, chunkCount] of [
  ['commit', 'completed', 1],
  ['rollback', 'failed', 3]
]) {
  test(`emits after complete() and a ${end} warn once`, async (t) => {
    const { job, errors } = await run(t, async (context) => {
      context.emit('before')
      await completing(end, context)
      context.emit('late')
      context.emit('later')
      if (end === 'rollback') throw thrown
    })
    assert.deepEqual(
      [job.state, job.chunkCount, errors.map(({ code }) => code)],
      [state, chunkCount, ['report_dropped']]
    )
    assert.match(errors[0].message, /emit before complete/)
  })
}

test('a purge warns of a job that an open transaction is completing', async (t) => {
  const warnings = []
  const operator = await Millpond.connect({ url: server.url, onWarning: (_, data) => warnings.push(data) })
  t.after(() => operator.close())
  const { job } = await run(t, ({ complete }, _, queue) =>
    transaction('commit', async (db) => {
      await complete({ db })
      assert.equal(await operator.jobQueue(queue.name).purge(['active']), 0)
    })
  )
  assert.equal(job.state, 'completed')
  assert.deepEqual(warnings, [{ type: 'purge_skipped', queue: job.queue, skippedCount: 1 }])
})

/** Returns a function that moves the SDK's clock ahead and fires the timers that are then due. */
function skippableClock(t) {
  let skippedMs = 0
  const pending = new Map()
  const clear = (timer) => {
    clearTimeout(timer)
    pending.delete(timer)
  }
  const set = (callback, delayMs) => {
    const fire = () => {
      clear(timer)
      callback()
    }
    const timer = setTimeout(fire, delayMs)
    pending.set(timer, { at: now() + delayMs, fire })
    return timer
  }
  useClock({ now: () => performance.now() + skippedMs, setTimeout: set, clearTimeout: clear })
  // The clock stays ahead, because it must not go back.
  t.after(() => useClock({ now, setTimeout, clearTimeout }))
  return (durationMs) => {
    skippedMs += durationMs
    for (const { at, fire } of pending.values()) if (at <= now()) fire()
  }
}

test('a heartbeat after the commit does not abort the handler', async (t) => {
  const skip = skippableClock(t)
  let reason
  const handler = async (context, { id }, queue, session) => {
    await completing('commit', context)
    const aborted = once(context.signal, 'abort')
    await queue.result(id)
    const renew = t.mock.method(session.leases.get(id), 'renew')
    skip(150_000)
    assert.equal(await renew.mock.calls[0].result, false)
    skip(151_000)
    await aborted
    reason = context.signal.reason
  }
  const { events, errors } = await run(t, handler, { heartbeatMs: 300_000, expireInMs: 300_000 })
  assert.deepEqual([reason?.code, events, errors], ['handler_timeout', [['completed', 'sql']], [reason]])
})

for (const [end, event] of [
  ['commit', 'completed'],
  ['rollback', 'failed']
]) {
  test(`a failure waits for the ${end} of a transaction that is still open`, async (t) => {
    const { job, events } = await run(t, ({ complete }, own, queue) => {
      return new Promise((_, reject) => {
        void transaction(end, async (db) => {
          await complete({ db })
          reject(thrown)
          // The worker's own failure goes out before the second of these.
          for (let tries = 0; tries < 3; tries++) assert.deepEqual(await queue.fail([own]), [])
        })
      })
    })
    assert.deepEqual([job.state, events.map(([name]) => name)], [event, [event]])
  })
}

test('the completion of a cancelled job is refused', async (t) => {
  let refusal
  const { job, events } = await run(t, async (context, { id }, queue) => {
    await queue.cancelJobs([id])
    await completing('commit', context).catch((error) => (refusal = error))
  })
  assert.deepEqual([job.state, refusal.code, events], ['cancelled', 'lease_lost', []])
})

for (const kind of ['task', 'workflow']) {
  test(`a step of a ${kind} can complete its job, and returns its result`, async (t) => {
    const app = await Millpond.connect({ url: server.url })
    t.after(() => app.close())
    const [errors, results] = [[], []]
    const task = app[kind](`queue-${++queues}`, { retryDelayMs: 0, logFailures: false }, async (_, job) => {
      const bill = async () => {
        await completing(results.length > 0 ? 'commit' : 'rollback', job)
        if (results.push('tried') === 1) throw thrown
        return { total: 1 }
      }
      results.push(await job.step('bill', bill, { retries: 1 }))
    })
    const completed = new Promise((resolve) => app.on('completed', resolve))
    await app.work({ onError: (error) => errors.push(error) })
    assert.equal(await (await task.enqueue()).result(), 'sql')
    await completed
    assert.deepEqual({ results, errors }, { results: ['tried', 'tried', { total: 1 }], errors: [] })
  })
}
