// What a task's replay keeps of results and errors, and the mistakes that it can only warn about.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { declare, drained, enqueue, finished, HOUR, logOf, server } from './support/step-tasks.mjs'

const named = (name) => Object.defineProperty(class extends Error {}, 'name', { value: name })

/** Throws `error` in a step, and returns the job once a later run has passed its replay to `use`. */
async function replayed(error, use, { before, after = before } = {}) {
  const handler = (_, job) =>
    job.step('card', () => Promise.reject(error)).catch((caught) => job.sleepFor('pause', HOUR).then(() => use(caught)))
  const task = declare((...given) => handler(...given), before)
  const handle = await task.enqueue()
  await server.skipSleep(handle)
  server.client.task(task.name, { logFailures: false, ...after }, (...given) => handler(...given))
  return finished(handle)
}

test("a replayed error has its whole lists and its markers, and its credentials' placeholders warn", async () => {
  const mark = Symbol.for('models.error')
  const rows = Array.from({ length: 2500 }, (_, id) => ({ id, text: 'a row of some length' }))
  const error = Object.assign(new Error('no'), { rows, [mark]: true, details: { code: 7 }, password: 'hunter2' })
  const { output, warnings } = await replayed(error, (each) => [each.rows, each[mark], each.details, each.password])
  assert.deepEqual(output, [rows, true, { code: 7 }, '[redacted]'])
  assert.match(warnings.join(), /the field password of the stored error of step "card" is redacted.*workflow/)
})

test('a key restores a class that a minifier has renamed', async () => {
  const [old, Declined, Fraud] = [named('e'), named('n'), named('e')]
  const options = { before: { errors: { Declined: old } }, after: { errors: { Declined, Fraud } } }
  const { output } = await replayed(new old(), (error) => [error instanceof Fraud, error instanceof Declined], options)
  assert.deepEqual(output, [false, true])
})

test('a test against a name that two classes share fails the job', async () => {
  const [old, Fraud] = [named('e'), named('e')]
  for (const options of [
    { before: { errors: [old, Fraud] } },
    { before: { errors: [old, named('s')] }, after: { errors: [named('n'), Fraud] } }
  ]) {
    const { state, output } = await replayed(new old(), (error) => error instanceof Fraud, options)
    assert.equal(state, 'failed')
    assert.match(output.message, /^step "card": .* the class e, a name that two classes share; give each a key/)
  }
})

test('a list of classes can grow, shrink and change its order', async () => {
  const [a, b, c] = [named('Legacy'), named('Declined'), named('Blocked')]
  for (const errors of [[b], [b, a], [b, c], [c, a, b]]) {
    const options = { before: { errors: [a, b] }, after: { errors } }
    assert.equal((await replayed(new b(), (error) => error instanceof b, options)).output, true)
  }
})

test('a step returns the bytes of an ArrayBuffer, and one that is too large can only be ignored', async () => {
  const handle = await enqueue(async (job) => {
    const { file } = await job.step('nested', () => ({ file: new Uint8Array([1, 2]).buffer }))
    const whole = await job.step('whole', () => new Uint8Array([3]).buffer)
    for (let part = 0; part < 30; part++) await job.step(`part-${part}`, () => new ArrayBuffer(700_000))
    await job.sleepFor('pause', HOUR)
    return [...new Uint8Array(file), ...new Uint8Array(whole)]
  })
  await server.skipSleep(handle)
  assert.deepEqual((await finished(handle)).output, [1, 2, 3])
  const large = await enqueue(
    async (job) => new Uint8Array(await job.step('large', () => new ArrayBuffer(2 ** 21))).length
  )
  assert.match((await finished(large)).output.message, /result.length was read/)
})

test('a job keeps the warning that its only child has changed', async () => {
  let item = 0
  const child = declare((input) => input)
  const handle = await enqueue((job) => job.call('mail', child.prepare(++item)))
  await server.drain()
  const { output, warnings } = await finished(handle)
  assert.equal(output, 1)
  assert.match(warnings.join(), /^call "mail" has other children than in an earlier run.*workflow/)
})

test('a job keeps the warning that a step was renamed, and has none for one that was removed', async () => {
  for (const [renamed, expected] of [
    ['bill-card', /^an earlier run stored step "take-payment".*workflow/],
    [undefined, /^$/]
  ]) {
    let name = 'take-payment'
    const handle = await enqueue(async (job) => {
      if (name) await job.step(name, () => {})
      await job.receiveSignal('packed')
    })
    await drained(handle)
    name = renamed
    await handle.sendSignal('packed')
    assert.match((await finished(handle)).warnings?.join() ?? '', expected)
    assert.match((await logOf(handle)).replace('warning: ', ''), expected)
  }
})
