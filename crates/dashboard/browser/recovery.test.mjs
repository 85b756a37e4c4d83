// What an operator sees when something has gone wrong: missing workers, refused actions, causes and stuck flows.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import {
  click, environment, eventually, jobIn, open, openLive, refreshUntil, sendJobs, shows, startJob, startServer, texts
} from './harness.mjs'

const server = await startServer()

async function withQueue(name, settings = {}) {
  const env = await environment(server, name)
  await env.api('jobQueues?queue_id=q', settings)
  return env
}

test("a missing worker's jobs are released from the job, the workers and the queue, and others keep running", async t => {
  const [env, page, ids] = [await withQueue('release'), await open(t, server), []]
  await sendJobs(env, 'q', Array(5).fill({}))
  for (const host of ['a', 'b', 'c', 'd']) {
    const { id, watch } = await startJob(env, 'q', host)
    await watch(1)
    ids.push(id)
  }
  await eventually('the workers are missing', async () => (await env.api('workers')).workers.every(({ state }) => state === 'missing'))
  ids.push((await env.api('jobQueues/q:fetch', {})).jobs[0].id)
  const active = () => Promise.all(ids.map(async id => (await env.api(`jobQueues/q/jobs/${id}`)).state === 'active'))

  await page.goto(env.at(`/ui/queues/q/jobs/${ids[0]}`))
  await click(page, 'Release', page.locator('.callout'))
  await shows(page, 'Released 1 job.')
  await page.goto(env.at('/ui/workers'))
  await click(page, 'Release 1 job', page.locator('section', { hasText: 'b:7' }))
  assert.deepEqual(await active(), [false, false, true, true, true])
  await page.goto(env.at('/ui/queues/q'))
  await click(page, 'Release 2 jobs')
  await shows(page, 'Released 2 jobs.')
  assert.deepEqual(await active(), [false, false, false, false, true])
})

test('a refused action is explained on its own page, which links to the other job and stays live', async t => {
  const env = await withQueue('refused', { policy: 'exclusive' })
  const [failed, other] = [await jobIn(env, 'q', 'failed'), await jobIn(env, 'q', 'ready')]
  await env.api('jobQueues/q:schedule', { expression: '0 0 29 2 *' })
  const page = await openLive(t, server, env.at('/ui/schedules'))
  const alerts = () => texts(page.getByRole('alert'))
  const refusal = `The action failed: the queue's policy does not allow this job alongside job ${other}. Open that job`
  await click(page, 'Run now')
  assert.deepEqual([await alerts(), new URL(page.url()).pathname], [[refusal], '/ui/schedules'])
  await env.api('jobQueues/q:pauseSchedule', {})
  await refreshUntil(page, 'the schedule is paused', () => page.getByRole('button', { name: 'Resume' }).count())
  assert.deepEqual(await alerts(), [refusal])
  await page.reload()
  assert.deepEqual(await alerts(), [])

  await page.goto(env.at(`/ui/queues/q/jobs/${failed}`))
  await click(page, 'Retry')
  assert.deepEqual([await alerts(), await page.locator('h1').innerText()], [[refusal], failed])
  await click(page, 'Open that job')
  assert.equal(await page.locator('h1').innerText(), other)
})

test('an action on a job that has changed says so, and one whose page is gone shows the error alone', async t => {
  const [env, page] = [await withQueue('late'), await open(t, server, { javaScriptEnabled: false })]
  const id = await jobIn(env, 'q', 'active')
  await page.goto(env.at(`/ui/queues/q/jobs/${id}`))
  await env.api('jobQueues/q:complete', { jobs: [{ id }] })
  await click(page, 'Release')
  await shows(page, 'The action failed: the job is gone, or its state no longer allows this')
  await shows(page, 'Timeline')

  await page.goto(env.at('/ui/queues/q'))
  assert.ok((await page.request.delete(`/v1/${(await env.api('jobQueues/q')).name}`)).ok())
  await click(page, 'Pause')
  await shows(page, 'queue_not_found')
  assert.equal(await page.getByRole('alert').count(), 0)
})

test("a job's page shows the causes of its failure, or why it has no output", async t => {
  const [env, page] = [await withQueue('causes'), await open(t, server)]
  const cause = { name: 'SocketError', message: 'other side closed', code: 'UND_ERR_SOCKET' }
  const output = { name: 'TypeError', message: 'fetch failed', stack: '    at send (mail.js:7)\n'.repeat(200), cause }
  await page.goto(env.at(`/ui/queues/q/jobs/${await jobIn(env, 'q', 'failed', { output })}`))
  assert.match(await page.locator('.timeline pre').innerText(), /\nCaused by: SocketError: other side closed\nCode: UND_ERR_SOCKET$/)

  const id = await jobIn(env, 'q', 'active')
  await env.api('jobQueues/q:complete', { jobs: [{ id, output_error: 'it is <larger> than 1 MiB' }] })
  await page.goto(env.at(`/ui/queues/q/jobs/${id}`))
  await shows(page, 'its output was not stored: it is <larger> than 1 MiB')
})

test('a redriven job offers no retry and is not flagged', async t => {
  const [env, page] = [await withQueue('redriven'), await open(t, server)]
  await env.api('jobQueues?queue_id=source', { dead_letter: 'q' })
  const id = await jobIn(env, 'source', 'failed')
  const flags = async () => {
    await page.goto(env.at('/?search=source'))
    const inOverview = await page.locator('[data-label=Failed] .bad').count()
    await page.goto(env.at('/ui/queues/source'))
    return inOverview + (await page.locator('.tabs .badge, .stats .bad').count())
  }
  assert.equal(await flags(), 3)
  await env.api('jobQueues/q:redrive', {})
  assert.equal(await flags(), 0)
  await page.goto(env.at(`/ui/queues/source/jobs/${id}`))
  await shows(page, 'Open the redriven job')
  assert.equal(await page.locator('[data-key=retry-job]').count(), 0)
})

test('the overview names a job that waits for a cancelled parent', async t => {
  const [env, page, queue] = [await withQueue('orphan'), await open(t, server), 'q']
  const { ids } = await env.api('jobs:flow', { jobs: [{ queue, ref: 'parent' }, { queue, ref: 'child', depends_on: ['parent'] }] })
  await env.api('jobQueues/q:cancel', { jobs: [{ id: ids.parent }] })
  await page.goto(env.at('/?attention=true'))
  for (const text of ['Stalled', ids.child, ids.parent]) await shows(page, text)
  assert.equal(await page.getByRole('link', { name: 'failed job' }).count(), 0)
})
