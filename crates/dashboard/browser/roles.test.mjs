// Keys with a role, queue patterns and hidden payloads.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import {
  ADMIN_KEY, click, failingQueue, finishJobs, jobIn, jobWithSteps, open, send, sendBatch, shows, signIn, startJob, startServer
} from './harness.mjs'
import { outage } from './limit-cases.mjs'

const SECRET = 'confidential'
const server = await startServer(ADMIN_KEY)
const { api } = server
const queue = 'ocr-jobs'
await api('jobQueues?queue_id=other', {})
await api(`jobQueues?queue_id=${queue}`, { dead_letter: 'other' })
const completed = await jobIn(server, queue, 'completed', { data: SECRET, output: SECRET })
const failed = await jobIn(server, queue, 'failed', { data: SECRET, output: { message: SECRET } })
await jobWithSteps(server, queue, [{ name: 'load', result: SECRET }, { name: 'approval', kind: 'wait' }])
await api('jobs:flow', { jobs: [{ queue: 'other', ref: 'a', priority: 1 }, { queue, ref: 'b', data: SECRET, depends_on: ['a'] }] })
await finishJobs(server, 'other', 'complete', 1, SECRET)
await (await startJob(server, queue, 'web')).report({ progress: SECRET, logs: [SECRET], chunks: [{ data: SECRET }] })
await sendBatch(server, queue, 1)
await sendBatch(server, queue, 1, { final_job: { queue: 'other' } })
await api(`jobQueues/${queue}:schedule`, { expression: '0 0 29 2 *', job: { data: SECRET } })
await failingQueue(server, 'ocr-mail', [SECRET])
await api('topics?topic_id=orders', {})
await api('topics/orders/groups?group_id=billing', {})
for (const path of ['queues/ocr-mail', 'topics/orders']) await send(server, path, [SECRET])

async function signedIn(t, grant) {
  const page = await open(t, server)
  await signIn(page, (await api('keys', grant)).secret)
  return page
}

/** Follows every link, checks that it opens and has no secret, and returns the actions that the pages offer. */
async function crawl(page) {
  const pages = new Map([['/', '/'], ['/ui/search', '/ui/search?q=ocr']])
  const actions = new Set()
  for (const address of pages.values()) {
    const response = await page.request.get(address)
    const html = (await response.text()).replaceAll('&#x2f;', '/').replaceAll('&amp;', '&')
    assert.equal(response.status(), 200, address)
    assert.ok(!html.toLowerCase().includes(SECRET), address)
    for (const [, name] of html.matchAll(/"\/ui\/actions\/([a-z-]+)/g)) actions.add(name)
    for (const [, link] of html.matchAll(/<a [^>]*href="(\/[^"]*)"/g)) {
      const { pathname, searchParams } = new URL(link, server.url)
      const state = pathname === '/ui/jobs' ? searchParams.get('state') : null
      const name = pathname + (state ?? searchParams.get('error_id') ?? '')
      if (!pages.has(name)) pages.set(name, link)
    }
  }
  assert.ok(pages.has(`/ui/queues/${queue}/jobs/${failed}`))
  return [...actions].sort()
}

test('a viewer without payloads is offered no action, and no page has a secret', async t => {
  const page = await signedIn(t, { role: 'viewer', no_payloads: true })
  assert.deepEqual(await crawl(page), [])
  const job = `/ui/queues/${queue}/jobs/${completed}`
  await page.goto(job)
  assert.equal(await page.getByText('Hidden from this key').count(), 2)
  assert.equal(await page.locator('[data-key=output-error]').count(), 0)
  for (const path of [`${job}/data`, `${job}/output`, '/ui/queues/ocr-mail/messages?search=a']) {
    assert.equal((await page.request.get(path)).status(), 403, path)
  }
})

test('an operator of some queues is offered only the links and actions that work', async t => {
  const page = await signedIn(t, { role: 'operator', queues: ['ocr-*'], no_payloads: true })
  assert.match(await page.locator('header').innerText(), /operator on ocr-\*, without payloads/)
  const actions = await crawl(page)
  assert.deepEqual(actions.filter(name => /^(create|delete|purge|edit|send|copy)/.test(name)), [])
  for (const name of ['cancel-jobs', 'pause', 'redrive-jobs', 'retry-failures', 'signal-job']) assert.ok(actions.includes(name), name)
  await page.goto(`/ui/queues/${queue}/jobs/${failed}`)
  await click(page, 'Retry')
  await shows(page, 'Retried 1 job.')
  await click(page, 'Sign out')
  await signIn(page, (await api('keys', { role: 'sender' })).secret)
  await shows(page, 'needs viewer or operator')
})

test('holds and breakers have buttons only for the keys that can clear them', async t => {
  const [id] = await outage(server, 'summaries', SECRET)
  await api('jobQueues/summaries:hold', { delay: '1h', limit: true })
  const operator = { role: 'operator', queues: ['summaries'] }
  for (const [grant, buttons, seesLimit] of [
    [{ role: 'viewer', no_payloads: true }, [], true],
    [operator, ['Close breaker'], false],
    [{ ...operator, limits: ['mod*'] }, ['Close breaker', 'Clear hold'], true]
  ]) {
    const page = await open(t, server)
    await signIn(page, (await api('keys', grant)).secret, '/ui/queues/summaries')
    const text = await page.locator('main').innerText()
    assert.deepEqual(await page.locator('main .card button').allTextContents(), buttons)
    const shown = ['Limit model', '3,000 of 9,000', SECRET].map(part => text.includes(part))
    assert.deepEqual(shown, [true, seesLimit, !grant.no_payloads])
    assert.match(await (await page.request.get(`/ui/queues/summaries/jobs/${id}`)).text(), /Cost<.dt><dd>1,500/)
  }
})
