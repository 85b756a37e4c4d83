// When a running job asks the server to wake it, and when it polls.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MillpondError, TerminalError } from 'millpond'

import { child, MemoryJob } from './support/memory-job.mjs'

const never = () => new Promise(() => {})

/** Starts a job that waits for these signals beside a running step. Returns the names that it has received. */
async function startBusy(world, names) {
  const received = []
  const receive = (job, name) => job.receiveSignal(name).then(() => received.push(name))
  world.start((job) => Promise.all([job.step('busy', never), ...names.map((name) => receive(job, name))]))
  await world.advance(0)
  return received
}

test('a busy job gets a signal at once, and does not poll for it', async () => {
  const world = new MemoryJob()
  const received = await startBusy(world, ['a', 'b'])
  const writeCount = world.count('step')
  await world.advance(25_500)
  assert.deepEqual([world.count('step'), world.count('step_wait')], [writeCount, 3])
  for (const name of ['b', 'a']) {
    world.server.signal(name)
    await world.advance(0)
    assert.equal(received.at(-1), name)
  }
})

test('a step that starts after a wait is stored has a step wait sent for it', async () => {
  const world = new MemoryJob()
  world.start(async (job) => {
    const waiting = job.receiveSignal('go')
    await job.step('first', () => {})
    await job.race([waiting, job.step('busy', never)])
  })
  await world.advance(0)
  world.server.signal('go')
  await world.advance(0)
  assert.equal(world.server.state, 'completed')
})

test('30 calls in sequence beside a running step take only the time of their children', async () => {
  const world = new MemoryJob()
  const results = []
  world.start(async (job) => {
    void job.step('busy', never)
    for (let index = 0; index < 30; index++) results.push(await job.call(`call-${index}`, child(index, 10)))
  })
  await world.advance(300)
  assert.equal(results.length, 30)
})

test('a new wait joins the step wait', async () => {
  const world = new MemoryJob()
  world.start(async (job) => {
    void job.step('busy', never)
    void job.receiveSignal('early')
    await world.pause(100)
    await job.receiveSignal('late')
  })
  await world.advance(100)
  const stepWaits = world.requests.filter(({ route }) => route === 'step_wait')
  assert.deepEqual(
    stepWaits.map(({ body }) => body.steps.map(({ name }) => name).join()),
    ['early', 'early,late']
  )
})

test('a job that is suspended at once sends no step wait', async () => {
  const world = new MemoryJob()
  world.before = (route) => route === 'call' && world.pause(10)
  world.start((job) => Promise.all([job.receiveSignal('go'), job.call('slow', child('slow', 500))]))
  await world.advance(10)
  assert.deepEqual([world.server.state, world.count('step_wait')], ['suspended', 0])
})

test('the waits beyond the first 100 are polled', async () => {
  const world = new MemoryJob()
  const names = Array.from({ length: 101 }, (_, index) => `wait-${index}`)
  const received = await startBusy(world, names)
  assert.equal(world.requests.findLast(({ route }) => route === 'step_wait').body.steps.length, 100)
  world.server.signal('wait-100')
  await world.advance(1000)
  assert.deepEqual(received, ['wait-100'])
})

const refusing = (code, field) => () => Promise.reject(new MillpondError(code, code, { field, status: 400 }))
const USELESS = {
  'returns early': [() => {}, 4],
  fails: [refusing('unexpected_response'), 4],
  'is unknown to the server': [refusing('unknown_field', 'wait'), 1]
}

for (const [fault, [untilDue, stepWaitCount]] of Object.entries(USELESS)) {
  test(`a job polls once a second if its step wait ${fault}`, async () => {
    const world = new MemoryJob()
    world.untilDue = untilDue
    const received = await startBusy(world, ['go'])
    const writeCount = world.count('step')
    await world.advance(3500)
    assert.deepEqual([world.count('step') - writeCount, world.count('step_wait')], [3, stepWaitCount])
    world.server.signal('go')
    await world.advance(500)
    assert.deepEqual(received, ['go'])
  })
}

test('a client whose step wait is declined polls for a minute, and then tries again', async () => {
  const world = new MemoryJob()
  world.declinesWaits = true
  await startBusy(world, ['go'])
  const writeCount = world.count('step')
  await world.advance(59_500)
  assert.deepEqual([world.count('step') - writeCount, world.count('step_wait')], [59, 1])
  await world.advance(2000)
  assert.equal(world.count('step_wait'), 2)
})

test('a step wait that gets no response is cancelled when the job is settled', async () => {
  const world = new MemoryJob()
  world.untilDue = never
  world.start((job) => job.race([job.receiveSignal('go'), job.step('wins', () => world.pause(100))]))
  await world.advance(50)
  const { signal } = world.requests.find(({ route }) => route === 'step_wait')
  assert.equal(signal.aborted, false)
  await world.advance(50)
  assert.deepEqual([world.server.state, signal.aborted], ['completed', true])
})

/** Starts jobs beside `first` that hold the other 31 step waits of its client, and returns one more job. */
async function fillClient(first) {
  for (let count = 1; count < 32; count++) await startBusy(new MemoryJob(first), ['go'])
  return new MemoryJob(first)
}

test('32 jobs of a client have a step wait, and another polls once a second', async () => {
  const first = new MemoryJob()
  const surplus = await fillClient(first)
  await startBusy(first, ['go'])
  const received = await startBusy(surplus, ['go'])
  const writeCounts = [first.count('step'), surplus.count('step')]
  await first.advance(3500)
  assert.deepEqual([first.count('step') - writeCounts[0], first.count('step_wait')], [0, 1])
  assert.deepEqual([surplus.count('step') - writeCounts[1], surplus.count('step_wait')], [3, 0])
  surplus.server.signal('go')
  await first.advance(500)
  assert.deepEqual(received, ['go'])
})

test('a job of a full client replaces its own step wait, and keeps its place', async () => {
  const first = new MemoryJob()
  const surplus = await fillClient(first)
  first.start(async (job) => {
    void job.step('busy', never)
    void job.receiveSignal('early')
    await first.pause(100)
    await job.receiveSignal('late')
  })
  await first.advance(0)
  await startBusy(surplus, ['go'])
  await first.advance(2500)
  assert.deepEqual([first.count('step_wait'), surplus.count('step_wait')], [2, 0])
})

const ENDS = {
  'its signal arrives': (world) => world.server.signal('go'),
  'its job completes': (_, step) => step.resolve(),
  'its job fails': (_, step) => step.reject(new TerminalError('no')),
  'its request fails': (_, __, request) => request.reject(new MillpondError('connection_lost', 'lost'))
}

for (const [cause, end] of Object.entries(ENDS)) {
  test(`a step wait makes room for another job's when ${cause}`, async () => {
    const first = new MemoryJob()
    const surplus = await fillClient(first)
    const [step, request] = [Promise.withResolvers(), Promise.withResolvers()]
    first.untilDue = (body) => Promise.race([first.server.untilDue(body), request.promise])
    first.start((job) => {
      void job.receiveSignal('go')
      return job.step('busy', () => step.promise)
    })
    await first.advance(0)
    await startBusy(surplus, ['go'])
    assert.deepEqual([first.count('step_wait'), surplus.count('step_wait')], [1, 0])
    end(first, step, request)
    await first.advance(2000)
    assert.equal(surplus.count('step_wait'), 1)
  })
}
