// The schedules of tasks, while several releases of an application run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { TaskSchedules } from '../dist/tasks/schedules.js'
import { collect, useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const [OLD, NEW] = ['0 0 29 2 *', '0 1 29 2 *']
const scheduleOf = async (name) => (await collect(fixture.millpond.schedules(name)))[0]

/** Works tasks with these schedules. Unless `timed`, only `check` runs the checks. */
async function start(t, schedules, { url = fixture.server.url, timed = false, service } = {}) {
  const app = new Millpond({ url })
  t.after(() => app.close({ timeoutMs: 0 }))
  for (const [name, schedule] of Object.entries(schedules)) app.task(name, { schedule }, () => {})
  const { mock } = t.mock.method(TaskSchedules.prototype, 'watch', timed ? undefined : () => {}, { times: 1 })
  const workers = await app.work({ service })
  mock.restore()
  const { id } = app.registry.session.watchers.fetcher.worker
  const isConnected = async () =>
    (await collect(fixture.millpond.workers())).some((worker) => worker.id === id && worker.state === 'connected')
  await eventually('the worker is connected', isConnected)
  return {
    async check(count = 1) {
      while (count-- > 0) await mock.calls[0].this.check()
    },
    stop: () => workers.stop().then(() => eventually('the worker has gone', async () => !(await isConnected())))
  }
}

test("an old worker's restart keeps an added schedule, and changes another only until it stops", async (t) => {
  const newer = await start(t, { added: NEW, changed: NEW })
  const older = await start(t, { added: undefined, changed: OLD })
  await older.check(3)
  assert.ok(await scheduleOf('added'))
  await newer.check()
  assert.equal((await scheduleOf('changed')).expression, OLD)
  await older.stop()
  await newer.check()
  assert.equal((await scheduleOf('changed')).expression, NEW)
})

test('a worker that has set a schedule has until the next check to connect', async (t) => {
  const older = await start(t, { starting: OLD })
  await (await start(t, { starting: NEW })).stop()
  for (const expected of [NEW, OLD]) {
    await older.check()
    assert.equal((await scheduleOf('starting')).expression, expected)
  }
})

test('dropped schedules go with the last old worker, even one that restored them', async (t) => {
  const release = { dropped: OLD, deleted: OLD }
  const left = async () => (await Promise.all(Object.keys(release).map(scheduleOf))).filter(Boolean).length
  const older = await start(t, release)
  await (await start(t, release)).stop()
  const newer = await start(t, { dropped: undefined })
  assert.equal(await left(), 1)
  await older.check()
  await newer.check(3)
  await older.stop()
  await newer.check(2)
  assert.equal(await left(), 2)
  await newer.check()
  assert.equal(await left(), 0)
  await assert.rejects(older.check(), { name: 'AbortError' })
})

test('an unlisted worker only restores missing schedules, with their gap or their pause', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const older = await start(t, { leftover: OLD })
  const newer = await start(t, { leftover: undefined, replaced: NEW, lost: NEW }, proxy)
  await older.stop()
  await (await start(t, { replaced: OLD })).stop()
  const queue = fixture.millpond.jobQueue('lost')
  await queue.unschedule('lost')
  proxy.refuse = ({ url }) => url.endsWith('/workers') && 404
  await newer.check(3)
  for (const name of ['leftover', 'replaced']) assert.equal((await scheduleOf(name)).expression, OLD)
  const lookBack = () => JSON.parse(proxy.requests.findLast(({ url }) => url.endsWith('lost:schedule')).body).look_back
  assert.ok(parseFloat(lookBack()) > 0)

  await queue.pauseSchedule('lost')
  await newer.check()
  await queue.unschedule('lost')
  for (const status of [400, undefined]) {
    proxy.refuse = ({ url }) => url.endsWith(':pauseSchedule') && status
    await newer.check()
  }
  assert.deepEqual([(await scheduleOf('lost')).paused, lookBack()], [true, '0s'])
  await newer.stop()
})

test('a running worker restores its schedule by itself', async (t) => {
  await start(t, { timed: NEW }, { timed: true })
  await fixture.millpond.jobQueue('timed').unschedule('timed')
  await eventually('the schedule is back', () => scheduleOf('timed'))
})

/** Runs a draining worker of tasks with these schedules. */
async function drain(schedules, service) {
  const app = new Millpond({ url: fixture.server.url })
  for (const [name, schedule] of Object.entries(schedules)) app.task(name, { schedule }, () => {})
  await app.work({ drain: true, service })
  const { id } = app.registry.session.watchers.fetcher.worker
  await app.close()
  const isConnected = (worker) => worker.id === id && worker.state === 'connected'
  await eventually('the worker has gone', async () => !(await collect(fixture.millpond.workers())).some(isConnected))
}

/** Returns a function that lists the warnings so far which name a task. */
function recordWarnings(t) {
  const { mock } = t.mock.method(process, 'emitWarning', () => {})
  return (task) => mock.calls.map((call) => call.arguments[0]).filter((text) => text.includes(`task ${task} `))
}

test("a draining worker's schedule survives the workers that share a task, and is no orphan", async (t) => {
  const warningsOf = recordWarnings(t)
  await drain({ alert: undefined, report: OLD })
  await drain({ alert: undefined, thumbnails: undefined })
  await (await start(t, { alert: undefined })).check(3)
  assert.ok(await scheduleOf('report'))
  assert.deepEqual(warningsOf('report'), [])
  await drain({ report: undefined })
  assert.equal(await scheduleOf('report'), undefined)
})

test('an orphan of either SDK gets one warning, once no worker has its queue', async (t) => {
  const warningsOf = recordWarnings(t)
  const queue = await fixture.newQueue()
  await queue.schedule(OLD, { key: 'shop.sweep', annotations: { 'python-worker-id': 'gone' } })
  await queue.schedule(OLD, { key: 'manual' })
  const older = await start(t, { cleanup: OLD })
  const newer = await start(t, { 'clean-up': OLD })
  await newer.check(3)
  assert.deepEqual(warningsOf('cleanup'), [])
  await older.stop()
  await newer.check(6)
  assert.deepEqual(
    ['cleanup', 'shop.sweep', 'manual'].map((task) => warningsOf(task).length),
    [1, 1, 0]
  )
  assert.match(warningsOf('cleanup')[0], /`millpond schedule remove cleanup --key cleanup`.*`service`/)
  assert.ok(await scheduleOf('cleanup'))
})

test("a service removes its renamed task's schedule after the old worker, and no other service's", async (t) => {
  await drain({ common: undefined, digest: OLD }, 'mail')
  const older = await start(t, { common: undefined, sweep: OLD }, { service: 'shop' })
  assert.deepEqual(Object.keys((await scheduleOf('sweep')).annotations).sort(), ['service', 'service-worker-id'])
  const newer = await start(t, { tidy: OLD }, { service: 'shop' })
  await drain({ common: undefined }, 'shop')
  await newer.check(3)
  await older.stop()
  await (await start(t, { common: undefined })).check(3)
  await newer.check(2)
  assert.ok(await scheduleOf('sweep'))
  await newer.check()
  assert.equal(await scheduleOf('sweep'), undefined)
  assert.ok(await scheduleOf('digest'))
  await drain({ common: undefined }, 'mail')
  assert.equal(await scheduleOf('digest'), undefined)
})

test('a service takes over schedules from before its name, and removes those of its Python workers', async (t) => {
  const queue = await fixture.newQueue()
  const annotations = { service: 'billing', 'service-worker-id': 'gone' }
  await queue.schedule(OLD, { key: 'billing.close', annotations })
  await queue.schedule(OLD, { key: 'manual', annotations: { service: 'billing' } })
  await (await start(t, { invoice: OLD, remind: OLD })).stop()
  await (await start(t, { invoice: OLD }, { service: 'billing' })).check(3)
  assert.equal((await scheduleOf('invoice')).annotations.service, 'billing')
  assert.deepEqual([await scheduleOf('remind'), (await scheduleOf(queue.name)).key], [undefined, 'manual'])
})

test("a service's name has 1 to 255 characters", async (t) => {
  for (const service of ['', 'x'.repeat(256), 7, null])
    await assert.rejects(start(t, { named: OLD }, { service }), { field: 'service', limit: '255' })
  await start(t, { named: OLD }, { service: '🐟'.repeat(255) })
})

test('an interval becomes a rule that counts from the epoch', async (t) => {
  for (const [intervalMs, rule] of [
    [90_000, 'SECONDLY;INTERVAL=90'],
    [420_000, 'MINUTELY;INTERVAL=7'],
    [90_000_000, 'HOURLY;INTERVAL=25']
  ]) {
    await start(t, { interval: { intervalMs, input: 1 } })
    const { expression, nextTime, job } = await scheduleOf('interval')
    assert.deepEqual([expression, nextTime % intervalMs, job.data], [`FREQ=${rule}`, 0, 1])
  }
  const intervals = [0, 1500, '1000', null, 1e13].map((intervalMs) => ({ intervalMs }))
  for (const wrong of [...intervals, { expression: NEW }, { timeZone: 'UTC' }]) {
    const declare = () => fixture.millpond.task('wrong', { schedule: { intervalMs: 1000, ...wrong } }, () => {})
    assert.throws(declare, { field: `schedule.${Object.keys(wrong)[0]}` })
  }
})
