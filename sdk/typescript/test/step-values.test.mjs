// The inputs, results and keys that a job keeps from one run to the next.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { z } from 'zod'

import { changesOf, restore, snapshot } from '../dist/worker/steps/snapshot.js'
import { AT_ONCE, declare, drained, enqueue, failing, HOUR, server } from './support/step-tasks.mjs'

test('a snapshot restores any JSON with dates from its changes', async () => {
  const values = [fc.constantFrom(undefined, null, NaN, 1, 1n, true, '$=', '$u', 'a'), fc.date({ noInvalidDate: true })]
  const any = fc.anything({ values, key: fc.constantFrom('a', '0', 'length', '__proto__'), maxDepth: 3 })
  const viaJson = (value) => JSON.parse(JSON.stringify(value))
  const property = fc.property(any, any, (value, original) => {
    for (const base of [original, value])
      assert.deepEqual(restore(viaJson(changesOf(snapshot(value), snapshot(base))), base), value)
  })
  await fc.assert(property, { seed: 1, numRuns: 1000 })
  assert.equal(snapshot({ url: new URL('https://example.com') }), undefined)
})

test('the input and a signal pass their schemas once, even if the handler changes them', async () => {
  let isValid = true
  const schema = z
    .object({ id: z.string().default(randomUUID), at: z.coerce.date(), items: z.array(z.number()) })
    .refine(() => isValid)
  const [inputs, signals] = [[], []]
  const first = failing(1)
  const handler = async (input, job) => {
    inputs.push([input.id, input.at, input.items.shift()])
    await job.step('first', first)
    signals.push(await job.receiveSignal('go', { schema }))
    await job.sleepFor('rest', HOUR)
  }
  const data = { at: new Date(5), items: [1, 2] }
  const handle = await declare(handler, { schema, ...AT_ONCE }).enqueue(data)
  await handle.sendSignal('go', data)
  await server.skipSleep(handle)
  isValid = false
  assert.equal((await drained(handle)).state, 'completed')
  assert.deepEqual([inputs, signals[1]], [Array(3).fill([inputs[0][0], data.at, 1]), signals[0]])
})

test('a result that JSON empties can be ignored, but reading what it lost fails by name in every run', async () => {
  const cases = [
    [new Response(), (result) => result.ok, /result\.ok was read, but the JSON of Response/],
    [{ files: [new Blob([])] }, (result) => result.files[0].text(), /result\.files\.0\.text .* Blob/],
    [new ArrayBuffer(2 ** 20), (result) => result.byteLength, /byteLength .* ArrayBuffer/],
    [new RangeError('lost'), (result) => result.message, /message .* RangeError/]
  ]
  for (const [value, read, message] of cases) {
    const handle = await enqueue(async (job) => {
      const result = await job.step('call', () => value)
      await job.sleepFor('rest', HOUR)
      return read(result)
    })
    await server.skipSleep(handle)
    assert.match((await drained(handle)).output.message, message)
    await assert.rejects(declare((_, job) => job.step('call', () => value).then(read)).run(), message)
  }
})

test("the keys of two tasks differ for one job ID, and a key serves as a job's ID", async () => {
  const id = randomUUID()
  const child = declare(() => 'sent')
  const send = (_, job) => job.step('mail', ({ idempotencyKey }) => child.enqueue(null, { id: idempotencyKey }))
  for (const task of [declare(send), declare(send)]) {
    const { output } = await drained(await task.enqueue(null, { id }))
    assert.deepEqual([output.created, (await drained(child.job(output.id))).output], [true, 'sent'])
  }
})

test("a validator's own error can be caught, and a retry gets the same signal", async () => {
  const caught = []
  const schema = { '~standard': { validate: failing(1, (value) => ({ value })) } }
  const handler = (job) =>
    job.receiveSignal('go', { schema }).catch((error) => caught.push(error.message) && Promise.reject(error))
  const handle = await enqueue(handler, AT_ONCE)
  await handle.sendSignal('go', 7)
  assert.deepEqual([(await drained(handle)).output, caught], [7, ['busy']])
})
