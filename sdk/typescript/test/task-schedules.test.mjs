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
async function start(t, schedules, { url = fixture.server.url, timed = false } = {}) {
  const app = new Millpond({ url })
  t.after(() => app.close({ timeoutMs: 0 }))
  for (const [name, schedule] of Object.entries(schedules)) app.task(name, { schedule }, () => {})
  const { mock } = t.mock.method(TaskSchedules.prototype, 'watch', timed ? undefined : () => {}, { times: 1 })
  const workers = await app.work()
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
