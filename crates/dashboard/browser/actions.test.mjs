// What users do: triage failures, run each action, search, and keep a live page open.
/* global getSelection, getComputedStyle */

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { click, counts, failingQueue, navigate, open, openLive, refreshUntil, send, shows, startServer } from './harness.mjs'

const server = await startServer()
const { api } = server

/** Follows a link to a form, fills in its fields by name, and submits it. */
async function submit(page, link, fields = {}) {
  if (link.startsWith('More > ')) await page.getByText('More', { exact: true }).click()
  await click(page, link.replace('More > ', ''))
  for (const [name, value] of Object.entries(fields)) await page.locator(`main [name=${name}]`).fill(value)
  await Promise.all([page.waitForEvent('load'), page.locator('main button').click()])
}

test('from the overview to an error, whose group is retried and drains', async t => {
  const timeouts = [1001, 1002, 1003].map(order => `Timeout for order ${order}\n    at charge (pay.js:12)`)
  await failingQueue(server, 'payments', [...timeouts, 'Card declined'])
  const page = await openLive(t, server, '/')
  await click(page, '4 failures in payments')
  await Promise.all([page.waitForEvent('load'), page.getByRole('link', { name: 'Timeout for order' }).click()])
  await shows(page, 'at charge (pay.js:12)')
  await click(page, 'Retry 3')
  await shows(page, 'Retried 3 failures.')
  await click(page, 'Activity')
  const stat = name => page.locator('.stats a', { hasText: name }).locator('b').innerText()
  assert.deepEqual([await stat('Ready'), await stat('Dead letters')], ['3', '1'])

  const { messages } = await api('queues/payments:lease', { max_messages: 10 })
  await api('queues/payments:ack', { leases: messages.map(message => message.lease) })
  await refreshUntil(page, 'the page shows an empty queue', async () => (await stat('Ready')) + (await stat('In flight')) === '00')
  assert.deepEqual(await counts(server, 'queues/payments'), [0, 1])
})

test('a refresh keeps focus, typed text, an open menu and a selection', async t => {
  await api('queues?queue_id=live', {})
  const page = await openLive(t, server, '/ui/queues/live/messages')
  const rows = page.locator('tbody tr')
  await page.getByText('More', { exact: true }).click()
  await page.keyboard.press('/')
  assert.equal(await page.locator('input[type=search]:focus').count(), 1)
  // The search box in the header is outside the part that refreshes.
  await page.getByLabel('Search messages').pressSequentially('half a wor')
  await send(server, 'queues/live', [1])
  await refreshUntil(page, 'the message appears', () => rows.count())
  assert.equal(await page.locator('input:focus').inputValue(), 'half a wor')
  assert.equal(await page.locator('details[open]').count(), 1)

  await rows.locator('a').selectText()
  const selected = await page.evaluate(() => getSelection().toString())
  await api('queues/live:purge', {})
  let refreshes = 0
  page.on('request', () => refreshes++)
  await refreshUntil(page, 'a whole refresh has passed', () => refreshes >= 2)
  assert.equal(await page.evaluate(() => getSelection().toString()), selected)
  await page.evaluate(() => getSelection().empty())
  await refreshUntil(page, 'the message disappears', async () => !(await rows.count()))
})

test('the keyboard navigates, and the theme is remembered', async t => {
  const page = await open(t, server)
  await page.goto('/?search=payments')
  await page.keyboard.press('j')
  assert.equal(await page.locator(':focus').innerText(), 'payments')
  await page.getByRole('button', { name: 'Theme' }).click()
  await Promise.all([page.waitForURL(/schedules/), page.keyboard.type('gs')])
  assert.equal(await page.locator('html').evaluate(root => getComputedStyle(root).colorScheme), 'dark')
})

test('a search says how much it covered, and continues', async t => {
  await api('queues?queue_id=haystack', {})
  for (let batch = 0; batch < 10; batch++) await send(server, 'queues/haystack', Array(100).fill('hay'))
  const [needle] = await send(server, 'queues/haystack', ['a Needle'])
  const page = await open(t, server)
  await page.goto('/ui/queues/haystack/messages?search=needle')
  await shows(page, '0 found. Searched 1,000 ready messages; more remain.')
  await click(page, 'Continue searching')
  await shows(page, needle)
})

test('a queue is created, used, purged and deleted without JavaScript', async t => {
  await api('orgs/acme/projects/shop/envs?env_id=prod', {})
  const path = 'orgs/acme/projects/shop/envs/prod/queues/mail'
  const page = await open(t, server, { javaScriptEnabled: false })
  await page.goto('/ui/environments')
  await click(page, 'acme/shop/prod')
  await submit(page, 'Create queue', { id: 'mail', max_deliveries: '500' })
  await shows(page, 'max_deliveries')
  await page.getByLabel('Attempt limit').fill('3')
  await click(page, 'Create queue')
  assert.equal((await api(path)).spec.max_deliveries, 3)

  await submit(page, 'Send message', { data: '{"id": 9007199254740993}' })
  await click(page, 'Pause')
  assert.equal((await api(path)).status.paused, true)
  await click(page, 'Resume')
  assert.equal((await api(path)).status.paused, false)
  await click(page, 'Messages')
  await shows(page, '9007199254740993')

  await page.getByText('More', { exact: true }).click()
  await click(page, 'Purge waiting messages…')
  await shows(page, 'This affects 1 message.')
  assert.deepEqual(await counts(server, path), [1, 0])
  await click(page, 'Purge messages')
  await shows(page, 'Purged 1 message.')
  await submit(page, 'More > Delete queue…')
  await shows(page, 'No queues yet')
})

test('failures are retried, redriven and deleted singly and all at once', async t => {
  await api('queues?queue_id=parked', {})
  const [first, second] = await failingQueue(server, 'sync', ['a', 'a', 'b', 'c', 'c'])
  const page = await open(t, server)
  await page.goto('/ui/queues/sync/failures')
  await click(page, 'a')
  await click(page, 'Retry', page.locator('tr', { hasText: first }))
  await page.goto(`/ui/queues/sync/messages/${second}`)
  await submit(page, 'Delete…')
  assert.deepEqual(await counts(server, 'queues/sync'), [1, 3])

  await submit(page, 'More > Redrive dead letters…', { destination: 'parked' })
  await shows(page, 'Redrove 3 messages.')
  await failingQueue(server, 'feed', ['a', 'b', 'b'], { dead_letter_queue: 'parked' })
  await page.goto('/ui/failures')
  const parked = page.locator('section', { has: page.getByRole('heading', { name: 'parked' }) })
  await click(page, 'a', parked)
  await click(page, 'Retry')
  assert.deepEqual(await counts(server, 'queues/feed'), [1, 0])
  await click(page, '← All errors')
  await submit(page, 'Delete all…')
  await shows(page, 'No failures')
})

test('jobs and schedules are sent, run, cancelled, resumed, retried and deleted', async t => {
  const page = await open(t, server)
  await page.goto('/')
  await submit(page, 'Create job queue', { id: 'reports', retry_limit: '0' })
  await submit(page, 'Send job', { delay: '1h' })
  const jobs = async () => (await api('jobQueues/reports:find', {})).jobs
  const [{ id }] = await jobs()
  await page.goto(`/ui/queues/reports/jobs/${id}`)
  await click(page, 'Run now')
  assert.equal((await api('jobQueues/reports:fetch', { wait: '20s' })).jobs.length, 1)
  await api('jobQueues/reports:fail', { jobs: [{ id }] })
  await page.reload()
  for (const [button, state] of [['Retry', 'retry'], ['Cancel job', 'cancelled'], ['Resume', 'created']]) {
    await click(page, button)
    assert.equal((await jobs())[0].state, state)
  }
  await submit(page, 'Delete…')
  await shows(page, 'Deleted 1 job.')

  await navigate(page, 'Schedules')
  await submit(page, 'Create schedule', { queue: 'reports', expression: '0 0 29 2 *', data: '{"full": true}' })
  await click(page, 'Run now')
  assert.deepEqual((await jobs()).map(job => job.data), [{ full: true }])
  await submit(page, 'Delete…')
  await shows(page, 'No schedules yet')
  await api('jobQueues?queue_id=later', {})
  await page.goto('/ui/queues/reports')
  await submit(page, 'More > Redrive queued jobs…', { destination: 'later' })
  await shows(page, 'Redrove 1 job.')
  const purge = '/ui/actions/purge-jobs?queue=later&state=queued'
  assert.equal((await page.goto(`${purge}&resource=queues/reports`)).status(), 400)
  await page.goto(purge)
  await shows(page, 'This affects 1 job.')
  await page.goto('/ui/queues/later')
  await submit(page, 'More > Purge queued jobs…')
  await shows(page, 'Purged 1 job.')
  await submit(page, 'More > Delete job queue…')
  await shows(page, 'Deleted the job queue.')
})

test('topics, groups, subscriptions and deployments are managed', async t => {
  await api('queues?queue_id=receipts', {})
  await api('deployments?deployment_id=old', { triggers: [{ topic: 'unused', group: 'a', target: `${server.url}/healthz` }] })
  const page = await open(t, server)
  await page.goto('/ui/deployments')
  await submit(page, 'Stop…')
  assert.deepEqual((await api('deployments')).deployments, [])

  await navigate(page, 'Topics')
  await submit(page, 'Create topic', { id: 'orders' })
  await submit(page, 'Create group', { id: 'billing' })
  await navigate(page, 'Subscriptions')
  await submit(page, 'Create subscription', { id: 'paid', topic: 'orders', queue: 'receipts', types: 'paid, sent' })
  await page.goto('/ui/topics/orders')
  await submit(page, 'Send message', { type: 'sent' })
  assert.deepEqual(await counts(server, 'queues/receipts'), [1, 0])
  await click(page, 'billing')
  await submit(page, 'More > Purge waiting messages…')
  await shows(page, 'Purged 1 message.')
  await submit(page, 'More > Delete group…')
  await navigate(page, 'Subscriptions')
  await submit(page, 'Delete…')
  await page.goto('/ui/topics/orders')
  await submit(page, 'More > Purge messages…')
  await shows(page, 'Purged 1 message.')
  await submit(page, 'More > Delete topic…')
  await shows(page, 'No topics yet')
})

/** Requests an action's form or performs it, without a browser. Returns the status and the page. */
async function act(method, action, fields) {
  const [url, values] = [`${server.url}/ui/actions/${action}`, new URLSearchParams(fields)]
  const post = { method, headers: { origin: server.url }, body: values }
  const response = await (method === 'GET' ? fetch(`${url}?${values}`) : fetch(url, post))
  return `${response.status} ${await response.text()}`
}

test('an action refuses another kind of resource', async () => {
  await api('topics?topic_id=kept', {})
  for (const method of ['GET', 'POST']) {
    for (const action of ['delete-group', 'delete-queue', 'purge']) {
      assert.match(await act(method, action, { resource: 'topics/kept' }), /^400 .*expected a (group|queue)/s)
    }
  }
  await api('topics/kept')
})

test('a field that the action does not read is a 400, and changes nothing', async () => {
  await api('jobQueues?queue_id=strict', {})
  await api('jobQueues/strict:send', { jobs: [{}] })
  const stored = async () => [(await api('jobQueues/strict:find', {})).jobs, (await api('jobQueues/strict')).spec]
  const before = await stored()
  const [queue, [[{ id }]]] = ['strict', before]
  for (const [action, fields, unknown] of [
    ['send-job', { queue, data: '1' }, 'priorty'],
    ['send-job', { queue, data: '1' }, 'was_data'],
    ['copy-job', { queue, id }, 'job'],
    ['cancel-jobs', { jobs: `${queue}/${id}` }, 'queue'],
    ['edit-job-queue', { queue, retry_limit: '9' }, 'changes'],
    ['edit-job-queue', { queue, retry_limit: '9' }, 'was_policy']
  ]) {
    for (const method of ['GET', 'POST']) {
      assert.match(await act(method, action, { ...fields, [unknown]: '{}' }), RegExp(`^400 .*has no field &quot;${unknown}&`, 's'))
    }
  }
  assert.deepEqual(await stored(), before)
})

test('deleting what is in use needs force', async () => {
  await api('queues?queue_id=used', {})
  await api('queues?queue_id=user', { spec: { dead_letter_queue: 'used' } })
  await api('topics?topic_id=used', {})
  await api('subscriptions?subscription_id=user', { spec: { topic: 'used', queue: 'user' } })
  for (const kind of ['queue', 'topic']) {
    const resource = `${kind}s/used`
    assert.match(await act('POST', `delete-${kind}`, { resource }), /^409 .*use force.*type="checkbox" name="force"/s)
    assert.match(await act('POST', `delete-${kind}`, { resource, force: '1' }), /^200 .*Deleted the/s)
  }
})

test('a redrive needs a destination except in a dead-letter queue', async () => {
  await failingQueue(server, 'ordinary', ['a'])
  assert.match(await act('GET', 'redrive', { resource: 'queues/ordinary' }), /^200 .* required>.*use Retry/s)
  assert.match(await act('POST', 'redrive', { resource: 'queues/ordinary' }), /^400 .*destination is required/s)
  await api('queues?queue_id=moved', {})
  await failingQueue(server, 'source', ['a'], { dead_letter_queue: 'moved' })
  assert.match(await act('POST', 'redrive', { resource: 'queues/moved' }), /Redrove 1 message\./)
})

test('the copy of a failed job is listed once and retried by a redrive', async () => {
  await api('jobQueues?queue_id=copies', {})
  await api('jobQueues?queue_id=copied', { retry_limit: 0, dead_letter: 'copies' })
  await api('jobQueues/copied:send', { jobs: [{ data: {} }] })
  const [{ id }] = (await api('jobQueues/copied:fetch', { wait: '20s' })).jobs
  await api('jobQueues/copied:fail', { jobs: [{ id }] })
  assert.match(await act('GET', 'retry-failures', { resource: 'queues/copied' }), /removes its copy/)
  assert.match(await act('GET', 'delete-failures', { resource: 'queues/copied' }), /may never run\. Their copies in .*copies.* are kept/s)
  const sections = async () => (await (await fetch(`${server.url}/ui/failures`)).text()).match(/data-key="queues\W.*?copie\w"/g)
  assert.match((await sections()).join(), /^[^,]*copied"$/)
  const [{ error_id, messages }] = (await api('queues/copies/failures')).groups
  const page = await (await fetch(`${server.url}/ui/queues/copies/failures?error_id=${error_id}`)).text()
  assert.deepEqual(page.match(/data-key="re\w+-job"/g), ['data-key="return-job"'])
  assert.match(await act('POST', 'return-job', { queue: 'copies', id: messages[0].job_id }), /Returned 1 job\./)
  assert.equal(await sections(), null)
  assert.match(await act('POST', 'retry-job', { queue: 'copied', id }), /^409 .*its state no longer allows this/s)
  assert.match(await (await fetch(`${server.url}/ui/queues/copied/jobs/${id}`)).text(), /Open the redriven job/)
  assert.match(await (await fetch(`${server.url}/ui/queues/copied/failures`)).text(), /No failures are left to retry.*>1 failed job</s)
  assert.match(await (await fetch(`${server.url}/ui/queues/copied/jobs?state=failed`)).text(), /Redriven as a new job/)
})

test('"Run now" sends the job of its own schedule, and skipped occurrences are shown', async t => {
  await api('jobQueues?queue_id=keyed', {})
  for (const key of ['', 'a b']) await api('jobQueues/keyed:schedule', { key, expression: '0 0 29 2 *', job: { data: key } })
  await api('jobQueues?queue_id=taken', { policy: 'exclusive' })
  await api('jobQueues/taken:send', { jobs: [{}] })
  await api('jobQueues/taken:schedule', { expression: '* * * * *', look_back: '60s' })
  await api('jobs:supervise', {})
  const page = await open(t, server)
  await page.goto('/ui/schedules')
  assert.match(await page.locator('[data-key="taken/"]').innerText(), /\d skipped, last .* \(policy\)/)
  await page.locator('[data-key="keyed/a b"]').getByRole('button', { name: 'Run now' }).click()
  await shows(page, "Sent the schedule's job.")
  assert.deepEqual((await api('jobQueues/keyed:find', {})).jobs.map(job => job.data), ['a b'])
})
