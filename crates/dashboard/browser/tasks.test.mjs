// The Tasks page, with a real Python worker.

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

import {
  ADMIN_KEY, click, declare, environment, eventually, jobIn, jobWithSteps, listedJobs, open, sendJobs, shows, signIn, startServer, texts
} from './harness.mjs'
import { lease, suspendInCall } from './calls.mjs'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const VENV = execFileSync('scripts/python-env', ['test', 'sdk/python/requirements/test.txt', '3.12'], { cwd: ROOT, encoding: 'utf8' })
const PYTHON = resolve(ROOT, VENV.trim(), 'bin/python')
const SHOP = `
from pathlib import Path
from millpond import Millpond, TerminalError

app = Millpond()

@app.task
def send_receipt(order: int) -> str:
    if not Path("template").exists():
        raise TerminalError("no template")
    return f"receipt {order}"

@app.task(schedule="30 2 * * *")
def clean_up() -> None: ...
`

const server = await startServer()

function startWorker(t, url) {
  const directory = mkdtempSync(join(tmpdir(), 'millpond-tasks-'))
  writeFileSync(join(directory, 'shop.py'), SHOP)
  const env = { ...process.env, MILLPOND_URL: url, PYTHONPATH: join(ROOT, 'sdk/python/src') }
  const worker = spawn(PYTHON, ['-m', 'millpond', 'worker', 'shop:app'], { cwd: directory, env, stdio: 'ignore' })
  const exited = once(worker, 'exit')
  t.after(async () => {
    worker.kill()
    await exited
    rmSync(directory, { recursive: true })
  })
  return directory
}

test('a Python task is found by name, run from its page, and its failure is retried', async t => {
  const directory = startWorker(t, server.url)
  const hasStatus = status => async () => (await server.api('jobs:find', { task: 'shop.send_receipt' })).jobs[0]?.status === status
  await eventually('the worker is connected', async () => (await server.api('tasks')).tasks[0]?.worker_count === 1)
  const page = await open(t, server)
  await page.goto('/')
  assert.deepEqual(await texts(page.locator('td.main')), ['shop.clean_upTask in default', 'shop.send_receiptTask in default'])
  await page.getByLabel('Name').fill('RECEIPT')
  await click(page, 'Filter')
  await Promise.all([page.waitForEvent('load'), page.locator('td.main a').click()])
  await click(page, 'Run…')
  await page.getByLabel('Keyword arguments').fill('{"order": 7}')
  await click(page, 'Run task')
  await eventually('the job fails', hasStatus('failed'))

  await page.reload()
  await shows(page, 'no template')
  await click(page, 'Run…')
  assert.equal(await page.getByLabel('Keyword arguments').inputValue(), '{"order": 7}')
  await click(page, 'Cancel')
  await Promise.all([page.waitForEvent('load'), page.locator('table.jobs .main a').click()])
  writeFileSync(join(directory, 'template'), '')
  await click(page, 'Retry')
  await eventually('the job completes', hasStatus('completed'))
  await page.reload()
  await shows(page, 'receipt 7')
  await page.goto('/ui/task?queue=default&name=shop.clean_up')
  await shows(page, '30 2 * * *')
})

test('a key without payloads sees no name that came from a payload alone', async t => {
  const guarded = await startServer(ADMIN_KEY)
  await declare(guarded, 'todo', { tasks: { 'shop.mail': {} } })
  const ids = await sendJobs(guarded, 'todo', ['shop.mail', 'buy milk'].map(task => ({ data: { task } })))
  const page = await open(t, guarded)
  await signIn(page, (await guarded.api('keys', { role: 'viewer', no_payloads: true })).secret)
  await shows(page, 'shop.mail')
  for (const path of ['tasks', 'jobs', 'search?q=milk', 'task?queue=todo&name=shop.mail', `queues/todo/jobs/${ids[1]}`]) {
    assert.equal((await page.goto(`/ui/${path}`)).status(), 200, path)
    assert.doesNotMatch(await page.content(), /buy milk/, path)
  }
  await page.goto('/ui/jobs?task=buy+milk')
  assert.deepEqual(await listedJobs(page), [])
})

test("a page shows the API's status, in each of the eight", async t => {
  const env = await environment(server, 'statuses')
  await env.api('jobQueues?queue_id=q', {})
  await jobWithSteps(env, 'q', [{ kind: 'wait', name: 'approval' }])
  for (const state of ['completed', 'failed', 'active', 'deferred', 'cancelled']) await jobIn(env, 'q', state)
  await env.api('jobs:flow', { jobs: [{ ref: 'a', queue: 'q' }, { ref: 'b', queue: 'q', depends_on: ['a'] }] })
  const statuses = (await env.api('jobs:find', { order: 'newest' })).jobs.map(job => job.status)
  assert.equal(new Set(statuses).size, 8)
  const page = await open(t, server)
  await page.goto(env.at('/ui/jobs'))
  assert.deepEqual((await texts(page.locator('td[data-label=Status]'))).map(text => text.toLowerCase()), statuses)
})

test('a list can hide children, and a failed tree is one failure', async t => {
  const env = await environment(server, 'tree')
  for (const queue of ['book', 'page']) await declare(env, queue, { options: { retry_limit: 0 } })
  const [root] = await sendJobs(env, 'book', [{}])
  await suspendInCall(env, 'book', 'write', [{ queue: 'page' }])
  const page = await open(t, server)
  await page.goto(env.at('/ui/jobs'))
  await page.getByLabel('Called jobs').selectOption('Hide')
  await click(page, 'Filter')
  assert.deepEqual(await listedJobs(page), [root])
  for (const queue of ['page', 'book']) {
    const { id } = await lease(env, queue)
    await env.api(`jobQueues/${queue}:fail`, { jobs: [{ id }], output: 'no ink' })
  }
  await page.goto(env.at('/ui/failures'))
  assert.deepEqual(await texts(page.locator('main h2')), ['book'])
})

test('the timeline shows a running step, and a signal starts from the last one and is not sent empty unasked', async t => {
  const env = await environment(server, 'signals')
  await declare(env, 'q', { options: {} })
  const review = [{ kind: 'wait', name: 'review' }]
  const [first, second] = [await jobWithSteps(env, 'q', review), await jobWithSteps(env, 'q', review)]
  await env.api(`jobQueues/q/jobs/${first}:signal`, { name: 'review', data: { by: 'ada' } })
  const { id, lease_generation } = await lease(env, 'q')
  await env.api('jobQueues/q:report', { id, lease_generation, running_steps: [{ name: 'publish', elapsed: '1s' }] })
  const page = await open(t, server)
  await page.goto(env.at(`/ui/queues/q/jobs/${first}`))
  assert.ok((await texts(page.locator('.timeline .label'))).includes('publish Active'))

  await page.goto(env.at(`/ui/queues/q/jobs/${second}`))
  await click(page, 'Send signal…')
  assert.equal(await page.getByLabel('Data').inputValue(), '{"by":"ada"}')
  await page.getByLabel('Data').fill('{ }')
  const status = async () => (await env.api(`jobQueues/q/jobs/${second}`)).status
  await click(page, 'Send signal')
  await shows(page, 'the signal has no data')
  assert.equal(await status(), 'waiting')
  await click(page, 'Send signal')
  assert.equal(await status(), 'ready')
})
