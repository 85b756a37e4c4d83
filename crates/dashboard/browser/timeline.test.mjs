// A job's timeline, its calls, waiting jobs, and the overview's charts.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { lease, suspendInCall } from './calls.mjs'
import {
  click, environment, finishJobs, jobIn, jobWithSteps, listedJobs, open, openLive, refreshUntil, sendJobs, shows, startServer, texts
} from './harness.mjs'

const server = await startServer()

async function withQueues(name) {
  const env = await environment(server, name)
  for (const queue of ['book', 'chapter', 'page']) await env.api(`jobQueues?queue_id=${queue}`, { retry_limit: 0 })
  return env
}

/** Returns the labels of a timeline's rows, with a dot for each level. A job can start without any time in the queue. */
function outline(page) {
  return page.locator('.timeline li:not([data-kind=idle])').evaluateAll(rows =>
    rows.map(row => '.'.repeat(row.dataset.depth) + row.querySelector('.label').textContent.replace(/\s+/g, ' ').trim())
  )
}

test('a tree of calls is on one timeline, with links down and up', async t => {
  const env = await withQueues('tree')
  await sendJobs(env, 'book', [{}])
  const root = await suspendInCall(env, 'book', 'write', [{ queue: 'chapter' }])
  const child = await suspendInCall(env, 'chapter', 'pages', Array(2).fill({ queue: 'page' }))
  await finishJobs(env, 'page', 'complete', 1, 'Once upon a time')
  const page = await openLive(t, server, env.at(`/ui/queues/book/jobs/${root}`))
  const ancestors = ['Attempt 1 Waiting', '.write Waiting', '..chapter Waiting', '...pages Waiting']
  assert.deepEqual(await outline(page), [...ancestors, '....page [0]', '....page [1] Ready'])
  await shows(page, 'Attempts\n1 of 1')

  const result = page.getByText('Once upon a time')
  assert.equal(await result.isVisible(), false)
  await page.getByTitle('page [0]').click()
  const { id } = await lease(env, 'page')
  await refreshUntil(page, 'the grandchild runs', async () => (await outline(page)).includes('....page [1] Active'))
  assert.equal(await result.isVisible(), true)

  for (const [link, expected] of [['Open the job that holds it up', id], [`chapter ${child}`, child], [`book ${root}`, root], ['page [1]', id]]) {
    await click(page, link)
    assert.equal(await page.locator('h1').innerText(), expected)
  }
})

test("a workflow's job shows its version, warnings, refused signals and departure", async t => {
  const env = await withQueues('workflow')
  await sendJobs(env, 'book', [{}])
  const { id, lease_generation } = await lease(env, 'book')
  const workflow = { name: 'book', version: 2 }
  const write = step => env.api('jobQueues/book:step', { steps: [{ id, lease_generation, workflow, name: 'approval', ...step }] })
  await write({ kind: 'wait', order: 0 })
  await env.api(`jobQueues/book/jobs/${id}:signal`, { name: 'approval', data: 'maybe' })
  await write({ number: 0, refuse_signal: 1 })
  await env.api('jobQueues/book:fail', { jobs: [{ id, lease_generation, departed: true, report: { warnings: ['Take <b>care</b>'] } }] })
  const page = await openLive(t, server, env.at(`/ui/queues/book/jobs/${id}`))
  for (const text of ['book, version 2', 'Take <b>care</b>', 'has refused a signal: approval', 'have not repeated its stored steps']) await shows(page, text)
  assert.ok((await outline(page)).some(row => row.endsWith('approval Not received Refused')))
})

test('a large call shows its failed and unfinished children, and pages through the rest', async t => {
  const env = await withQueues('large')
  const page = await open(t, server)
  await sendJobs(env, 'book', [{}])
  const id = await suspendInCall(env, 'book', 'pages', Array(60).fill({ queue: 'page' }))
  await finishJobs(env, 'page', 'complete', 58)
  await finishJobs(env, 'page', 'fail', 1, { message: 'Out of ink' })
  await page.goto(env.at(`/ui/queues/book/jobs/${id}`))
  assert.deepEqual((await outline(page)).slice(-4), ['..page [5]', '..page [58] Failed', '..page [59] Ready', '..52 more jobs'])
  for (const text of ['58 of 60 completed, 1 unsuccessful', 'Out of ink']) await shows(page, text)
  await click(page, '52 more jobs')
  await click(page, 'Next page')
  assert.equal((await outline(page))[0], 'page [50]')
  await click(page, 'Unsuccessful 1')
  assert.deepEqual(await outline(page), ['page [58] Failed'])
  await click(page, id)
  await click(page, 'Time out the call…')
  await click(page, 'Stop waiting')
  assert.equal((await outline(page))[1], '.pages Timed out')
})

test('ending a sleep leaves the wait beside it open', async t => {
  const env = await withQueues('sleep')
  const page = await open(t, server)
  const waits = [{ kind: 'wait', name: 'approval' }, { kind: 'sleep', name: 'reminder', duration: '1d' }]
  const id = await jobWithSteps(env, 'book', waits.map(step => ({ ...step, workflow: { name: 'book', version: 1 } })))
  await page.goto(env.at(`/ui/queues/book/jobs/${id}`))
  await click(page, 'End the sleep…')
  await click(page, 'Stop waiting')
  const { steps } = await env.api(`jobQueues/book/jobs/${id}/steps`)
  assert.deepEqual(steps.map(({ name, state }) => [name, state]), [['approval', 'pending'], ['reminder', 'completed']])
})

test('a retried child offers to retry its callers, and an encoded payload cannot be edited', async t => {
  const env = await withQueues('repair')
  const fail = async queue => env.api(`jobQueues/${queue}:fail`, { jobs: [await lease(env, queue)] })
  await sendJobs(env, 'book', [{}])
  const root = await suspendInCall(env, 'book', 'write', [{ queue: 'chapter' }])
  await suspendInCall(env, 'chapter', 'print', [{ queue: 'page', data: { $encoded: 'secret' } }])
  const [leaf] = (await fail('page')).ids
  for (const queue of ['chapter', 'book']) await fail(queue)
  const page = await open(t, server)
  await page.goto(env.at(`/ui/queues/page/jobs/${leaf}`))
  assert.equal(await page.getByText('Edit and retry').count(), 0)
  await click(page, 'Retry')
  await shows(page, '2 of its callers have failed')
  await click(page, 'Retry its callers')
  assert.equal(await page.locator('h1').innerText(), root)
  assert.equal((await env.api(`jobQueues/book/jobs/${root}`)).state, 'retry')
  await page.goto(env.at(`/ui/actions/edit-and-retry?queue=page&id=${leaf}`))
  await shows(page, 'is encoded')
})

test('steps are drawn to scale under their attempt, and a long series is folded', async t => {
  const env = await withQueues('steps')
  const page = await open(t, server)
  const rows = Array.from({ length: 40 }, (_, index) => ({ name: `row ${index}`, duration: `${index + 1}h` }))
  const id = await jobWithSteps(env, 'book', [...rows, { name: 'print', error: { message: 'Jammed' }, order: 1 }], [40])
  await page.goto(env.at(`/ui/queues/book/jobs/${id}`))
  const labels = await outline(page)
  assert.deepEqual([labels[0], labels[7], ...labels.slice(14)], ['Attempt 1 Failed', '.28 more steps', '.print Failed Retryable'])
  await shows(page, 'Jammed')
  await click(page, '28 more steps')
  const width = async name => Math.round(parseFloat(await page.getByTitle(name).locator('rect').getAttribute('width')))
  assert.deepEqual([await width('row 19'), await width('row 39')], [50, 100])
})

test('waiting jobs are counted, listed and cancelled apart from deferred ones', async t => {
  const env = await withQueues('waiting')
  const page = await open(t, server)
  const signalled = await jobWithSteps(env, 'book', [{ kind: 'wait', name: 'approval' }])
  const sleeping = await jobWithSteps(env, 'book', [{ kind: 'sleep', name: 'embargo', duration: '1d' }])
  await sendJobs(env, 'book', [{}])
  const calling = await suspendInCall(env, 'book', 'write', [{ queue: 'chapter' }])
  const later = await jobIn(env, 'book', 'deferred')
  await page.goto(env.at('/'))
  await shows(page, 'Not yet due\n2')
  await click(page, 'Waiting 2')
  assert.deepEqual(await listedJobs(page), [calling, signalled])
  assert.deepEqual(await texts(page.locator('[data-label="Waits for"]')), ['Call write', 'Signal approval'])
  await click(page, 'Deferred 2')
  assert.deepEqual(await listedJobs(page), [later, sleeping])
  for (const next of ['Waiting 2', 'Waiting 0']) {
    await click(page, 'Cancel all matching…')
    await click(page, 'Cancel matching jobs')
    await shows(page, 'Cancelled 2 jobs')
    await click(page, next)
  }
})

test("the overview charts all its queues, and its first is on a phone's first screen", async t => {
  const env = await withQueues('overview')
  const viewport = { width: 360, height: 640 }
  const page = await open(t, server, { viewport })
  for (const [queue, state] of [['book', 'completed'], ['page', 'completed'], ['page', 'failed']]) await jobIn(env, queue, state)
  await env.api('jobs:supervise', { sample: true })
  await page.goto(env.at('/'))
  const tooltips = (await texts(page.locator('.chart title'))).join()
  const sum = name => [...tooltips.matchAll(RegExp(`${name}: (\\d+)`, 'g'))].reduce((total, [, count]) => total + Number(count), 0)
  assert.deepEqual(['Sent', 'Completed', 'Failed'].map(sum), [3, 2, 1])
  const { y, height } = await page.locator('.overview .why').first().boundingBox()
  assert.ok(y + height <= viewport.height, `its status ends at ${y + height}`)
})
