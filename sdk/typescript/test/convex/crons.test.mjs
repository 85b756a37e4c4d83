import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'

import { startPostgres } from '../support/postgres.mjs'
import { writeProject } from '../support/project.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { setUpProject } from './support.mjs'

const POOL = 'workpool~scheduled'
const servers = {}
let postgres

before(async () => {
  postgres = await startPostgres()
  servers.PostgreSQL = await startServer({ databaseUrl: await postgres.createDatabase() })
  servers.SQLite = await startServer()
})

after(async () => {
  await Promise.all(Object.values(servers).map((server) => server.stop()))
  await postgres.stop()
})

const project = (declarations) => ({
  'convex/crons.ts': `import { cronJobs } from 'convex/server'
    import { internal } from './_generated/api'
    const crons = cronJobs()
    const { say, hang, read, missing } = internal.work
    ${declarations}
    export default crons`,
  'convex/work.ts': `import { internalAction, internalMutation, internalQuery } from './_generated/server'
    export const say = internalMutation((ctx, { text }) => console.log('said', text))
    export const hang = internalAction(() => new Promise(() => {}))
    export const read = internalQuery(() => null)`
})

async function all(items) {
  const list = []
  for await (const item of items) list.push(item)
  return list
}

const schedulesOf = async (millpond) =>
  Object.fromEntries((await all(millpond.schedules())).map((schedule) => [schedule.key, schedule]))

for (const store of ['SQLite', 'PostgreSQL']) {
  test(`on ${store}, two hosts run each occurrence once, and runs do not overlap`, async (t) => {
    const { millpond, host } = await setUpProject(
      t,
      servers[store],
      project(`crons.interval('tick', { seconds: 1 }, say, { text: 7n })
        crons.interval('rare', { hours: 24 }, say, { text: 'rare' })
        crons.interval('stuck', { seconds: 1 }, hang)`)
    )
    const hosts = await Promise.all([host(), host()])
    for (const each of hosts) await each.until(/scheduled 3 cron jobs/)
    const said = (text) => hosts.flatMap(({ output }) => output.stdout.match(RegExp(`said ${text}\n`, 'g')) ?? [])
    await eventually('each has run or been skipped', async () => {
      const { stuck } = await schedulesOf(millpond)
      return said('7n').length >= 3 && said('rare').length > 0 && stuck.lastSkipReason === 'duplicate_key'
    })
    const queue = millpond.jobQueue(POOL)
    await queue.pauseSchedule('tick')
    const jobsWith = async (text) =>
      (await all(queue.findJobs())).filter(({ data }) => JSON.stringify(data).includes(text))
    const ticks = await eventually('the ticks have finished', async () => {
      const jobs = await jobsWith('$integer')
      return jobs.every((job) => job.state === 'completed') && said('7n').length >= jobs.length && jobs
    })
    assert.equal(said('7n').length, ticks.length)
    assert.equal((await jobsWith('work:hang')).length, 1)

    const rare = await jobsWith('rare')
    assert.equal(rare.length, 1)
    const { nextTime } = (await schedulesOf(millpond)).rare
    assert.equal(nextTime / 1000, Math.floor(rare[0].createTime / 1000) + 86_400)
  })
}

test('a load sets every kind of schedule, keeps the phase of an interval, and removes the rest', async (t) => {
  const kept = (text) => `crons.interval('kept', { minutes: 90 }, say, { text: '${text}' })`
  const { cwd, millpond, host, run } = await setUpProject(
    t,
    servers.SQLite,
    project(`${kept('old')}
      crons.interval('changed', { hours: 5 }, say)
      crons.hourly('hourly', { minuteUTC: 0 }, say)
      crons.hourly('spread', say)
      crons.daily('daily', { hourUTC: 0, minuteUTC: 30 }, say)
      crons.weekly('weekly', { dayOfWeek: 'sunday', hourUTC: 17, minuteUTC: 1 }, say)
      crons.monthly('monthly', { day: 31, hourUTC: 2, minuteUTC: 3 }, say)
      crons.cron('cron', '15 7 * * 1-5', say)
      crons.cron('long'.repeat(100), '0 0 1 1 *', say)
      crons.cron('invalid', 'every day', say)
      crons.hourly('missing', missing)
      crons.hourly('query', read)`)
  )
  await run('work:read')
  assert.deepEqual(await schedulesOf(millpond), {})

  const first = await host()
  await first.until(/scheduled 9 cron jobs/)
  await first.until(/"missing" does not run: the function work:missing does not exist/)
  await first.until(/"query" does not run: the function work:read is a query/)
  await first.until(/"invalid" does not run: .*expression/)
  const before = await schedulesOf(millpond)
  assert.deepEqual(
    ['hourly', 'daily', 'weekly', 'monthly', 'cron'].map((key) => before[key].expression),
    ['0 * * * *', '30 0 * * *', '1 17 * * 0', '3 2 31 * *', '15 7 * * 1-5']
  )
  assert.match(before.spread.expression, /^[1-5]?\d \* \* \* \*$/)
  assert.match(before.kept.expression, /INTERVAL=5400$/)
  await first.stop()

  await millpond.jobQueue(POOL).schedule('0 0 1 1 *', { key: 'by hand' })
  writeProject(
    project(`${kept('new')}; crons.interval('changed', { hours: 6 }, say); crons.hourly('spread', say)`),
    cwd
  )
  const second = await host()
  await second.until(/scheduled 3 cron jobs/)
  const after = await schedulesOf(millpond)
  assert.deepEqual(Object.keys(after), ['by hand', 'changed', 'kept', 'spread'])
  for (const key of ['kept', 'spread']) assert.equal(after[key].expression, before[key].expression)
  assert.equal(after.kept.job.data.args, '{"text":"new"}')
  assert.match(after.changed.expression, /INTERVAL=21600$/)
  await second.stop()

  rmSync(join(cwd, 'convex/crons.ts'))
  await host()
  await eventually('the cron jobs are removed', async () => (await all(millpond.schedules())).length === 1)
})
