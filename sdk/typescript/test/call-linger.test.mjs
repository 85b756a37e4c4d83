// When a job with a long journal waits for a call before it is suspended.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MillpondError } from 'millpond'

import { child, MemoryJob } from './support/memory-job.mjs'

const LOAD_MS = 20

/** Stores `stepCount` steps, and starts a run that takes `LOAD_MS` to load them and then goes on with `rest`. */
async function resume(rest, { stepCount = 32, timeoutMs, world = new MemoryJob() } = {}) {
  const handler = async (job) => {
    for (let index = 1; index < stepCount; index++) await job.step(`step-${index}`, () => {})
    await job.receiveSignal('resume')
    return rest(job)
  }
  world.start(handler)
  while (world.server.state === 'active') await world.advance(0)
  world.server.signal('resume')
  world.before = (route) => route === 'steps' && world.pause(LOAD_MS)
  world.start(handler, timeoutMs)
  await world.advance(LOAD_MS)
  return world
}

const callOf = (ms) => (job) => job.call('only', child('only', ms))

test('a call that ends within twice the time of the replay needs no suspension', async () => {
  const world = await resume(callOf(2 * LOAD_MS - 1))
  await world.advance(2 * LOAD_MS - 1)
  assert.equal(world.server.state, 'completed')
})

test('a slower call suspends the job after that time', async () => {
  const world = await resume(callOf(500))
  await world.advance(2 * LOAD_MS - 1)
  assert.equal(world.server.state, 'active')
  await world.advance(1)
  assert.equal(world.server.state, 'suspended')
})

for (const [timeoutMs, windowMs] of [
  [900_000, 1000],
  [2000, 200]
]) {
  test(`a run with a timeout of ${timeoutMs} ms waits for calls during its first ${windowMs} ms`, async () => {
    const calls = async (job) => {
      for (let index = 0; ; index++) await job.call(`call-${index}`, child(index, 33))
    }
    const world = await resume(calls, { timeoutMs })
    await world.advance(windowMs - LOAD_MS - 1)
    assert.equal(world.server.state, 'active')
    await world.advance(1)
    assert.equal(world.server.state, 'suspended')
  })
}

test('a job with 31 steps, or one that waits for something else, is suspended at once', async () => {
  for (const [rest, stepCount] of [
    [callOf(10), 31],
    [(job) => job.sleepFor('nap', 10), 32]
  ]) {
    const world = await resume(rest, { stepCount })
    assert.deepEqual([world.server.state, world.count('step_wait')], ['suspended', 0])
  }
})

test('a stopping worker does not wait', async () => {
  const world = new MemoryJob()
  const stopAndCall = (job) => {
    world.loop.stopProgress = () => 0
    return callOf(10)(job)
  }
  await resume(stopAndCall, { world })
  assert.deepEqual([world.server.state, world.count('step_wait')], ['suspended', 0])
})

test('the wait ends when an older server refuses the step wait', async () => {
  const world = new MemoryJob()
  world.untilDue = () => Promise.reject(new MillpondError('unknown_field', 'wait', { field: 'wait', status: 400 }))
  await resume(callOf(10), { world })
  assert.deepEqual([world.server.state, world.count('step_wait')], ['suspended', 1])
})

test('a job does not wait while its client has no room for a step wait', async () => {
  const world = new MemoryJob()
  for (let count = 0; count < 32; count++)
    new MemoryJob(world).start((job) =>
      Promise.all([job.step('busy', () => world.pause(5000)), job.receiveSignal('go')])
    )
  await resume(callOf(10), { world })
  assert.deepEqual([world.server.state, world.count('step_wait')], ['suspended', 0])
})
