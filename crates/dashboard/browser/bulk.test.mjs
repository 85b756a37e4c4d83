// Groups, batches, large flows, and actions on more jobs than one request changes.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { click, environment, finishJobs, listedJobs, navigate, open, sendBatch, sendJobs, shows, startServer, texts } from './harness.mjs'

const server = await startServer()

async function start(t, name, options) {
  const env = await environment(server, name)
  await env.api('jobQueues?queue_id=q', { retry_limit: 0, ...options })
  return [env, await open(t, server)]
}

test('groups are listed by backlog, and lead to their jobs', async t => {
  const [env, page] = await start(t, 'groups', { fair: true, tier_weights: { 'a, b': 3 } })
  const small = await sendJobs(env, 'q', Array(2).fill({ group: { id: 'a&b/c ' } }))
  await sendJobs(env, 'q', Array(3).fill({ group: { id: 'large' } }))
  await env.api('jobQueues/q:fetch', {})
  await page.goto(env.at('/ui/queues/q/settings'))
  await shows(page, 'tier_weights.a, b\n3')
  await click(page, 'Edit…')
  assert.equal(await page.getByLabel('Tier weights').inputValue(), '{"a, b":3}')
  await page.getByLabel('Tier weights').clear()
  await click(page, 'Save settings')
  assert.equal((await env.api('jobQueues/q')).spec.tier_weights, undefined)

  await click(page, 'Groups')
  assert.deepEqual(await texts(page.locator('td:not(:last-child)')), ['large', '75%', '3', '3', '0', 'a&b/c', '25%', '1', '1', '1'])
  await click(page, 'a&b/c')
  assert.deepEqual(await listedJobs(page), small.toReversed())
  await click(page, 'Ready 4')
  await click(page, 'Filter')
  assert.deepEqual(await listedJobs(page), [small[1]])
})

test('a batch shows its progress and its members by state, and its jobs link to it', async t => {
  const [env, page] = await start(t, 'batch')
  const { id, members } = await sendBatch(env, 'q', 55, { name: 'import' })
  await sendJobs(env, 'q', [{}])
  await finishJobs(env, 'q', 'fail', 1, { message: 'Bad row' })
  await finishJobs(env, 'q', 'complete', 2)
  await page.goto(env.at('/'))
  await navigate(page, 'Batches')
  assert.deepEqual((await texts(page.locator('td'))).slice(1, 5), ['3 of 55 finished', '1', 'Running', 'q Blocked'])
  await click(page, 'q')
  await click(page, 'Open the batch')
  await click(page, 'Pending 52')
  await click(page, 'Older jobs')
  assert.deepEqual(await listedJobs(page), [members[4], members[3]])
  await click(page, 'Cancel all matching…')
  await shows(page, 'This affects 52 jobs.')

  await page.goto(env.at(`/ui/search?q=${id}`))
  await click(page, 'Failed 1')
  await shows(page, 'Bad row')
  await click(page, `q ${members[0]}`)
  await click(page, id)
  assert.equal(await page.locator('h1').innerText(), 'import')
})

test('a flow of 1,000 jobs is paged, with its failures first', async t => {
  const [env, page] = await start(t, 'flow')
  const parents = Array.from({ length: 999 }, (_, index) => ({ queue: 'q', ref: `${index}` }))
  const { flow_id } = await env.api('jobs:flow', { jobs: [...parents, { queue: 'q', ref: 'last', depends_on: ['60'] }] })
  await finishJobs(env, 'q', 'complete', 60)
  await finishJobs(env, 'q', 'fail', 1, { message: 'Bad row' })
  const names = () => texts(page.locator('td.main a'))
  const refs = (from, to) => parents.slice(from, to).map(job => job.ref)
  await page.goto(env.at('/ui/flows'))
  await shows(page, '61 of 1,000 finished')
  await click(page, `last ${flow_id}`)
  for (const text of ['61 of 1,000 finished', 'Bad row']) await shows(page, text)
  assert.deepEqual(await names(), refs(60, 110))
  await click(page, 'Completed 60')
  await click(page, 'Next page')
  assert.deepEqual(await names(), refs(50, 60))
})

test('an action on a filter covers every page, and is refused without its filter', async t => {
  const [env, page] = await start(t, 'filter')
  for (const [id, count] of [['large', 1000], ['small', 1], ['large', 10]]) await sendJobs(env, 'q', Array(count).fill({ group: { id } }))
  for (const [action, form] of [['cancel-flow', { flow_id: '' }], ['cancel-matching', { queue: 'q' }], ['retry-matching', { state: 'ready' }]]) {
    const response = await page.request.post(env.at(`/ui/actions/${action}`), { form, headers: { origin: server.url } })
    assert.equal(response.status(), 400, action)
  }
  for (const [action, filter, others] of [
    ['cancel-matching', 'group_id', { state: 'ready' }],
    ['retry-matching', 'queue', { state: 'failed' }],
    ['delete-failures', 'error_id', { resource: 'queues/q' }]
  ]) {
    const form = { ...others, [filter]: '' }
    const response = await page.request.post(env.at(`/ui/actions/${action}`), { form, headers: { origin: server.url } })
    assert.equal(response.status(), 400, action)
    assert.match(await response.text(), new RegExp(`${filter} is empty`, 'i'))
  }
  // The address to which an action redirects at its time limit.
  await page.goto(env.at('/ui/actions/cancel-matching?state=active&page_token=next&done=cancel-matching&count=7'))
  for (const text of ['Cancelled 7 jobs.', 'time limit before the end']) await shows(page, text)
  assert.equal(await page.locator('[name=page_token]').inputValue(), 'next')

  for (const [query, count] of [['state=ready', '1,011'], ['group=large', 'at least 1,000']]) {
    await page.goto(env.at(`/ui/jobs?${query}`))
    await click(page, 'Cancel all matching…')
    for (const text of [`This affects ${count} jobs.`, 'All queues']) await shows(page, text)
  }
  // A slow machine can reach the time limit.
  while (page.url().includes('/actions/')) await click(page, 'Cancel matching jobs')
  const { status } = await env.api('jobQueues/q')
  assert.deepEqual([status.cancelled_count, status.ready_count], [1010, 1])
})
