// Schedules whose occurrences are skipped while the previous one's job is unfinished.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Millpond } from 'millpond'

import { collect, useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const EVERY_SECOND = 'FREQ=SECONDLY'

describe('overlap', { concurrency: true }, () => {
  const fixture = useClient()
  const scheduleOf = async ({ name }) => (await collect(fixture.millpond.schedules(name)))[0]
  const jobsOf = (queue, count) =>
    eventually(`the schedule has sent ${count} jobs`, async () => {
      const jobs = await collect(queue.findJobs())
      return jobs.length >= count && jobs
    })

  async function untilSkipped(queue) {
    const { skippedCount = 0 } = await scheduleOf(queue)
    await eventually('an occurrence is skipped', async () => {
      const schedule = await scheduleOf(queue)
      return schedule.skippedCount > skippedCount && schedule.lastSkipReason === 'duplicate_key'
    })
  }

  test('a suspended run skips later occurrences, and has the options of its task', async (t) => {
    const app = new Millpond({ url: fixture.server.url })
    t.after(() => app.close({ timeoutMs: 0 }))
    const options = { schedule: { intervalMs: 1000, overlap: 'skip' }, retryLimit: 7, priority: 4 }
    const sync = app.workflow('sync', options, (_, job) => job.receiveSignal('go'))
    await app.work({ handleSignals: false })
    const [{ id }] = await jobsOf(sync.queue, 1)
    await eventually('the job waits', async () => (await sync.job(id).get()).waitingFor)
    await untilSkipped(sync.queue)
    const jobs = await jobsOf(sync.queue, 1)
    assert.deepEqual(
      jobs.map(({ dedupKey, retryLimit, priority }) => [dedupKey, retryLimit, priority]),
      [['schedule:sync', 7, 4]]
    )
    await sync.job(id).sendSignal('go')
    await jobsOf(sync.queue, 2)
  })

  const fetchOne = async (queue) => (await queue.fetch())[0]
  for (const [ending, end, options] of [
    ['completes', async (queue) => queue.complete(await fetchOne(queue))],
    ['fails', async (queue) => queue.fail(await fetchOne(queue))],
    ['times out', fetchOne, { expireInMs: 1000 }],
    ['is cancelled', (queue, id) => queue.cancelJobs(id)],
    ['is deleted', (queue, id) => queue.deleteJobs(id)]
  ]) {
    test(`a run that ${ending} frees the key`, async () => {
      const queue = await fixture.newQueue({ retryLimit: 0, ...options })
      await queue.schedule(EVERY_SECOND, { overlap: 'skip' })
      await untilSkipped(queue)
      const [{ id }] = await jobsOf(queue, 1)
      await end(queue, id)
      await eventually('the next run is sent', async () => (await scheduleOf(queue)).lastJobId !== id)
    })
  }

  test('a manual retry of an old run is refused beside a newer one', async () => {
    const queue = await fixture.newQueue({ retryLimit: 0 })
    await queue.schedule(EVERY_SECOND, { overlap: 'skip' })
    const [{ id }] = await jobsOf(queue, 1)
    await queue.fail(await fetchOne(queue))
    await jobsOf(queue, 2)
    await assert.rejects(queue.retryJobs(id), { code: 'job_conflict', message: /duplicate_key/ })
    assert.equal((await queue.getJob(id)).state, 'failed')
  })

  test('the longest key of a schedule works', async () => {
    const queue = await fixture.newQueue()
    const key = 'k'.repeat(255)
    assert.equal((await queue.schedule('@yearly', { key, overlap: 'skip' })).job.dedupKey, `schedule:${key}`)
  })

  test('is allowed by default, and its value is checked', async () => {
    const queue = await fixture.newQueue()
    for (const overlap of [undefined, 'allow'])
      assert.equal((await queue.schedule('@yearly', { overlap })).job.dedupKey, undefined)
    await assert.rejects(queue.schedule('@yearly', { overlap: true }), { field: 'overlap' })
    for (const job of [{ dedupKey: 'own' }, { dedupWindowMs: 1000 }])
      await assert.rejects(queue.schedule('@yearly', { overlap: 'skip', job }), { field: `job.${Object.keys(job)}` })
    const declare = () => fixture.millpond.task('wrong', { schedule: { intervalMs: 1000, overlap: 'queue' } }, () => {})
    assert.throws(declare, { message: 'schedule.overlap is "queue", expected "allow" or "skip"' })
  })
})
