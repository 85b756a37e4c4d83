// The waits of `checkWaitingJobs`, on a manual clock.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { intercept } from '../dist/http/recording.js'
import { fakeConnection, manualClock } from './support/clock.mjs'

const clock = manualClock()
const workflow = { name: 'checkout', version: 1 }
const steps = [
  { number: 0, kind: 'run', name: 'take-payment', occurrence: 1, state: 'completed', order: 1 },
  { number: 1, kind: 'wait', name: 'shipped', occurrence: 1, state: 'pending', order: 0 }
]

/** Returns the messages of a check of `count` jobs, which must take exactly this long and leave no timer. */
async function checkIn(durationMs, count, handler) {
  const jobs = Array.from({ length: count }, (_, index) => ({ queue: 'checkout', id: `job-${index}`, workflow }))
  const respond = async (_, path) => {
    if (path.endsWith(':sampleWaiting'))
      return { jobs, workflows: [{ ...workflow, waiting_count: count }], missing: [] }
    if (path.endsWith('/steps')) return { steps }
    return { ...jobs.find(({ id }) => path.endsWith(id)), state: 'created', retry_limit: 3, expire_in: '900s' }
  }
  const app = Millpond.over(fakeConnection((method, path) => intercept(method, path) ?? respond(method, path)))
  app.workflow('checkout', (input, job) => handler(input, job, app))
  let report
  void app.checkWaitingJobs().then((result) => (report = result))
  await clock.advance(durationMs - 1)
  assert.equal(report, undefined)
  await clock.advance(2)
  assert.equal(clock.idleMs(), Infinity)
  return report.problems.map(({ kind, message }) => `${kind} ${message}`)
}

test('200 departing jobs take one grace period in all', async () => {
  const ran = []
  assert.deepEqual(await checkIn(10_000, 200, (_, job) => job.step('charge', () => ran.push(job.id))), [
    'departure checkout: 200 jobs stored "take-payment", which this code never asks for'
  ])
  assert.deepEqual(ran, [])
})

test('a departure quotes the error that the handler threw instead', async () => {
  const [message] = await checkIn(10_000, 1, () => Promise.reject(new Error('no DATABASE_URL')))
  assert.match(message, /never asks for: the handler threw \(no DATABASE_URL\)$/)
})

test('a departure that can come from the response to a dropped write is unreadable', async () => {
  const [message] = await checkIn(10_000, 1, async (_, job, app) => {
    if ((await app.jobQueue('mail').purge()) >= 0) await job.step('take-payment', () => {})
  })
  assert.match(message, /^unreadable .* POST \/jobQueues\/mail:purge, .*make that call inside a step$/)
})

test('a dropped send, signal or pause does not hide a departure', async () => {
  const [message] = await checkIn(10_000, 1, async (_, job, app) => {
    const mail = app.jobQueue('mail')
    await Promise.all([mail.send({}), mail.sendSignal(job.id, 'sent'), mail.pause(), mail.resume()])
  })
  assert.match(message, /^departure /)
})

test('a handler that hangs outside its steps is reported after a minute', async () => {
  const [message] = await checkIn(60_000, 1, (_, job) =>
    job.step('take-payment', () => {}).then(() => new Promise(() => {}))
  )
  assert.match(
    message,
    /^unreadable checkout: 1 job could not be read or replayed: the replay has taken over 60000 ms$/
  )
})
