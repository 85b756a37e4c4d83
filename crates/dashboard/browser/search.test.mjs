// The search box in the header.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'

import { click, environment, jobIn, listedJobs, open, send, sendJobs, shows, startServer } from './harness.mjs'

const server = await startServer()

async function search(page, text) {
  await page.getByLabel('Search everything').fill(text)
  await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')])
}

async function start(t, name) {
  const [env, page] = [await environment(server, name), await open(t, server)]
  for (const queue of ['reports', 'videos']) await env.api(`jobQueues?queue_id=${queue}`, {})
  await env.api('queues?queue_id=mail', {})
  await page.goto(env.at('/'))
  return { env, page }
}

test('a pasted ID opens its job, message or flow', async t => {
  const { env, page } = await start(t, 'ids')
  const job = await jobIn(env, 'videos', 'completed', { data: 'a job' })
  const [message] = await send(env, 'queues/mail', ['a message'])
  await env.api('topics?topic_id=orders', {})
  const [event] = await send(env, 'topics/orders', ['an event'])
  const { flow_id } = await env.api('jobs:flow', { jobs: [{ queue: 'reports', ref: 'first' }, { queue: 'videos', ref: 'second', depends_on: ['first'] }] })
  for (const [id, path, text] of [
    [` ${job} `, `queues/videos/jobs/${job}`, 'a job'],
    [message, `queues/mail/messages/${message}`, 'a message'],
    [(await env.api(`jobQueues/videos/jobs/${job}`)).message_id, `queues/videos/jobs/${job}`, 'a job'],
    [event, `topics/orders/messages/${event}`, 'an event'],
    [flow_id, `flows/${flow_id}`, 'second'],
    [randomUUID(), 'search', 'Nothing in this environment has this ID.'],
    ['msg_cut', 'search', 'Nothing in this environment has this ID.']
  ]) {
    await search(page, id)
    await shows(page, text)
    assert.equal(new URL(page.url()).pathname, `/ui/${path}`)
  }
  await sendJobs(env, 'reports', [{ id: job }])
  await search(page, job)
  assert.deepEqual(await listedJobs(page.locator('section', { hasText: 'Jobs with this ID' })), [job, job])
})

test('a search finds keys, queue names and text, and reports its coverage', async t => {
  const { env, page } = await start(t, 'text')
  const [keyed] = await sendJobs(env, 'reports', [{ singleton_key: 'customer 7' }, { data: 'hay' }])
  const [needle] = await sendJobs(env, 'videos', [{ data: { title: 'A Needle' } }])
  const [message, other] = await send(env, 'queues/mail', ['NEEDLE', 'hay'])
  await search(page, 'customer 7')
  await shows(page, 'Jobs with this singleton key')
  assert.deepEqual(await listedJobs(page), [keyed])
  await click(page, 'Open in Jobs')
  assert.deepEqual(await listedJobs(page), [keyed])

  await search(page, 'needle')
  assert.deepEqual(await listedJobs(page), [needle])
  for (const text of [message, 'All 3 queues and groups', 'Every job', 'All 3 jobs', '2 of 2 in plain queues']) await shows(page, text)
  assert.equal(await page.getByText(other).count(), 0)
  await search(page, 'absent')
  await shows(page, 'No matches')
  await search(page, 'vid')
  await click(page, 'videos')
  assert.equal(await page.locator('h1').innerText(), 'videos')
})

test('a partial search reports what it covered, and continues with older jobs', async t => {
  const { env, page } = await start(t, 'partial')
  const ids = await sendJobs(env, 'reports', Array(12).fill({ data: 'needle' }))
  await search(page, 'needle')
  assert.match(await page.locator('main').innerText(), /The newest 1[01] of 12 jobs/)
  const first = await listedJobs(page)
  await click(page, 'Continue searching')
  assert.deepEqual([...first, ...(await listedJobs(page))], ids.reverse())
  await shows(page, '2 found. Searched 2 jobs after the previous page; none remain.')
})
