// Runs examples/saas from the archives, on PostgreSQL.

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { before, test } from 'node:test'
import { Millpond } from 'millpond'
import pg from 'pg'

import { env, offlineProject, platformArchive, run, sdkArchive } from '../support/archives.mjs'
import { openPage } from '../support/browser.mjs'
import { collect } from '../support/client.mjs'
import { startHaproxy } from '../support/haproxy.mjs'
import { startSecuredServer } from '../support/keys.mjs'
import { blocks } from '../support/page.mjs'
import { query, startPostgres } from '../support/postgres.mjs'
import { halt, serversOf } from '../support/processes.mjs'
import { binary, repository, startServer, temporaryDirectory } from '../support/server.mjs'
import { beforeTimers, eventually } from '../support/wait.mjs'

const project = temporaryDirectory()

before(async () => {
  cpSync(join(repository, 'examples/saas'), project, { recursive: true })
  const file = join(project, 'package.json')
  const manifest = JSON.parse(readFileSync(file, 'utf8'))
  for (const group of [manifest.dependencies, manifest.devDependencies]) {
    for (const name in group) group[name] = `file:${join(repository, 'sdk/typescript/node_modules', name)}`
  }
  writeFileSync(file, JSON.stringify(manifest))
  await run(await offlineProject(project), 'npm', 'install', sdkArchive, platformArchive)
})

/** Starts a process with the arguments of one of the example's npm scripts. */
function startScript(t, script, variables) {
  const [, ...args] = JSON.parse(readFileSync(join(project, 'package.json'), 'utf8')).scripts[script].split(' ')
  const child = spawn(process.execPath, args, { cwd: project, env: { ...env, PORT: '0', ...variables } })
  t.after(() => child.kill('SIGKILL'))
  const closed = once(child, 'close')
  const output = { stdout: '', stderr: '' }
  for (const name in output) child[name].on('data', (chunk) => (output[name] += chunk))
  return { child, closed, output }
}

async function start(t, databaseUrl, script = 'start', variables = {}) {
  const { child, closed, output } = startScript(t, script, { ...variables, DATABASE_URL: databaseUrl })
  const [, url] = await eventually('the example listens', () => {
    assert.equal(child.exitCode, null, output.stderr)
    return /listening on (.+)\n/.exec(output.stdout)
  })
  async function request(path, body) {
    const response = await fetch(url + path, body && { method: 'POST', body: JSON.stringify(body) })
    return { status: response.status, ...(await response.json()) }
  }
  const resultOf = ({ job }) => eventually('the job completes', async () => (await request(job)).result)
  return { url, child, closed, output, request, resultOf }
}

async function assertShows(page, status, text) {
  await page.locator('#status', { hasText: status }).waitFor()
  await page.locator('#text', { hasText: text.slice(-9) }).waitFor()
  assert.equal(await page.innerText('#text'), text)
}

test('the SaaS example type-checks', async () => {
  await run(project, 'node_modules/.bin/tsc').catch((error) => assert.fail(error.stdout || error))
})

test('the SaaS example signs up, bills, keeps tenants apart, and finishes a job after SIGTERM', async (t) => {
  const postgres = await startPostgres()
  t.after(() => postgres.stop())
  const { child, closed, output, request, resultOf } = await start(t, postgres.url)
  const rows = (text) => query(postgres.url, text)

  const acme = await request('/tenants', { name: 'Acme', email: 'ada@example.com' })
  assert.deepEqual(await resultOf(acme), { sentTo: 'ada@example.com' })
  assert.equal((await request('/tenants', { name: 'Again', email: 'ada@example.com' })).status, 409)
  const other = await request('/tenants', { name: 'Other', email: 'bob@example.com' })
  assert.equal((await request(acme.job.replace(acme.id, other.id))).status, 404)

  const bill = (cents) => request(`/tenants/${acme.id}/invoices`, { cents, dueAt: '2020-01-31T00:00:00Z' })
  assert.match((await bill(-1)).error, /cents/)
  const { invoiceId } = await resultOf(await bill(4900))

  const app = new Millpond({ database: postgres.url })
  try {
    assert.equal((await app.schedules().next()).value.queue, 'mark-overdue')
    await (await app.task('mark-overdue').enqueue()).result()
  } finally {
    await app.close()
  }
  assert.deepEqual(await rows('select id, overdue from invoices'), [{ id: invoiceId, overdue: true }])

  // The lock keeps a handler running until the shutdown has begun.
  const lock = new pg.Client(postgres.url)
  await lock.connect()
  try {
    await lock.query('begin; lock table invoices')
    const { job } = await bill(100)
    const waiting = "select from pg_stat_activity where wait_event_type = 'Lock' and query ~ 'invoices'"
    await eventually('the handler waits', async () => (await rows(waiting)).length > 0)
    child.kill('SIGTERM')
    await eventually('the API is closed', () =>
      request(job).then(
        () => false,
        () => true
      )
    )
  } finally {
    await lock.end()
  }
  assert.deepEqual({ exit: await closed, stderr: output.stderr }, { exit: [0, null], stderr: '' })
  assert.deepEqual(await rows('select cents from invoices order by cents'), [{ cents: 100 }, { cents: 4900 }])
})

test('the SaaS example imports 5,000 rows through a server kill, and serves another tenant meanwhile', async (t) => {
  const postgres = await startPostgres()
  const [lock, app] = [new pg.Client(postgres.url), new Millpond({ database: postgres.url })]
  t.after(() => Promise.all([lock.end(), app.close()]).then(() => postgres.stop()))
  const { child, output, request, resultOf } = await start(t, postgres.url)
  const acme = await request('/tenants', { name: 'Acme', email: 'ada@example.com' })
  const other = await request('/tenants', { name: 'Other', email: 'bob@example.com' })
  const emails = Array.from({ length: 5000 }, (_, n) => (n % 1000 === 999 ? 'invalid' : `user${n}@example.com`))

  // Uncommitted copies of these rows block every handler, so on any machine the import stays below row 600.
  await lock.connect()
  await lock.query('begin')
  await lock.query('insert into contacts select $1, unnest($2::text[])', [acme.id, emails.slice(500, 600)])
  const large = await request(`/tenants/${acme.id}/imports`, { emails })
  await eventually('the import runs', async () => (await request(large.job)).rows.completed > 0)
  await halt(serversOf(child)[0], 'SIGKILL')
  const small = await request(`/tenants/${other.id}/imports`, { emails: ['eve@example.com'] })
  assert.equal((await request(large.job)).state, 'created')
  await lock.query('rollback')

  assert.deepEqual(await resultOf(small), { total: 1, imported: 1, failed: 0 })
  const summary = await app.jobQueue('summarize-import').result(large.job.split('/').at(-1), { timeoutMs: 300_000 })
  assert.deepEqual(summary, { total: 5000, imported: 4995, failed: 5 })
  assert.deepEqual(await query(postgres.url, 'select count(*)::int from contacts'), [{ count: 4996 }])

  const jobs = await collect(app.jobQueue('import-contact').findJobs({ pageSize: 1000 }))
  const { startTime } = jobs.find(({ group }) => group.id === other.id)
  const earlier = jobs.filter((job) => job.startTime < startTime).length
  assert.ok(earlier < 600, `${earlier} rows started before the other tenant's`)

  const { status } = await app.jobQueue('summarize-import').get()
  assert.deepEqual([status.totalCount, status.completedCount], [2, 2])
  const lines = await eventually('the summary is printed', () => output.stdout.match(/imported \d+ of 5000/g))
  assert.deepEqual(lines, ['imported 4995 of 5000'])
})

test('the SaaS example pays only an approved refund, escalates a failed one, and does not ask again after a restart', async (t) => {
  const postgres = await startPostgres()
  t.after(() => postgres.stop())
  const first = await start(t, postgres.url)
  const acme = await first.request('/tenants', { name: 'Acme', email: 'ada@example.com' })
  const other = await first.request('/tenants', { name: 'Other', email: 'bob@example.com' })
  const [small, large, huge] = await Promise.all(
    [900, 90_000, 9_000_000].map((cents) => first.request(`/tenants/${acme.id}/refunds`, { cents }))
  )
  for (const { job } of [small, large, huge]) {
    await eventually('the refund waits', async () => (await first.request(job)).waitingFor === 'approval')
  }
  first.child.kill('SIGTERM')
  assert.deepEqual(await first.closed, [0, null])
  assert.equal(first.output.stdout.match(/to finance/g).length, 3)

  const { child, closed, output, request, resultOf } = await start(t, postgres.url)
  const decide = async (job, approved) => (await request(`${job}/approval`, { approved, by: 'Grace' })).status
  assert.equal(await decide(large.job.replace(acme.id, other.id), true), 404)
  assert.equal(await decide(large.job, 'yes'), 400)
  assert.deepEqual([await decide(small.job, true), await decide(large.job, false)], [202, 202])
  assert.deepEqual([await resultOf(small), await resultOf(large)], [{ outcome: 'paid' }, { outcome: 'rejected' }])
  assert.equal(await decide(large.job, true), 409)
  await decide(huge.job, true)
  const escalations = await eventually('support is notified', () => output.stdout.match(/to support.*\n/g))
  assert.match(escalations.join(''), /^.* 9000000 cents .*call "pay".* exceeds the payment limit\n$/)
  assert.deepEqual(await query(postgres.url, 'select cents, approved_by from refunds'), [
    { cents: 900, approved_by: 'Grace' }
  ])
  child.kill('SIGTERM')
  await closed
  assert.doesNotMatch(output.stdout, /to finance/)
})

test('the SaaS example shows a browser the same text after a reload, a server kill and a retry', async (t) => {
  const postgres = await startPostgres()
  const lock = new pg.Client(postgres.url)
  t.after(() => lock.end().then(() => postgres.stop()))
  const [{ url, child, closed, request }, page] = await Promise.all([start(t, postgres.url), openPage(t)])
  const acme = await request('/tenants', { name: 'Acme', email: 'ada@example.com' })
  const other = await request('/tenants', { name: 'Other', email: 'bob@example.com' })
  const opening = 'You have 0 contacts. We have sent you'

  // The lock stops the handler in the middle of its second step.
  await lock.connect()
  await lock.query('begin; lock table invoices')
  const statement = await request(`/tenants/${acme.id}/statements`, {})
  assert.equal((await request(`${statement.page.replace(acme.id, other.id)}/events`)).status, 404)
  await page.goto(url + statement.page)
  await assertShows(page, 'active', opening)
  await page.reload()
  await assertShows(page, 'active', opening)

  await halt(serversOf(child)[0], 'SIGKILL')
  const cancel =
    "select pg_cancel_backend(pid) from pg_stat_activity where wait_event_type = 'Lock' and query ~ 'count.*invoices'"
  await eventually('the step fails', async () => (await query(postgres.url, cancel)).length > 0)
  await lock.query('rollback')
  await assertShows(page, 'completed', `${opening} 0 invoices.`)
  await page.reload()
  await assertShows(page, 'completed', `${opening} 0 invoices.`)
  assert.match(await (await fetch(`${url}${statement.page}/events`)).text(), /"run":2/)
  child.kill('SIGTERM')
  assert.deepEqual(await closed, [0, null])
})

test("the SaaS example's web process stops while a viewer is open, whose page keeps its text behind a proxy", async (t) => {
  const postgres = await startPostgres()
  const server = await startServer({ databaseUrl: postgres.url })
  const lock = new pg.Client(postgres.url)
  t.after(() => Promise.all([lock.end(), server.stop()]).then(() => postgres.stop()))
  const variables = { MILLPOND_URL: server.url }
  const worker = startScript(t, 'worker', { ...variables, DATABASE_URL: postgres.url })
  const [web, page] = await Promise.all([start(t, postgres.url, 'web', variables), openPage(t)])
  const proxyUrl = await startHaproxy(t, web.url)
  await eventually('the worker starts', () => worker.output.stdout)
  const acme = await web.request('/tenants', { name: 'Acme', email: 'ada@example.com' })
  const opening = 'You have 0 contacts. We have sent you'

  // The lock stops the handler in the middle of its second step.
  await lock.connect()
  await lock.query('begin; lock table invoices')
  const statement = await web.request(`/tenants/${acme.id}/statements`, {})
  await page.goto(proxyUrl + statement.page)
  await assertShows(page, 'active', opening)

  const refused = page.waitForResponse((response) => response.status() >= 502)
  web.child.kill('SIGTERM')
  const exit = await beforeTimers(web.closed, 30_000)
  assert.deepEqual({ exit, stderr: web.output.stderr }, { exit: [0, null], stderr: '' })
  await refused
  await assertShows(page, 'active', opening)

  await lock.query('rollback')
  await start(t, postgres.url, 'web', { ...variables, PORT: new URL(web.url).port })
  await assertShows(page, 'completed', `${opening} 0 invoices.`)
})

test("the guide to following a job shows the SaaS example's page", () => {
  const [shown] = blocks(readFileSync(join(repository, 'docs/guides/follow-a-job.md'), 'utf8'), 'html')
  assert.ok(readFileSync(join(project, 'src/statement.html'), 'utf8').includes(shown))
})

test("the SaaS example runs on its README's sender key, send-only role and worker key", async (t) => {
  const postgres = await startPostgres()
  const server = await startSecuredServer({ databaseUrl: postgres.url })
  t.after(() => server.stop().then(() => postgres.stop()))
  const [, section] = readFileSync(join(project, 'README.md'), 'utf8').split('## With a separate server')
  await query(postgres.url, blocks(section, 'sql')[0])
  const access = (key) => ({ MILLPOND_URL: server.url, MILLPOND_API_KEY: key })
  const script = `npx() { shift; "${binary}" "$@"; }\n${blocks(section, 'sh')[0]}printf %s "$WORKER_KEY $WEB_KEY"`
  const keys = execFileSync('sh', ['-euc', script], { env: access(server.adminKey), encoding: 'utf8', stdio: 'pipe' })
  const [workerKey, webKey] = keys.split(' ')
  const urlOf = (role) => postgres.url.replace('postgres@', `${role}@`)

  const worker = startScript(t, 'worker', { ...access(workerKey), DATABASE_URL: urlOf('worker') })
  const web = await start(t, urlOf('web'), 'web', access(webKey))
  await eventually('the worker starts', () => worker.output.stdout || worker.output.stderr)
  assert.equal(worker.output.stderr, '')
  async function post(path, body) {
    const response = await web.request(path, body)
    assert.ok(response.status < 300, web.output.stderr)
    return response
  }

  const acme = await post('/tenants', { name: 'Acme', email: 'ada@example.com' })
  assert.deepEqual(await web.resultOf(acme), { sentTo: 'ada@example.com' })
  const tenant = `/tenants/${acme.id}`
  await web.resultOf(await post(`${tenant}/invoices`, { cents: 4900, dueAt: '2030-01-31T00:00:00Z' }))
  await web.resultOf(await post(`${tenant}/imports`, { emails: ['eve@example.com'] }))
  const refund = await post(`${tenant}/refunds`, { cents: 900 })
  await post(`${refund.job}/approval`, { approved: true, by: 'Grace' })
  assert.deepEqual(await web.resultOf(refund), { outcome: 'paid' })
  const { page } = await post(`${tenant}/statements`, {})
  const events = await (await fetch(`${web.url}${page}/events`)).text()
  const words = [...events.matchAll(/^data: (.*)/gm)].map(([, event]) => JSON.parse(event).data)
  assert.equal(words.join(''), 'You have 1 contacts. We have sent you 1 invoices. ')

  for (const { child, closed, output } of [web, worker]) {
    child.kill('SIGTERM')
    assert.deepEqual({ exit: await closed, stderr: output.stderr }, { exit: [0, null], stderr: '' })
  }
})
