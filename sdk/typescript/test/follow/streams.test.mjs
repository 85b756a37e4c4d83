// A stream's limits, and the ways in which it ends.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newJobId, TerminalError } from 'millpond'

import { collect, useClient } from '../support/client.mjs'
import { eventually } from '../support/wait.mjs'

const fixture = useClient()
const LARGE = 'x'.repeat(60_000)

/** Sends one job, and works it through a proxy with these faults. */
async function start(t, handler, faults, options) {
  const queue = await fixture.newQueue({ retryLimit: 0, ...options })
  const { proxy, proxied } = await fixture.throughProxy(t, queue)
  Object.assign(proxy, faults)
  const handle = fixture.millpond.task(queue.name).job((await queue.send(null)).id)
  const errors = []
  const onError = ({ code, message }) => code === 'report_dropped' && errors.push(message)
  proxied.work((_, context) => handler(context), { onError })
  return { queue, handle, errors }
}

/** Returns the data of each chunk, the reason of each gap, and the final state. */
async function streamOf(handle) {
  const events = (await collect(handle.events())).filter(({ type }) => /chunk|gap|result/.test(type))
  return events.map(({ data, reason, state }) => data ?? reason ?? state)
}

test('emit copies its value and refuses one that cannot be stored, also in task.run', async (t) => {
  function handler({ emit }) {
    for (const value of [1n, NaN, new Map(), LARGE + LARGE])
      assert.throws(() => emit(value), { code: 'invalid_field', field: 'chunk' })
    const value = { start_at: 'half \ud83d' }
    emit(value)
    value.start_at = 'changed'
  }
  const emitted = []
  await fixture.millpond.task('local', (_, job) => handler(job)).run(null, { emitted })
  assert.deepEqual(emitted, [{ start_at: 'half \ufffd' }])
  assert.deepEqual(await streamOf((await start(t, handler)).handle), [...emitted, 'completed'])
})

test('emit skips undefined, and reports bytes with a gap, also in task.run', async (t) => {
  const values = ['a', undefined, new Uint8Array(1), { audio: [new Uint8Array(1)] }, new ArrayBuffer(1), 'c']
  const handler = ({ emit }) => values.forEach(emit)
  const warnings = t.mock.method(process, 'emitWarning', () => {})
  const emitted = []
  await fixture.millpond.task('bytes', (_, job) => handler(job)).run(null, { emitted })
  assert.deepEqual([emitted, warnings.mock.callCount()], [['a', 'c'], 3])
  const { handle, errors } = await start(t, handler)
  const stream = await streamOf(handle)
  assert.deepEqual([...new Set(stream)], ['a', 'dropped', 'c', 'completed'])
  assert.equal(errors.length, 1)
  assert.match(errors[0], /emit them as text or base64/)
})

test('a Buffer is emitted in its JSON form', async (t) => {
  const { handle } = await start(t, ({ emit }) => emit({ text: 'a', signature: Buffer.from('b') }))
  const [{ text, signature }] = await streamOf(handle)
  assert.deepEqual([text, Buffer.from(signature).toString()], ['a', 'b'])
})

for (const options of [undefined, {}, { retries: 2, retryDelayMs: 0 }]) {
  test(`a refused chunk repeats neither its job nor its step: ${JSON.stringify(options)}`, async (t) => {
    let runs = 0
    function handler({ emit, step }) {
      const write = () => (runs++, emit(1n))
      return options ? step('write', write, options) : write()
    }
    const { handle } = await start(t, handler, {}, { retryLimit: 2 })
    await assert.rejects(handle.result(), /chunk cannot be stored/)
    assert.equal(runs, 1)
  })
}

test('a burst of several reports is stored before the settlement', async (t) => {
  const numbers = [...Array(2500).keys()]
  const { handle } = await start(t, ({ emit }) => numbers.forEach(emit))
  assert.deepEqual(await streamOf(handle), [...numbers, 'completed'])
  assert.equal((await handle.get()).chunkCount, 2500)
})

test('a full stream warns once, leaves one gap and does not fail the job', async (t) => {
  const { handle, errors } = await start(t, async ({ emit, step }) => {
    for (let page = 0; page < 4; page++) await step('page', () => Array(50).fill(LARGE).forEach(emit))
  })
  assert.deepEqual(
    (await streamOf(handle)).filter((data) => data !== LARGE),
    ['limit', 'completed']
  )
  assert.deepEqual(errors, [`dropped chunks of job ${handle.id}: its stream is full`])
})

test('a burst that overfills the stream ends it, without a hole', async (t) => {
  const { handle, errors } = await start(t, ({ emit }) => [...Array(150).fill(LARGE), 'z'].forEach(emit))
  const rest = (await streamOf(handle)).filter((data) => data !== LARGE)
  assert.deepEqual(rest, ['limit', 'completed'])
  assert.deepEqual(errors, [`dropped chunks of job ${handle.id}: its stream is full`])
})

test('a character that is split over two chunks is rejoined, also in task.run', async (t) => {
  const filling = 'x'.repeat(65_531)
  const handler = ({ emit }) => ['a\ud83d', 1, '\ude00b', '\ud83d', `\ude00${filling}`, 'c\ud83d'].forEach(emit)
  const emitted = []
  await fixture.millpond.task('split', (_, job) => handler(job)).run(null, { emitted })
  assert.deepEqual(emitted, ['a', 1, '😀b', '😀', filling, 'c', '\ufffd'])
  assert.deepEqual(await streamOf((await start(t, handler)).handle), [...emitted, 'completed'])
})

test('a lone half does not appear behind a later value', async () => {
  const emitted = []
  const handler = (_, { emit }) => ['a\ud83d', 1, 'b\ud83d', 2].forEach(emit)
  await fixture.millpond.task('lone', handler).run(null, { emitted })
  assert.deepEqual(emitted, ['a', 1, 'b', 2])
})

test('an emit outside steps warns once if a step is in flight', async (t) => {
  const { handle } = await start(t, async ({ emit, step }) => {
    await step('alone', () => emit('a'))
    emit('b')
    await Promise.all([step('first', () => {}), emit('c')])
    await Promise.all([step('second', () => {}), emit('d')])
  })
  await handle.result()
  const { logs } = await handle.get()
  assert.equal(logs.length, 1)
  assert.match(logs[0].text, /outside a step while step .first. was in flight/)
})

test('a gap is discarded with its try', async (t) => {
  const tries = ['kept', LARGE]
  const handler = ({ emit, step }) =>
    step('write', () => (emit(tries.pop()), assert.equal(tries.length, 0)), { retries: 1, retryDelayMs: 0 })
  const { handle } = await start(t, handler, { refuse: ({ body }) => body.includes(LARGE) && 413 })
  const [gap, discard, chunk] = (await collect(handle.events())).filter(({ type }) => /chunk|gap|discard/.test(type))
  assert.deepEqual([gap.reason, discard.sources, chunk.data], ['dropped', [gap.source], 'kept'])
})

test('half of a character stays with its source, and arrives when that ends', async (t) => {
  const { handle } = await start(t, async ({ emit, step }) => {
    emit('a\ud83d')
    const short = step('short', () => emit('b\ud83c'))
    await step('long', async () => {
      emit('\ud83d')
      await short
      emit('\ude00')
    })
  })
  assert.deepEqual(await streamOf(handle), ['a', '\ufffd', 'b', '\ufffd', '😀', 'completed'])
})

test('a refused report leaves a gap in its place', async (t) => {
  async function handler({ emit, step }) {
    for (const data of ['first', LARGE, 'last']) await step('write', () => emit(data))
  }
  const { handle, errors } = await start(t, handler, { refuse: ({ body }) => body.includes(LARGE) && 413 })
  assert.deepEqual(await streamOf(handle), ['first', 'dropped', 'last', 'completed'])
  assert.equal(errors.length, 1)
})

test('reports that keep failing cost neither a step nor the attempt, and leave a gap', async (t) => {
  const refuse = ({ verbs, body }) => verbs.join() === 'report' && (body.includes('lost') ? 507 : 400)
  const { handle } = await start(t, ({ emit, step }) => step('write', () => emit('lost')), { refuse })
  assert.deepEqual(await streamOf(handle), ['dropped', 'completed'])
})

test('a step is not stored before its chunks', async (t) => {
  const seen = []
  const refuse = ({ verbs }) =>
    seen.push(...verbs.filter((verb) => /report|step/.test(verb))) === 1 && verbs.includes('report') && 503
  const { handle } = await start(t, ({ emit, step }) => step('write', () => emit('a')), { refuse })
  assert.deepEqual(await streamOf(handle), ['a', 'completed'])
  assert.deepEqual(seen.slice(0, 3), ['report', 'report', 'step'])
})

for (const steps of [0, 2]) {
  test(`a server without streams warns once and keeps logs and progress, with ${steps} steps`, async (t) => {
    async function handler({ emit, log, progress, step }) {
      for (let done = 0; done < steps; done++) await step('write', () => emit('a'))
      log('line')
      progress(1)
      emit('b')
    }
    const { handle, errors } = await start(t, handler, { lacks: 'chunks' })
    await handle.result()
    const { logs, progress } = await handle.get()
    assert.deepEqual([logs.map(({ text }) => text), progress], [['line'], 1])
    assert.deepEqual(errors, [`dropped chunks of job ${handle.id}: the server has no streams; upgrade it`])
  })
}

test('a batch handler emits to each job', async () => {
  const queue = await fixture.newQueue()
  const task = fixture.millpond.task(queue.name)
  const sent = [await queue.send('a'), await queue.send('b')]
  queue.workBatches((jobs, { emit }) => jobs.forEach((job) => emit(job, job.data)), { batchSize: 2 })
  const streams = await Promise.all(sent.map(({ id }) => streamOf(task.job(id))))
  assert.deepEqual(streams.flat(), ['a', 'completed', 'b', 'completed'])
})

test('a viewer ends when its job is cancelled, times out or is deleted', async (t) => {
  async function hanging(options) {
    const started = await start(t, ({ emit }) => new Promise(() => emit('a')), {}, options)
    return { ...started, stream: streamOf(started.handle).catch(({ code }) => code) }
  }
  const [cancelled, deleted, late] = await Promise.all([hanging(), hanging(), hanging({ expireInMs: 1000 })])
  for (const { handle } of [cancelled, deleted])
    await eventually('it emits', async () => (await handle.get()).chunkCount)
  await cancelled.handle.cancel()
  await deleted.queue.deleteJobs(deleted.handle.id)
  assert.deepEqual(await cancelled.stream, ['a', 'cancelled'])
  assert.equal(await deleted.stream, 'job_not_found')
  assert.equal((await late.stream).at(-1), 'failed')
})

test('eventsResponse resumes by Last-Event-ID, hides errors, and ends with 204', async (t) => {
  const { handle } = await start(t, ({ emit }) => {
    emit('first')
    emit('second\n\n')
    throw new TerminalError('secret')
  })
  const respond = (job, id) => job.eventsResponse(new Request('http://localhost', { headers: { 'last-event-id': id } }))
  const events = await collect(handle.events())
  assert.equal(events.at(-1).output.message, 'secret')
  const text = await (await respond(handle, events.find(({ data }) => data === 'first').id)).text()
  assert.match(text, /"second\\n\\n".*"result"/s)
  assert.doesNotMatch(text, /"first"|secret/)
  assert.equal((await respond(handle, events.at(-1).id)).status, 204)
  assert.equal((await respond(handle, 'not a cursor')).status, 400)
  const missing = fixture.millpond.task('missing')
  assert.equal((await respond(missing.job(newJobId()), '')).status, 404)
  assert.equal((await respond(missing.job('no-uuid'), '')).status, 400)
})
