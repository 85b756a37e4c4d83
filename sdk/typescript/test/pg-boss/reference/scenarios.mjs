// Short programs that run on either implementation and return what they observed.

import { eventually } from '../../support/wait.mjs'

const DAY = 86_400
/** Workers that fetch again only because they are drained or resumed. */
const PACED = { pollingIntervalSeconds: 3600 }

export async function runScenario({ PgBoss }, options, name) {
  const intervals = { cronMonitorIntervalSeconds: 1, monitorIntervalSeconds: 1 }
  const boss = await new PgBoss({ ...options, ...intervals, supervise: false, persistWarnings: true }).start()
  try {
    for (const queue of ['a/1', 'B']) await boss.createQueue(queue)
    return JSON.parse(JSON.stringify(await SCENARIOS[name](boss)))
  } finally {
    await boss.stop({ graceful: false })
  }
}

async function drainEverything(boss, options) {
  const ran = []
  await boss.pauseQueue('a/1')
  await boss.work('a/1', { ...options, localConcurrency: 2 }, async ([{ data }]) => {
    ran.push(data.step)
    if (data.step === 'fail') throw new Error('failed')
    if (data.step === 'forward') await boss.send('B', { step: 'forwarded' })
  })
  await boss.work('B', { ...options, batchSize: 2, perJobResults: true }, async (jobs) => {
    ran.push(...jobs.map(({ data }) => data.step))
    return jobs.map(({ id, data }) => ({ id, status: data.step === 'forwarded' ? 'deadletter' : 'completed' }))
  })
  const step = (ref, name, ...dependsOn) => ({ ref, name, dependsOn, data: { step: ref } })
  await boss.flow([step('forward', 'a/1'), step('child', 'B', 'forward'), step('fail', 'a/1')])
  await boss.sendAfter('a/1', { step: 'deferred' }, null, DAY)
  const paused = await boss.drain()
  // This drain begins first, and the job of a gate keeps it open until the queue is resumed.
  await boss.createQueue('gate')
  await boss.send('gate')
  let begin
  const begun = new Promise((resolve) => (begin = resolve))
  await boss.work('gate', options, () => begun.then(() => boss.resumeQueue('a/1')))
  const draining = boss.drain()
  begin()
  return { paused, drained: await draining, again: await boss.drain('B'), ran: ran.sort() }
}

export const SCENARIOS = {
  async 'a pause keeps its first time, and a resume wakes the workers'(boss) {
    await boss.pauseQueue('a/1')
    const first = await boss.getQueue('a/1')
    await boss.pauseQueue('a/1')
    const [second] = await boss.getQueues(['a/1'])
    const id = await boss.send('a/1')
    await boss.work('a/1', PACED, async () => {})
    await eventually('the worker has fetched', () => boss.getWipData()[0].lastFetchedOn)
    const { state } = await boss.getJobById('a/1', id)
    await boss.resumeQueue('a/1')
    await eventually('the job runs', async () => (await boss.getJobById('a/1', id)).state === 'completed')
    const { paused, pausedOn } = await boss.getQueue('a/1')
    return [first.paused, first.pausedOn instanceof Date, second.pausedOn - first.pausedOn, state, paused, pausedOn]
  },

  'drain runs retries, children and the jobs that handlers send': (boss) => drainEverything(boss, {}),

  'drain skips polling intervals': (boss) => drainEverything(boss, PACED),

  async 'drain covers one queue, and ends at its timeout'(boss) {
    const unworked = await boss.drain()
    await boss.send('B')
    await boss.work('B', () => new Promise(() => {}))
    await boss.work('a/1', async () => {})
    return [unworked, await boss.drain('a/1'), await boss.drain(undefined, { timeoutSeconds: 0.05 })]
  },

  async 'getSubscriptions filters and pages'(boss) {
    for (const event of ['paid', 'Paid late', 'gone'])
      for (const name of ['a/1', 'B']) await boss.subscribe(event, name)
    await boss.unsubscribe('gone', 'B')
    const [first] = await boss.getSubscriptions('paid')
    await eventually('the clock has moved', () => Date.now() > first.updatedOn.getTime() + 1)
    await boss.subscribe('paid', first.name)
    const all = await boss.getSubscriptions()
    const pages = [
      all,
      await boss.getSubscriptions(undefined, { after: all[1], limit: 2 }),
      await boss.getSubscriptions('paid', { after: first }),
      await boss.getSubscriptions('unknown')
    ]
    return pages.map((page) => page.map(({ createdOn, updatedOn, ...row }) => [row, updatedOn > createdOn]))
  },

  async 'getWarnings returns backlogs and pauses, newest first'(boss) {
    const none = await boss.getWarnings()
    await boss.updateQueue('B', { warningQueueSize: 1 })
    await boss.insert('B', [{}, {}])
    await boss.supervise('B')
    await boss.send('a/1')
    await boss.pauseQueue('a/1')
    await boss.supervise('a/1')
    await boss.supervise('a/1')
    const all = await boss.getWarnings()
    const pages = [
      none,
      all,
      await boss.getWarnings({ limit: 1 }),
      await boss.getWarnings({ after: all[0].id }),
      await boss.getWarnings({ after: all[1].id }),
      await boss.getWarnings({ type: 'queue_backlog' })
    ]
    const describe = ({ type, message, data, createdOn }) => {
      return [type, message.replace(data.pausedOn, 'TIME'), data.name, data.queuedCount, createdOn instanceof Date]
    }
    const queues = (await boss.getQueues()).map(({ name }) => name).filter((name) => !name.startsWith('__pgboss__'))
    return [queues, ...pages.map((page) => page.map(describe))]
  },

  async 'a schedule with second precision sends a job for each occurrence'(boss) {
    const options = { precision: 'second', id: '00000000-0000-4000-8000-000000000001' }
    await boss.schedule('a/1', '* * * * * *', null, options)
    await eventually('three jobs are sent', async () => (await boss.findJobs('a/1')).length >= 3)
    const { createdOn, ...schedule } = await boss.getSchedule('a/1')
    const jobs = await boss.findJobs('a/1')
    return [schedule.options, jobs.length <= (jobs.at(-1).createdOn - createdOn) / 1000 + 1]
  },

  async 'a job can run for 14 days, and a retry restarts its retention'(boss) {
    const id = await boss.send('B', null, { expireInSeconds: 14 * DAY, retentionSeconds: DAY, retryDelay: 2 * DAY })
    await boss.work('B', () => Promise.reject(new Error('failed')))
    await boss.drain()
    const { state, output, expireInSeconds, keepUntil, startAfter } = await boss.getJobById('B', id)
    return [state, output.message, expireInSeconds, keepUntil - startAfter]
  }
}
