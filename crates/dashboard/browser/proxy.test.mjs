// The dashboard under a path prefix, behind HAProxy.
/* global document */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'

import { ADMIN_KEY, click, failingQueue, jobIn, open, shows, signIn, startServer } from './harness.mjs'

const PREFIX = '/ops/queues'
const server = await startServer(ADMIN_KEY)

/** Starts a proxy that strips the prefix and refuses other paths. It inherits its socket, so no test can take the port. */
async function startProxy(t) {
  const directory = mkdtempSync(join(tmpdir(), 'millpond-haproxy-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const file = join(directory, 'haproxy.cfg')
  writeFileSync(file, `global
  maxconn 100
listen millpond
  bind fd@3
  mode http
  timeout connect 60s
  timeout client 60s
  timeout server 60s
  http-request deny unless { path_beg ${PREFIX}/ }
  http-request replace-path ${PREFIX}(/.*) \\1
  http-request set-header X-Forwarded-Prefix ${PREFIX}
  server only ${new URL(server.url).host}
`)
  const socket = createServer().listen(0, '127.0.0.1')
  await once(socket, 'listening')
  const url = `http://127.0.0.1:${socket.address().port}`
  const program = existsSync('/usr/sbin/haproxy') ? '/usr/sbin/haproxy' : 'haproxy'
  const child = spawn(program, ['-db', '-f', file], { stdio: ['ignore', 'ignore', 'inherit', socket._handle.fd] })
  socket.close()
  await once(child, 'spawn')
  t.after(() => child.kill('SIGKILL'))
  return { url }
}

/** Returns the addresses in a page that are outside the prefix. */
function escapingLinks(page) {
  return page.evaluate(prefix => {
    const values = name => [...document.querySelectorAll(`[${name}]`)].map(element => element.getAttribute(name))
    const addresses = ['href', 'src', 'action', 'formaction'].flatMap(values)
    return addresses.filter(address => !new URL(address, document.URL).pathname.startsWith(`${prefix}/`))
  }, PREFIX)
}

test('sign-in, cookies, assets, links, actions and sign-out stay under the prefix', async t => {
  const [message] = await failingQueue(server, 'mail', ['Mailbox full'])
  await server.api('jobQueues?queue_id=reports', {})
  const id = await jobIn(server, 'reports', 'failed')
  const flow = await server.api('jobs:flow', { jobs: [{ queue: 'reports', ref: 'a' }, { queue: 'reports', ref: 'b', depends_on: ['a'] }] })
  const page = await open(t, await startProxy(t), { timezoneId: 'Asia/Tokyo' })
  const responses = []
  page.on('response', response => responses.push([new URL(response.url()).pathname, response.status()]))
  const isAt = async path => {
    assert.equal(new URL(page.url()).pathname, PREFIX + path)
    assert.deepEqual(await escapingLinks(page), [], path)
  }

  await signIn(page, ADMIN_KEY, `${PREFIX}/ui/jobs?state=failed`)
  await isAt('/ui/jobs')
  assert.deepEqual((await page.context().cookies()).map(cookie => cookie.path), [`${PREFIX}/`, `${PREFIX}/`])
  for (const asset of ['dashboard.css', 'dashboard.js', 'icon.svg']) {
    assert.ok(responses.some(([path, status]) => path === `${PREFIX}/ui/assets/${asset}` && status === 200), asset)
  }
  await page.getByLabel('Select all 1').check()
  await click(page, 'Retry')
  await isAt('/ui/jobs')
  const { state, message_id } = await server.api(`jobQueues/reports/jobs/${id}`)
  assert.equal(state, 'retry')
  await page.getByLabel('Search everything').fill(message_id)
  await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')])
  await isAt(`/ui/queues/reports/jobs/${id}`)

  await click(page, 'Overview')
  await isAt('/')
  await click(page, 'Create queue')
  await isAt('/ui/actions/create-queue')
  await page.locator('[name=id]').fill('created')
  await click(page, 'Create queue')
  await isAt('/ui/queues/created')
  const ofQueue = ['messages', `messages/${message}`, 'failures'].map(path => `queues/mail/${path}`)
  for (const path of [...ofQueue, `flows/${flow.flow_id}`, 'failures', 'environments', 'keys', 'queues/missing']) {
    await page.goto(`${PREFIX}/ui/${path}`)
    await isAt(`/ui/${path}`)
  }

  await click(page, 'Sign out')
  await isAt('/ui/sign-in')
  assert.deepEqual((await page.context().cookies()).map(cookie => cookie.name), ['millpond_zone'])
  await page.goto(`${PREFIX}/ui/jobs`)
  await shows(page, 'Sign in')
  assert.deepEqual(responses.filter(([, status]) => status >= 400), [[`${PREFIX}/ui/queues/missing`, 404]])
})
