// Starts the release binary and Chromium for a test file, and stops them after it.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { after } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'

import { chromium } from 'playwright-core'

import { DEADLINE_MS } from '../../../sdk/typescript/test/support/wait.mjs'

export const ADMIN_KEY = 'an-admin-key-for-the-tests'
const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const BINARY = process.env.MILLPOND_BINARY ?? resolve(ROOT, process.env.CARGO_TARGET_DIR ?? 'target', 'release/millpond')

const ACTION_TABLES = join(ROOT, 'crates/dashboard/src/actions')
/** The name of every action in the dashboard's source. */
export const ACTIONS = readdirSync(ACTION_TABLES, { recursive: true })
  .filter(file => file.endsWith('.rs'))
  .flatMap(file => [...readFileSync(join(ACTION_TABLES, file), 'utf8').matchAll(/\bname: "([^"]+)"/g)])
  .map(([, name]) => name)

const cleanups = []
after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup()
})

export async function eventually(what, check) {
  const deadline = Date.now() + DEADLINE_MS
  while (!(await check())) {
    assert.ok(Date.now() < deadline, `timed out waiting until ${what}`)
    await pause(25)
  }
}

/** Starts a server, which is keyless without `key`. `api` is a GET, or with a body a POST, and throws on errors. */
export async function startServer(key, databaseUrl) {
  const directory = mkdtempSync(join(tmpdir(), 'millpond-dashboard-'))
  const store = databaseUrl ? ['--database-url', databaseUrl] : ['--data-dir', directory]
  const child = spawn(BINARY, ['serve', '--listen', '127.0.0.1:0', ...store], {
    env: { PATH: process.env.PATH, MILLPOND_LOG: 'error,millpond_audit=off', ...(key && { MILLPOND_ADMIN_KEY: key }) },
    stdio: ['ignore', 'pipe', 'pipe']
  })
  // If set-up fails, the server outlives this process. The test runner would wait for ever on an inherited stderr.
  child.stderr.pipe(process.stderr)
  const exited = once(child, 'exit')
  cleanups.push(async () => {
    child.kill()
    await exited
    rmSync(directory, { recursive: true })
  })
  const [line] = await Promise.race([once(createInterface(child.stdout), 'line'), exited])
  const url = /^listening on (.+)/.exec(line)?.[1] ?? assert.fail(`the server did not start: ${line}`)
  const api = async (path, body, headers, method = body ? 'POST' : 'GET') => {
    const response = await fetch(`${url}/v1/${path}`, {
      method,
      headers: { 'content-type': 'application/json', ...(key && { authorization: `Bearer ${key}` }), ...headers },
      body: body?.constructor === Object ? JSON.stringify(body) : body
    })
    assert.ok(response.ok, `${path}: ${response.ok || (await response.text())}`)
    return response.json()
  }
  return { url, api }
}

/** Creates an environment. Its `api` is like a server's, and `at` returns the address of one of its pages. */
export async function environment(server, name) {
  await server.api(`orgs/acme/projects/shop/envs?env_id=${name}`, {})
  return {
    url: server.url,
    api: (path, ...rest) => server.api(`orgs/acme/projects/shop/envs/${name}/${path}`, ...rest),
    at: path => `${path}${path.includes('?') ? '&' : '?'}env=acme/shop/${name}`
  }
}

/** Starts an HTTP server on another loopback port, and returns the port. */
export async function listen(server) {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  cleanups.push(() => server.close().closeAllConnections())
  return server.address().port
}

const DISABLED_FEATURES = [
  // These cost CPU time for each window or navigation.
  ...['InitialWebUI', 'RenderDocument', 'SpareRendererForSitePerProcess', 'WebUIOmniboxAimPopup', 'WebUIOmniboxPopup'],
  // Playwright disables these too, but the flag replaces its list.
  ...['DialMediaRouteProvider', 'HttpsUpgrades', 'MediaRouter', 'OptimizationHints', 'PaintHolding', 'Translate']
]

let launched
function browser() {
  if (!launched) {
    // The headless shell has the same engine, and uses less CPU time because it has no browser interface.
    const executablePath = ['chromium-headless-shell', 'chromium']
      .flatMap(name => process.env.PATH.split(delimiter).map(path => join(path, name)))
      .find(existsSync)
    assert.ok(executablePath, 'neither chromium-headless-shell nor chromium is on PATH: see CONTRIBUTING.md')
    launched = chromium.launch({ executablePath, args: ['--disable-gpu', `--disable-features=${DISABLED_FEATURES}`] })
    cleanups.push(async () => (await launched).close())
  }
  return launched
}

/** Opens a page in a new profile. The test fails if a script throws or the Content-Security-Policy is violated. */
export async function open(t, server, options = {}) {
  const viewport = { width: 1280, height: 800 }
  const context = await (await browser()).newContext({ baseURL: server.url, viewport, timezoneId: 'UTC', ...options })
  context.setDefaultTimeout(DEADLINE_MS)
  const page = await context.newPage()
  const problems = []
  page.on('pageerror', error => problems.push(error.message))
  page.on('console', message => /Content.Security.Policy/.test(message.text()) && problems.push(message.text()))
  t.after(async () => {
    await context.close()
    assert.deepEqual(problems, [])
  })
  return page
}

/** Opens a page with a controlled clock. */
export async function openLive(t, server, path) {
  const page = await open(t, server)
  await page.clock.install()
  await page.goto(path)
  return page
}

/** Moves the clock only between requests, so that a slow one does not reach the script's timeout. */
export function refreshUntil(page, what, check) {
  const inFlight = new Set()
  page.on('request', request => inFlight.add(request))
  for (const event of ['requestfinished', 'requestfailed']) page.on(event, request => inFlight.delete(request))
  return eventually(what, async () => {
    if (!inFlight.size) await page.clock.fastForward(5000)
    return check()
  })
}

/** Clicks the button or link with exactly this name, and waits for the page that it leads to. */
export async function click(page, name, within = page) {
  const named = role => within.getByRole(role, { name, exact: true })
  await Promise.all([page.waitForEvent('load'), named('button').or(named('link')).click()])
}

/** Follows a link in the main navigation, which is under "More features" if its feature is unused. */
export async function navigate(page, name) {
  const navigation = page.getByRole('navigation', { name: 'Main' })
  if (await navigation.locator('details a', { hasText: name }).count()) await navigation.getByText('More features').click()
  await click(page, name, navigation)
}

/** Returns the text of each match, with its whitespace collapsed. */
export async function texts(locator) {
  return (await locator.allTextContents()).map(text => text.replace(/\s+/g, ' ').trim())
}

/** Returns the IDs of the jobs in a page's tables. */
export const listedJobs = within => texts(within.locator('table.jobs .main .id'))

export async function signIn(page, key, path = '/') {
  await page.goto(path)
  await page.getByLabel('Access key').fill(key)
  await click(page, 'Sign in')
}

export async function shows(page, text) {
  const content = await page.locator('main').innerText()
  assert.ok(content.includes(text), `${page.url()} does not show ${JSON.stringify(text)}:\n${content}`)
}

export async function send({ api }, path, payloads) {
  const events = payloads.map((data, index) => ({ id: `${index}`, source: '/test', type: 'test', data }))
  return (await api(`${path}:send`, { events })).message_ids
}

/** Sends one message for each error, and fails its only attempt with that error. */
async function fail(server, queue, errors) {
  await send(server, `queues/${queue}`, errors.map((_, order) => ({ order })))
  const { messages } = await server.api(`queues/${queue}:lease`, { max_messages: errors.length })
  const nacks = messages.map(({ lease }, index) => ({ ...lease, error: errors[index] }))
  await server.api(`queues/${queue}:settle`, { nacks })
  return messages.map(message => message.message_id)
}

/** Creates a queue with dead letters, and returns their IDs. */
export async function failingQueue(server, queue, errors, spec = {}) {
  await server.api(`queues?queue_id=${queue}`, { spec: { max_deliveries: 1, ...spec } })
  return fail(server, queue, errors)
}

/** Returns the numbers of ready messages and dead letters. */
export async function counts({ api }, path) {
  const { status } = await api(path)
  return [status.ready_count, status.dead_letter_count].map(Number)
}

/** Declares a job queue's `options` and `tasks` as a starting worker does, and then overrides some settings. */
export async function declare({ api }, queue, declaration, overrides) {
  await api('jobs:declare', { mode: 'apply', queues: [{ queue, ...declaration }] })
  if (overrides) await api(`jobQueues/${queue}`, overrides, {}, 'PATCH')
}

/** Sends jobs, and returns their IDs. */
export async function sendJobs({ api }, queue, jobs) {
  return (await api(`jobQueues/${queue}:send`, { jobs })).results.map(result => result.id)
}

/** Sends a job to a queue without ready jobs, brings it to a state, and returns its ID. */
export async function jobIn(server, queue, state, { output, ...job } = {}) {
  const [id] = await sendJobs(server, queue, [{ retry_limit: 0, ...(state === 'deferred' && { delay: '1h' }), ...job }])
  if (['active', 'completed', 'failed'].includes(state)) {
    assert.equal((await server.api(`jobQueues/${queue}:fetch`, { wait: '20s' })).jobs[0].id, id)
  }
  const verb = { completed: 'complete', failed: 'fail', cancelled: 'cancel' }[state]
  if (verb) await server.api(`jobQueues/${queue}:${verb}`, { jobs: [{ id }], ...(verb !== 'cancel' && { output }) })
  return id
}

/** Fetches the next `count` jobs of a queue, and completes or fails them. */
export async function finishJobs({ api }, queue, verb, count, output) {
  const { jobs } = await api(`jobQueues/${queue}:fetch`, { max_jobs: count })
  assert.equal(jobs.length, count)
  await api(`jobQueues/${queue}:${verb}`, { jobs: jobs.map(({ id }) => ({ id })), output })
}

/** Creates a sealed batch whose members and final job are in one queue. Returns it with the IDs of its `members`. */
export async function sendBatch({ api }, queue, count, options) {
  const jobs = Array(count).fill({ queue, retry_limit: 0 })
  const { batch, results } = await api('jobBatches', { final_job: { queue }, jobs, seal: true, ...options })
  return { ...batch, members: results.map(result => result.id) }
}

/** Fetches a job as the new worker `HOST:7`. `report` sends progress and logs, and `watch` announces its slots. */
export async function startJob({ api }, queue, host) {
  const worker = { id: randomUUID(), host, process_id: 7 }
  const [{ id, lease_generation }] = (await api(`jobQueues/${queue}:fetch`, { worker, fetch_number: 1 })).jobs
  let number = 0
  return {
    id,
    report: body => api(`jobQueues/${queue}:report`, { id, lease_generation, number: ++number, ...body }),
    watch: slots => api('workers:watch', { worker, number: ++number, queues: [{ queue, slots, max_jobs: 1 }] })
  }
}

/** Sends a job to a queue without ready jobs, stores its steps, and returns its ID. It waits if one is pending, and else fails. */
export async function jobWithSteps(server, queue, steps, failed_steps = []) {
  const call = (verb, body) => server.api(`jobQueues/${queue}:${verb}`, body)
  await jobIn(server, queue, 'ready')
  const [{ id, lease_generation }] = (await call('fetch', {})).jobs
  const { results } = await call('step', { steps: steps.map(step => ({ id, lease_generation, ...step })) })
  const states = new Map(results.map(({ step }) => [step.number, step.state]))
  const wait_for = [...states.keys()].filter(number => states.get(number) === 'pending')
  if (wait_for.length) await call('release', { jobs: [{ id, lease_generation, wait_for }] })
  else await call('fail', { jobs: [{ id, lease_generation, failed_steps }] })
  return id
}
