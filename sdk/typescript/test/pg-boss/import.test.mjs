// `millpond import-pg-boss`, on schemas that npm's pg-boss wrote.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'

import { query, startPostgres } from '../support/postgres.mjs'
import { fetchIds, HOUR, like, onReference, runImport, uniqueSchema, useServer } from './support.mjs'

const start = useServer()
let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

/** Returns values as they look after the trip from the reference process, without the given fields. */
function comparable(values, omitted) {
  return JSON.parse(JSON.stringify(values, (key, value) => (omitted.test(key) ? undefined : value)))
}

test('an installation is imported once, with only a connection string, and stays unchanged', async (t) => {
  const source = await onReference('installation', 'writeClean', postgres.url, 'pgboss')
  const tables = ['job', 'queue', 'schedule', 'subscription', 'job_dependency', 'version']
  const dump = () =>
    Promise.all(tables.map((table) => query(postgres.url, `select t::text from pgboss.${table} t order by 1`)))
  const original = await dump()
  const boss = new PgBoss(postgres.url)
  t.after(() => boss.stop())
  const warnings = []
  await boss.on('warning', (warning) => warnings.push(warning.data.type)).start()
  assert.deepEqual(warnings.splice(0), ['pg_boss_tables', 'pg_boss_jobs_waiting'])

  const first = await runImport('--database-url', postgres.url)
  assert.deepEqual([first.code, first.stderr], [0, ''])
  assert.match(
    first.stdout,
    /queues: 5 imported.*\nsubscriptions: 1 imported.*\nschedules: 1 imported.*\njobs: 1209 imported/
  )
  assert.deepEqual(await dump(), original)

  await t.test('queues, schedules and subscriptions keep their settings', async () => {
    const volatile = /(Count|On)$|^table$/
    assert.deepEqual(comparable(await boss.getQueues(), volatile), comparable(source.queues, volatile))
    assert.deepEqual(comparable(await boss.getSchedules(), volatile), comparable(source.schedules, volatile))
  })

  await t.test('jobs keep their IDs, order, options, start times and remaining retries', async () => {
    const restarted = /^(createdOn|startedOn|state|retryCount|retryLimit)$/
    const jobs = await boss.findJobs('mail')
    assert.deepEqual(comparable(jobs, restarted), comparable(source.mail, restarted))
    assert.deepEqual(...like(jobs[0], { id: source.retried, retryCount: 0, retryLimit: 3 }))
    assert.deepEqual(await fetchIds(boss, 'bulk', { batchSize: 2000 }), source.bulk)
    for (const id of source.fifo) {
      assert.deepEqual(await fetchIds(boss, 'fifo'), [id])
      await boss.complete('fifo', id)
    }
  })

  await t.test('flows keep their unmet dependencies', async () => {
    const { waiting, free, child } = source.flow
    assert.deepEqual((await fetchIds(boss, 'steps')).sort(), [waiting, free].sort())
    await boss.complete('steps', waiting)
    assert.deepEqual(await fetchIds(boss, 'steps'), [child])
  })

  await t.test(
    'a repeat restores nothing that has since been deleted, and no jobs are reported as waiting',
    async () => {
      await boss.deleteAllJobs()
      await boss.unschedule('mail', 'daily')
      const second = await runImport('--database-url', postgres.url)
      assert.match(second.stdout, /jobs: 0 imported, 1209 already present, 0 skipped/)
      assert.deepEqual([await boss.findJobs('bulk'), await boss.getSchedules()], [[], []])
      await boss.publish('signed up')
      assert.equal((await boss.findJobs('mail')).length, 1)
      await boss.stop()
      await boss.start()
      assert.deepEqual(warnings, ['pg_boss_tables'])
    }
  )
})

test('skipped jobs are reported with the reason, and imported once that is resolved', async (t) => {
  const schema = '"Old Jobs"'
  const ids = await onReference('installation', 'writeObstacles', postgres.url, schema)
  const args = ['--database-url', postgres.url, '--schema', schema, '--url', start.url]
  const boss = await start(t, { q: { retryLimit: 9 } }, { schema })
  const { code, stdout } = await runImport(...args)
  assert.equal(code, 4)
  const reasons = {
    active: 'it is active',
    child: `waits for job q ${ids.active}, which is active`,
    orphan: 'waits for a deleted dependency',
    failed: 'blocks its FIFO key',
    behind: `held by job ${ids.failed}, which is failed`,
    second: `policy does not allow it beside job ${ids.retrying}`
  }
  for (const [job, reason] of Object.entries(reasons))
    assert.match(stdout, new RegExp(`^skipped job \\w+ ${ids[job]}: .*${reason}`, 'm'))
  assert.match(stdout, /jobs: 2 imported, 0 already present, 6 skipped/)
  assert.equal((await boss.getQueue('q')).retryLimit, 9)
  assert.deepEqual([await fetchIds(boss, 'fifo'), await fetchIds(boss, 'stately')], [[ids.free], [ids.retrying]])

  await onReference('installation', 'clearObstacles', postgres.url, schema, ids)
  assert.equal((await runImport(...args)).code, 0)
  assert.deepEqual([await fetchIds(boss, 'q'), await fetchIds(boss, 'fifo')], [[ids.child], [ids.behind]])
  assert.equal((await boss.getJobById('stately', ids.second)).state, 'created')
})

test('jobs keep their trace context, without baggage that exceeds the limits', async (t) => {
  const schema = uniqueSchema()
  const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
  const ids = await onReference('installation', 'writeTraced', postgres.url, schema, {
    traceparent,
    baggage: 'x'.repeat(8192)
  })
  assert.equal((await runImport('--database-url', postgres.url, '--schema', schema, '--url', start.url)).code, 0)
  const environment = `orgs/default/projects/default/envs/${schema}`
  const millpond = await Millpond.connect({ url: start.url, environment })
  t.after(() => millpond.close())
  for (const id of ids) assert.deepEqual((await millpond.jobQueue('q').getJob(id)).traceContext, { traceparent })
})

/** Returns a daily rule whose first occurrence has just passed, so that only a look-back can send a job today. */
function justPassed() {
  const time = new Date(Date.now() - 1000).toISOString().replace(/[-:]|\.\d+/g, '')
  return `DTSTART:${time}\nRRULE:FREQ=DAILY`
}

/** Returns the distinct data of the jobs that schedules have sent, once all due work is done. */
async function fired(boss) {
  await boss.supervise()
  return [...new Set((await boss.findJobs('q')).map((job) => job.data?.key))]
}

test('schedule() does not repeat an occurrence from before the import', async (t) => {
  const [schema, rule] = [uniqueSchema(), justPassed()]
  await onReference('installation', 'writeSchedules', postgres.url, schema, rule, ['same', 'changed', 'recreated'])
  const boss = await start(t, {}, { schema })
  assert.equal((await runImport('--database-url', postgres.url, '--schema', schema, '--url', start.url)).code, 0)

  // Each of the application's processes sets the schedules when it starts.
  for (let starts = 0; starts < 2; starts++) {
    await boss.schedule('q', rule, { key: 'same' }, { key: 'same' })
    await boss.schedule('q', `${rule};INTERVAL=2`, { key: 'changed' }, { key: 'changed' })
    await boss.unschedule('q', 'recreated')
    await boss.schedule('q', rule, { key: 'recreated' }, { key: 'recreated' })
  }
  assert.deepEqual(await fired(boss), [])

  const later = Date.now() + HOUR * 1000
  t.mock.method(Date, 'now', () => later)
  await boss.schedule('q', '* * * * *', { key: 'later' }, { key: 'later' })
  assert.deepEqual(await fired(boss), ['later'])
})

test("schedule() does not repeat an occurrence while pg-boss's tables await their import", async (t) => {
  const [schema, rule] = [uniqueSchema(), justPassed()]
  await onReference('installation', 'writeSchedules', postgres.url, schema, rule, [''])
  const boss = new PgBoss({ url: start.url, connectionString: postgres.url, schema }).on('warning', () => {})
  t.after(() => boss.stop())
  await boss.start()
  await boss.createQueue('q')
  await boss.schedule('q', rule)
  assert.deepEqual(await fired(boss), [])
})

test('invalid arguments and missing schemas are reported', async () => {
  const cases = [
    [[], 2, /--database-url is required/],
    [['--database-url', postgres.url, '--force'], 2, /--force/],
    [['--database-url', postgres.url, '--schema', 'a;b'], 2, /Schema name "a;b"/],
    [['--database-url', postgres.url, '--schema', 'missing'], 1, /schema "missing" holds no pg-boss installation/]
  ]
  for (const [args, code, message] of cases) {
    const result = await runImport(...args)
    assert.equal(result.code, code)
    assert.match(result.stderr, message)
  }
})
