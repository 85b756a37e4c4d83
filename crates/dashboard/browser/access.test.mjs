// Signing in, scopes, and requests that come from other sites.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, get } from 'node:http'
import { test } from 'node:test'

import {
  ACTIONS, ADMIN_KEY, click, counts, failingQueue, jobIn, listen, open, sendBatch, shows, signIn, startJob, startServer
} from './harness.mjs'

const [keyed, keyless] = await Promise.all([startServer(ADMIN_KEY), startServer()])
for (const server of [keyed, keyless]) await failingQueue(server, 'mail', ['Mailbox full'])
const DELETE = '/ui/actions/delete-failures'
const CONTROLS = '[href*="/actions/"], [action*="/actions/"], [formaction], [type=checkbox]'
const form = { resource: 'queues/mail' }

test('signing in returns to the page, with a cookie that only the dashboard accepts', async t => {
  const page = await open(t, keyed)
  await signIn(page, 'not-a-key', '/ui/queues/mail/failures')
  assert.equal(await page.getByRole('alert').count(), 1)
  await page.getByLabel('Access key').fill(ADMIN_KEY)
  await click(page, 'Sign in')
  await shows(page, 'Mailbox full')
  const [{ httpOnly, sameSite }] = await page.context().cookies()
  assert.deepEqual([httpOnly, sameSite], [true, 'Lax'])
  assert.ok(!(await page.content()).includes(ADMIN_KEY))
  assert.equal((await page.request.get('/v1/queues')).status(), 401)

  await click(page, 'Sign out')
  assert.deepEqual(await page.context().cookies(), [])
  await signIn(page, ADMIN_KEY, '/ui/sign-in?next=//localhost:1/')
  assert.equal(page.url(), `${keyed.url}/`)
})

test('a key is created, and revoking it ends its session', async t => {
  const [admin, user] = [await open(t, keyed), await open(t, keyed)]
  await signIn(admin, ADMIN_KEY, '/ui/keys')
  await click(admin, 'Create key with scopes')
  await admin.getByLabel('events:write').check()
  await click(admin, 'Create access key')
  await signIn(user, await admin.locator('.secret').innerText())
  assert.match(await user.locator('header').innerText(), /events:(read, events:write|write, events:read)/)
  await click(admin, 'Done')
  await click(admin, 'Revoke…')
  await click(admin, 'Revoke access key')
  await user.reload()
  await shows(user, 'Sign in')
})

test('a read-only key is offered no action, and can perform none', async t => {
  const { secret } = await keyed.api('keys', { scopes: ['events:read'] })
  const page = await open(t, keyed)
  await signIn(page, secret)
  for (const path of ['/', '/ui/failures', '/ui/queues/mail/failures', '/ui/schedules', '/ui/environments']) {
    assert.equal((await page.goto(path)).status(), 200)
    assert.equal(await page.locator(CONTROLS).count(), 0, path)
  }
  for (const action of ['delete-failures', 'retry-failures', 'pause', 'delete-queue']) {
    const response = await page.request.post(`/ui/actions/${action}`, { form, headers: { origin: keyed.url } })
    assert.equal(response.status(), 403, action)
    assert.match(await response.text(), /credential_scope/)
  }
  assert.equal((await page.goto('/ui/keys')).status(), 403)
  assert.deepEqual(await counts(keyed, 'queues/mail'), [0, 1])
})

test('a read-only key sees jobs, flows, batches, workers and settings, and cannot change them', async t => {
  const [{ api }, queue, ids] = [keyed, 'reports', {}]
  await api('jobQueues?queue_id=reports', {})
  for (const state of ['completed', 'failed', 'cancelled', 'deferred']) ids[state] = await jobIn(keyed, queue, state)
  const flow = await api('jobs:flow', { jobs: [{ queue, ref: 'active' }, { queue, ref: 'blocked', depends_on: ['active'] }] })
  await startJob(keyed, queue, 'web')
  Object.assign(ids, flow.ids, { ready: await jobIn(keyed, queue, 'ready') })
  const batch = await sendBatch(keyed, queue, 1)
  for (const key of ['on', 'off']) await api('jobQueues/reports:schedule', { key, expression: '0 0 29 2 *' })
  await api('jobQueues/reports:pauseSchedule', { key: 'off' })
  await api('topics?topic_id=orders', {})
  await api('topics/orders/groups?group_id=billing', {})
  const resources = { queue: 'queues/mail', topic: 'topics/orders', group: 'topics/orders/groups/billing' }
  const stored = () => Promise.all([
    api('jobQueues/reports:find', {}),
    api('jobSchedules'),
    ...['jobQueues/reports', ...Object.values(resources)].map(async path => (await api(path)).spec)
  ])
  const before = await stored()

  const page = await open(t, keyed)
  await signIn(page, (await api('keys', { scopes: ['events:read'] })).secret)
  for (const [path, text] of [
    ...Object.entries(ids).flatMap(([state, id]) => [[`jobs?state=${state}`, id], [`queues/reports/jobs/${id}`, 'Timeline']]),
    ...['queues/reports', ...Object.values(resources)].map(path => [`${path}/settings`, 'Identity']),
    ...['jobs', 'queues/reports/jobs', 'workers'].map(path => [path, ids.active]),
    ...[`flows/${flow.flow_id}`, `batches/${batch.id}`, 'flows', 'batches', 'queues/reports/groups', 'search?q=reports', 'schedules'].map(path => [path, queue])
  ]) {
    assert.equal((await page.goto(`/ui/${path}`)).status(), 200, path)
    await shows(page, text)
    assert.equal(await page.locator(CONTROLS).count(), 0, path)
  }
  for (const action of ACTIONS) assert.equal((await page.request.get(`/ui/actions/${action}`)).status(), 403, action)
  const selected = state => ({ jobs: `${queue}/${ids[state]}` })
  for (const [action, form] of Object.entries({
    'retry-jobs': selected('failed'),
    'resume-jobs': selected('cancelled'),
    'run-jobs': selected('deferred'),
    'release-jobs': selected('active'),
    'cancel-jobs': selected('ready'),
    'delete-jobs': selected('ready'),
    'retry-matching': { state: 'failed' },
    'resume-matching': { state: 'cancelled' },
    'cancel-matching': { state: 'pending' },
    'retry-flow': { flow_id: flow.flow_id },
    'cancel-flow': { flow_id: flow.flow_id },
    'retry-batch': { batch_id: batch.id },
    'cancel-batch': { batch_id: batch.id },
    'copy-job': { queue, id: ids.completed },
    'edit-job': { queue, id: ids.ready, priority: 9 },
    'edit-job-queue': { queue, rate_limit: '1/1m' },
    'reset-setting': { queue, setting: 'retry_limit' },
    'edit-queue': { resource: resources.queue, max_deliveries: 9 },
    'edit-group': { resource: resources.group, max_deliveries: 9 },
    'edit-topic': { resource: resources.topic, delay: '9s' },
    'pause-schedule': { queue, key: 'on' },
    'resume-schedule': { queue, key: 'off' }
  })) {
    const response = await page.request.post(`/ui/actions/${action}`, { form, headers: { origin: keyed.url } })
    assert.equal(response.status(), 403, action)
    assert.match(await response.text(), /credential_scope/)
  }
  assert.deepEqual(await stored(), before)
})

for (const [name, server] of Object.entries({ keyed, keyless })) {
  test(`another site can link to a ${name} server but not change it`, async t => {
    const html = `<a href="${server.url}${DELETE}?resource=queues/mail">Link</a>
      <form method="post" action="${server.url}${DELETE}">
        <input name="resource" value="queues/mail"><input name="key" value="${ADMIN_KEY}">
        <button>Delete</button><button formaction="${server.url}/ui/sign-in">Sign in</button>
      </form>`
    const port = await listen(createServer((_, response) => response.setHeader('content-type', 'text/html').end(html)))
    const page = await open(t, server)
    if (server === keyed) await signIn(page, ADMIN_KEY)
    // The first is the same site on another port, so the browser sends the cookie. The second is cross-site.
    for (const host of ['127.0.0.1', 'localhost']) {
      for (const [control, text] of [['Delete', 'nothing was changed'], ['Sign in', 'nothing was changed'], ['Link', 'This affects 1 failure.']]) {
        await page.goto(`http://${host}:${port}/`)
        await click(page, control)
        await shows(page, text)
      }
    }
    assert.equal((await page.request.post(DELETE, { form })).status(), 403)
    assert.deepEqual(await counts(server, 'queues/mail'), [0, 1])
  })
}

test('pages have a strict policy, check the host and leave the API reachable', async () => {
  const { headers } = await fetch(keyless.url)
  assert.match(headers.get('content-security-policy'), /^default-src 'none';.*frame-ancestors 'none'/)
  assert.doesNotMatch(headers.get('content-security-policy'), /unsafe/)
  assert.deepEqual([headers.get('x-content-type-options'), headers.get('cache-control')], ['nosniff', 'no-store'])

  const [renamed] = await once(get(keyless.url, { headers: { host: 'other.test' } }), 'response')
  assert.match(Buffer.concat(await renamed.toArray()).toString(), /host_not_allowed/)
  assert.equal((await fetch(`${keyless.url}/ui/queues/mail:why`)).status, 400)

  const vercel = { method: 'POST', headers: { authorization: 'Bearer any', 'content-type': 'text/plain' }, body: 'a' }
  assert.equal((await fetch(`${keyless.url}/ui/api/v3/topic/orders`, vercel)).status, 201)
})

test('signing in explains an unusable key, and asks for an environment outside the default', async () => {
  const post = { method: 'POST', headers: { origin: keyed.url }, redirect: 'manual' }
  const signIn = key => fetch(`${keyed.url}/ui/sign-in`, { ...post, body: new URLSearchParams({ key }) })
  assert.match(await (await signIn('clé')).text(), /This key is unknown/)
  const refused = await signIn((await keyed.api('keys', { scopes: ['events:publish'] })).secret)
  assert.deepEqual(refused.headers.getSetCookie(), [])
  assert.match(await refused.text(), /This key lacks the scope events:read/)

  await keyed.api('orgs/acme/projects/shop/envs?env_id=prod', {})
  for (const parent of ['orgs/acme', 'orgs/acme/projects/shop']) {
    const { secret } = await keyed.api('keys', { scopes: ['events:read'], parent })
    const headers = { cookie: (await signIn(secret)).headers.get('set-cookie').split(';')[0] }
    for (const [path, target] of [['/', '/ui/environments'], ['/?env=acme/shop/prod', '/?env=acme/shop/prod']]) {
      const { status, url } = await fetch(keyed.url + path, { headers })
      assert.deepEqual([status, url], [200, keyed.url + target])
    }
  }
})
