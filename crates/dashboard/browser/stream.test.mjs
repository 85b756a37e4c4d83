// A job's live stream and its place in line.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { lease } from './calls.mjs'
import { environment, eventually, finishJobs, open, openLive, refreshUntil, sendJobs, shows, startJob, startServer, texts } from './harness.mjs'

const server = await startServer()

async function withJobs(name, count) {
  const env = await environment(server, name)
  await env.api('jobQueues?queue_id=chat', { retry_delay: '0s' })
  const ids = await sendJobs(env, 'chat', Array(count).fill({}))
  return { env, path: env.at(`/ui/queues/chat/jobs/${ids.at(-1)}`) }
}

const emit = (job, ...values) => job.report({ chunks: values.map(data => ({ data })) })
const reads = (page, text) => async () => (await page.locator('#stream').allTextContents())[0] === text

test('a job moves up the line, and its stream survives a refresh, an outage, a retry and a reload', async t => {
  const { env, path } = await withJobs('live', 3)
  const page = await openLive(t, server, path)
  const showsStream = text => refreshUntil(page, `the stream reads ${text}`, reads(page, text))
  await shows(page, '2 jobs ahead of it.')
  await finishJobs(env, 'chat', 'complete', 2)
  await refreshUntil(page, 'it is next', () => page.getByText('It is next in line.').count())

  const first = await startJob(env, 'chat', 'host')
  await emit(first, 'Once', ' upon')
  await showsStream('Once upon')
  assert.equal(await page.locator('[data-key=position]').count(), 0)

  await page.route('**/stream?*', route => route.abort(), { times: 1 })
  const failure = page.waitForEvent('requestfailed')
  await emit(first, ' a')
  await failure
  await emit(first, ' time')
  await showsStream('Once upon a time')

  await env.api('jobQueues/chat:fail', { jobs: [{ id: first.id }] })
  await emit(await startJob(env, 'chat', 'host'), 'Long ago')
  await env.api('jobQueues/chat:complete', { jobs: [{ id: first.id }] })
  await refreshUntil(page, 'it has completed', () => page.locator('.title .completed').count())
  await showsStream('Long ago')
  await page.getByRole('button', { name: 'Live' }).click()
  await page.reload()
  await eventually('the paused page has loaded the stream', reads(page, 'Long ago'))
})

test('markup stays text, numbers stay exact, and a gap is marked', async t => {
  const { env, path } = await withJobs('text', 1)
  const chunks = [{ data: '</div><b' }, { data: '>bold</b> &amp;' }, { data: { '<i>': 'LARGE' } }, { data: null }, { dropped: 2 }]
  const report = JSON.stringify({ ...(await lease(env, 'chat')), number: 1, chunks })
  await env.api('jobQueues/chat:report', report.replace('"LARGE"', '18446744073709551617'))
  const page = await open(t, server)
  await page.goto(path)
  await page.locator('#stream p').waitFor()
  assert.deepEqual(await texts(page.locator('#stream *')), [
    '</div><b>bold</b> &amp;', '{"<i>":18446744073709551617} null', 'Chunks were dropped here.'
  ])
})
