// The Jobs page, a job's page, flows and workers. `forms.test.mjs` has the actions on selected jobs.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import {
  click, environment, eventually, jobIn, jobWithSteps, listedJobs, navigate, open, openLive, refreshUntil, sendJobs, shows, startJob,
  startServer, texts
} from './harness.mjs'

const server = await startServer()

async function withQueues(name) {
  const env = await environment(server, name)
  for (const queue of ['reports', 'videos']) await env.api(`jobQueues?queue_id=${queue}`, { retry_limit: 0 })
  return env
}

function follow(page, link) {
  return Promise.all([page.waitForEvent('load'), link.click()])
}

const selectState = (page, state) => follow(page, page.locator('.segments a', { hasText: state }))

/** Returns the first row of a table, by column. */
async function firstRow(within) {
  const cells = await texts(within.locator('tbody tr:first-child td'))
  return Object.fromEntries((await texts(within.locator('th'))).map((column, index) => [column, cells[index]]))
}

test('jobs are listed newest first across queues, and paging keeps the filters', async t => {
  const [env, page] = [await withQueues('paging'), await open(t, server)]
  const oldest = await sendJobs(env, 'videos', [{}])
  const reports = (await sendJobs(env, 'reports', Array(52).fill({}))).reverse()
  const newest = await sendJobs(env, 'videos', [{}])
  const checkPages = async expected => {
    assert.deepEqual(await listedJobs(page), expected.slice(0, 50))
    await click(page, 'Older jobs')
    assert.deepEqual(await listedJobs(page), expected.slice(50))
    assert.deepEqual(await texts(page.locator('.pager a')), ['First page'])
  }
  await page.goto(env.at('/'))
  await navigate(page, 'Jobs')
  await checkPages([...newest, ...reports, ...oldest])
  await page.locator('[name=queue]').fill('reprots')
  await click(page, 'Filter')
  assert.match(await page.getByRole('alert').innerText(), /reprots/)
  await page.locator('[name=queue]').fill('reports')
  await click(page, 'Filter')
  await selectState(page, 'Ready 52')
  await checkPages(reports)
})

test('each state lists only its jobs, with its own columns', async t => {
  const [env, page, queue, ids] = [await withQueues('states'), await open(t, server), 'videos', {}]
  for (const state of ['completed', 'failed', 'cancelled', 'deferred']) {
    ids[state] = await jobIn(env, queue, state, { data: state, output: { message: 'Disk full' } })
  }
  const flow = await env.api('jobs:flow', { jobs: [{ queue, ref: 'active' }, { queue, ref: 'blocked', depends_on: ['active'] }] })
  await (await startJob(env, queue, 'web')).report({ progress: { done: 1, total: 4 } })
  Object.assign(ids, flow.ids, { ready: await jobIn(env, 'reports', 'ready', { priority: 4 }) })
  const [past, Duration, Attempts] = [/^now$| ago$/, /^[\d.]+ (ms|s|min)$/, /^1 of 1$/]
  await page.goto(env.at('/ui/jobs'))
  for (const [state, columns] of Object.entries({
    ready: { Priority: /^4$/, Attempts: /^0 of 1$/, 'Ready since': past },
    deferred: { Payload: /deferred/, 'Next attempt': /^in \d+ (min|h)$/ },
    blocked: { 'Waits for': /^1 parent$/, Created: past },
    active: { Progress: /^25%$/, Worker: /^web:7$/, Duration },
    completed: { Attempts, Duration, Finished: past },
    failed: { Error: /^Disk full/, Attempts, Duration, Finished: past },
    cancelled: { Created: past, Finished: past }
  })) {
    await selectState(page, `${state} 1`)
    assert.deepEqual(await listedJobs(page), [ids[state]], state)
    const row = await firstRow(page)
    for (const [column, pattern] of Object.entries(columns)) assert.match(`${row[column]}`, pattern)
  }
})

test('finished jobs are ordered and filtered by their finish time', async t => {
  const [env, page] = [await withQueues('finished'), await open(t, server)]
  const slow = await jobIn(env, 'videos', 'active')
  const fast = await jobIn(env, 'reports', 'completed')
  const between = new Date(Date.parse((await env.api(`jobQueues/reports/jobs/${fast}`)).finish_time) + 1)
  await eventually('the clock has advanced', () => Date.now() > between.getTime() + 10)
  await env.api('jobQueues/videos:complete', { jobs: [{ id: slow }] })
  const time = between.toISOString().slice(0, -1)
  for (const [query, expected] of [
    ['state=completed', [slow, fast]],
    [`state=completed&from=${time}`, [slow]],
    [`state=completed&to=${time}`, [fast]],
    [`to=${time}`, [fast, slow]],
    ['last=1ms', []]
  ]) {
    await page.goto(env.at(`/ui/jobs?${query}`))
    assert.deepEqual(await listedJobs(page), expected, query)
  }
  await page.locator('[name=last]').selectOption('Last hour')
  await click(page, 'Filter')
  assert.deepEqual([await page.locator('[name=last]').inputValue(), await listedJobs(page)], ['1h', [fast, slow]])

  await page.goto(env.at('/ui/jobs?last=1ms&from=2020-01-01T00:00'))
  await shows(page, 'Two time filters are set')
  assert.deepEqual(await listedJobs(page), [])
  await click(page, 'Use only From and Until')
  assert.deepEqual([await page.getByLabel('From').inputValue(), await listedJobs(page)], ['2020-01-01T00:00', [fast, slow]])
})

test("times and time filters use the viewer's zone", async t => {
  const [env, page] = [await withQueues('zone'), await open(t, server, { timezoneId: 'Asia/Tokyo' })]
  const year = new Date().getUTCFullYear() + 1
  const [id] = await sendJobs(env, 'reports', [{ start_at: `${year}-01-02T20:00:00Z` }])
  await page.goto(env.at(`/ui/queues/reports/jobs/${id}`))
  await page.getByText(`From ${year}-01-03 05:00:00 JST`).waitFor()

  const colleague = await open(t, server)
  const inTokyo = hours => new Date(Date.now() + (9 + hours) * 3_600_000).toISOString().slice(0, 16)
  await navigate(page, 'Jobs')
  for (const [from, to, expected] of [[-1, 1, [id]], [1, 2, []], [-10, -8, []]]) {
    await page.getByLabel('From').fill(inTokyo(from))
    await page.getByLabel('Until').fill(inTokyo(to))
    await click(page, 'Filter')
    await shows(page, 'Clear filters')
    assert.deepEqual(await listedJobs(page), expected)
    await colleague.goto(page.url())
    await shows(colleague, 'From and Until are in Asia/Tokyo.')
    assert.deepEqual(await listedJobs(colleague), expected)
  }
})

test('an ID in the text filter leads to its job, which warns that its worker is missing', async t => {
  const [env, page] = [await withQueues('missing'), await open(t, server)]
  await sendJobs(env, 'reports', [{}])
  const { id, watch } = await startJob(env, 'reports', 'gone')
  await watch(1)
  await eventually('the worker is missing', async () => (await env.api('workers')).workers[0].state === 'missing')
  await page.goto(env.at(`/ui/jobs?search=${id}`))
  await click(page, 'Open the job with this ID')
  await shows(page, 'Its worker, gone:7, is missing.')
  await page.goto(env.at('/ui/jobs?state=active'))
  assert.deepEqual(await texts(page.locator('[data-label=Worker]')), ['gone:7 Missing'])
})

test('a checked job suspends refreshes, and an action skips jobs in other states', async t => {
  const env = await withQueues('selection')
  const failed = await jobIn(env, 'reports', 'failed')
  const page = await openLive(t, server, env.at('/ui/jobs'))
  await page.getByLabel(`Select job ${failed}`).check()
  await jobIn(env, 'videos', 'completed')
  let refreshes = 0
  page.on('request', request => (refreshes += request.resourceType() === 'fetch'))
  await refreshUntil(page, 'a whole refresh has passed', () => refreshes >= 2)
  assert.deepEqual(await listedJobs(page), [failed])
  await page.getByLabel(`Select job ${failed}`).uncheck()
  await refreshUntil(page, 'the new job appears', async () => (await listedJobs(page)).length === 2)
  await page.getByLabel('Select all 2').check()
  await click(page, 'Retry')
  await shows(page, 'Retried 1 job, and skipped 1 job.')
  assert.deepEqual(await texts(page.locator('[data-label=Status]')), ['Completed', 'Ready'])
})

test('Enter on a checkbox performs no action', async t => {
  const env = await withQueues('enter')
  const id = await jobIn(env, 'reports', 'ready')
  const page = await openLive(t, server, env.at('/ui/jobs?state=ready'))
  const requests = []
  page.on('request', request => requests.push(request))
  await page.getByLabel(`Select job ${id}`).check()
  await page.getByLabel(`Select job ${id}`).press('Enter')
  await navigate(page, 'Overview')
  assert.deepEqual(requests.filter(request => request.method() === 'POST').map(request => request.url()), [])
  assert.equal((await env.api(`jobQueues/reports/jobs/${id}`)).state, 'created')
})

test('a blocked grandchild leads to its failed root, whose retry unblocks the flow', async t => {
  const [env, page] = [await withQueues('flow'), await open(t, server)]
  const { ids } = await env.api('jobs:flow', {
    jobs: [
      { queue: 'videos', ref: 'download' },
      { queue: 'videos', ref: 'encode', depends_on: ['download'] },
      { queue: 'reports', ref: 'publish', depends_on: ['encode'] }
    ]
  })
  const finishRoot = async verb => {
    await env.api('jobQueues/videos:fetch', { wait: '20s' })
    await env.api(`jobQueues/videos:${verb}`, { jobs: [{ id: ids.download }] })
  }
  const nodes = async () => (await texts(page.locator('.graph a title'))).sort()
  await finishRoot('fail')
  await page.goto(env.at('/?attention=true'))
  await shows(page, 'blocks a flow')
  await click(page, 'failed job')
  assert.equal(await page.locator('h1').innerText(), ids.download)

  await page.goto(env.at('/ui/jobs?state=blocked'))
  await follow(page, page.getByRole('link', { name: 'publish' }))
  await click(page, 'Open download, which failed')
  assert.equal(await page.locator('h1').innerText(), ids.download)

  await click(page, 'Open the flow')
  await shows(page, 'The flow is blocked by 1 job')
  assert.deepEqual(await nodes(), ['download: Failed · videos', 'encode: Blocked · videos', 'publish: Blocked · reports'])
  assert.equal(await page.locator('.graph .edge').count(), 2)
  for (const ref of ['publish', 'download']) {
    await follow(page, page.locator('.graph a', { hasText: ref }))
    assert.equal(await page.locator('h1').innerText(), ids[ref])
  }
  await click(page, 'Retry')
  await finishRoot('complete')
  assert.equal((await env.api('jobQueues/videos:fetch', { wait: '20s' })).jobs[0].id, ids.encode)
  await click(page, 'Open the flow')
  assert.deepEqual(await nodes(), ['download: Completed · videos', 'encode: Active · videos', 'publish: Blocked · reports'])
  assert.equal(await page.getByText('The flow is blocked').count(), 0)
})

test("a running job's progress, logs and failure appear without a reload", async t => {
  const [env, trace] = [await withQueues('progress'), '4bf92f3577b34da6a3ce929d0e0e4736']
  await sendJobs(env, 'videos', [{ trace_context: { traceparent: `00-${trace}-00f067aa0ba902b7-01` } }])
  const { id, report } = await startJob(env, 'videos', 'web')
  const page = await openLive(t, server, env.at(`/ui/queues/videos/jobs/${id}`))
  let loads = 0
  page.on('load', () => loads++)
  for (const text of [`Trace ID\n${trace}`, 'running for', 'on web:7']) await shows(page, text)
  for (const percent of [25, 75]) {
    await report({ progress: { percent }, logs: [`frame ${percent}`] })
    await refreshUntil(page, `the job is at ${percent}%`, () => page.getByText(`${percent}%`, { exact: true }).count())
    assert.equal(await page.locator('progress').evaluate(bar => bar.value), percent)
  }
  assert.deepEqual((await texts(page.locator('.logs li'))).map(line => line.split('#1 ')[1]), ['frame 25', 'frame 75'])

  const output = { name: 'Error', message: 'Disk full', stack: 'Error: Disk full\n    at encode (video.js:12)' }
  await env.api('jobQueues/videos:fail', { jobs: [{ id }], output })
  await refreshUntil(page, 'the failure appears', () => page.locator('.timeline pre').count())
  assert.equal((await page.locator('main').innerText()).match(/video\.js:12/g).length, 1)
  assert.equal(loads, 0)
})

test('workers are listed with their queues, slots and running jobs', async t => {
  const [env, page] = [await withQueues('workers'), await open(t, server)]
  for (const queue of ['reports', 'videos']) await sendJobs(env, queue, [{}])
  await startJob(env, 'reports', 'batch')
  const { id, watch } = await startJob(env, 'videos', 'web')
  await page.goto(env.at('/'))
  await watch(4)
  await navigate(page, 'Workers')
  assert.deepEqual(await texts(page.locator('main h2')), ['batch:7', 'web:7'])
  const { 'Running, longest first': running, ...row } = await firstRow(page.locator('section', { hasText: 'web:7' }))
  assert.deepEqual(row, { Queue: 'videos', Slots: '4', Active: '1' })
  assert.match(running, RegExp(`^${id} for [\\d.]+ (ms|s|min)$`))
  await click(page, id)
  await click(page, 'web:7')
  assert.deepEqual(await texts(page.locator('main h2')), ['web:7'])
})

test("a job's page lists its steps, and offers only the actions that apply to them", async t => {
  const [env, page] = [await withQueues('steps'), await open(t, server)]
  const steps = [{ name: 'write', duration: '2s', result: { title: 'Ponds' } }, { name: 'check', duration: '0.25s', result: false }]
  const section = page.locator('.timeline [data-depth="1"]')
  const actionsOf = async id => {
    await page.goto(env.at(`/ui/queues/videos/jobs/${id}`))
    return texts(page.locator('main').locator('a, button').filter({ hasText: /Send signal|Stop waiting|Retry from the start/ }))
  }
  assert.deepEqual(await actionsOf(await jobIn(env, 'videos', 'failed')), [])
  assert.equal(await section.count(), 0)
  assert.deepEqual(await actionsOf(await jobWithSteps(env, 'videos', steps)), ['Retry from the start…'])
  const waiting = await jobWithSteps(env, 'videos', [...steps, { kind: 'wait', name: 'approval' }])
  assert.deepEqual((await actionsOf(waiting)).sort(), ['Send signal…', 'Stop waiting…'])
  assert.match((await texts(section)).join(), /write.*2(\.0+)? s.*"title": ?"Ponds".*check.*250 ms.*false.*approval/)
})

test("a job's page shows failed steps, cancelled waits and the step that failed an attempt", async t => {
  const [env, page] = [await withQueues('failed-steps'), await open(t, server)]
  const error = { name: 'Error', message: '<b>declined', stack: 'at charge' }
  const card = { name: 'card', error, order: 1 }
  const listed = () => texts(page.locator('.timeline [data-depth="1"]'))
  await page.goto(env.at(`/ui/queues/videos/jobs/${await jobWithSteps(env, 'videos', [card], [0])}`))
  assert.match((await listed())[0], /card Failed Retryable/)
  assert.match((await texts(page.locator('[data-key=timeline]')))[0], /Attempt 1 Failed .*in step card/)

  const id = await jobWithSteps(env, 'videos', [
    card,
    { name: 'wallet', error: { code: 7 }, order: 2, tries: 4, final: true },
    { name: 'ship', error, tries: 2, retry: true, retry_delay: '1h' },
    { name: 'paid', kind: 'wait', order: 0 },
    { name: 'paid', number: 3, cancel: true }
  ])
  await page.goto(env.at(`/ui/queues/videos/jobs/${id}`))
  const [caught, final, retrying, cancelled] = await listed()
  assert.match(caught, /card Failed Caught.*Error: <b>declined.*at charge/)
  assert.match(final, /wallet Failed Final.*try 4.*"code":7/)
  assert.match(retrying, /ship Retrying.*next try at \d.*try 2/)
  assert.match(cancelled, /paid Cancelled .*Wait/)
  await env.api('jobQueues/videos:cancel', { jobs: [{ id }] })
  await page.reload()
  assert.match((await listed())[2], /ship Failed Not retried(?!.*next try)/)
  await click(page, 'Resume')
  await click(page, 'Retry step now')
  assert.match((await listed())[2], /ship Failed Retryable/)
})

test('a superseded job links to the job that replaced it', async t => {
  const env = await environment(server, 'superseded')
  const page = await open(t, server)
  await env.api('jobQueues?queue_id=q', {})
  const job = { singleton_key: 'k', debounce_delay: '1ms', retry_limit: 1 }
  const older = await jobIn(env, 'q', 'active', job)
  const newer = await jobIn(env, 'q', 'ready', job)
  await env.api('jobQueues/q:fail', { jobs: [{ id: older }] })
  await page.goto(env.at(`/ui/search?q=${older}`))
  await shows(page, `Job ${newer} has replaced it.`)
  await click(page, newer)
  assert.equal(await page.locator('h1').innerText(), newer)
})
