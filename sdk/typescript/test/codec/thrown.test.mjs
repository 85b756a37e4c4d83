// Whatever is thrown, the server can read only the texts of errors, and a client with the codec reads all of it.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { useApps, work } from '../support/apps.mjs'
import { eventually } from '../support/wait.mjs'
import { codecOf, SECRET } from './support.mjs'

const { newApp, newName } = useApps()
const THROWN = {
  'an object without a message': { input: SECRET, status: 400, name: SECRET, [`${SECRET}-id`]: 1 },
  'an object whose message is no text': { message: { input: SECRET }, input: SECRET },
  'an array': [{ message: 'refused', input: SECRET }, SECRET],
  'nested causes': { message: 'outer', cause: { message: 'inner', cause: { input: SECRET } }, errors: [[SECRET]] }
}

for (const [name, thrown] of Object.entries(THROWN)) {
  test(`${name} is encoded when a handler or a step throws it`, async (t) => {
    const app = newApp(t, { codec: codecOf('a') })
    const failures = []
    const onFailure = app.task(newName(), (_, job) => void failures.push(job.failure.error))
    const fail = () => Promise.reject(thrown)
    const task = app.task(newName(), { retryLimit: 0, logFailures: false, onFailure }, (inStep, job) =>
      inStep ? job.step('send', fail) : fail()
    )
    await work(app)
    const plain = newApp(t).jobQueue(task.name)
    for (const inStep of [false, true]) {
      const handle = await task.enqueue(inStep)
      await assert.rejects(handle.result(), { code: 'job_failed' })
      const stored = JSON.stringify([await plain.getJob(handle.id), await plain.steps(handle.id)])
      assert.ok(!stored.includes(SECRET), stored)
      assert.deepEqual((await handle.get()).output, thrown)
      assert.deepEqual(
        (await handle.steps()).map(({ error }) => error),
        inStep ? [thrown] : []
      )
    }
    await eventually('the failure tasks have run', () => failures.length === 2)
    for (const error of failures) assert.ok(JSON.stringify(error).includes(SECRET))
  })
}

test('a step stays failed if the codec cannot encode what it throws', async (t) => {
  const app = newApp(t, { codec: codecOf('a') })
  const task = app.task(newName(), { retryLimit: 0, logFailures: false }, (_, job) =>
    job.step('charge', () => Promise.reject({ status: 'unencodable' }))
  )
  await work(app)
  const handle = await task.enqueue()
  await assert.rejects(handle.result(), { code: 'job_failed' })
  const [step] = await handle.steps()
  const error = { message: 'the codec could not encode the thrown value' }
  assert.deepEqual([step.state, step.error, (await handle.get()).output], ['failed', error, error])
})

test('the output of fail is encoded unless it is a message', async (t) => {
  const queue = newApp(t, { codec: codecOf('a') }).jobQueue(newName())
  const plain = newApp(t).jobQueue(queue.name)
  await queue.ensure()
  for (const output of [...Object.values(THROWN), 'refused']) {
    await queue.send({}, { retryLimit: 0 })
    const [job] = await queue.fetch()
    await queue.fail(job, { output })
    const stored = await plain.getJob(job.id)
    assert.ok(!JSON.stringify(stored).includes(SECRET))
    assert.equal(stored.output === 'refused', output === 'refused')
    assert.deepEqual((await queue.getJob(job.id)).output, output)
  }
})
