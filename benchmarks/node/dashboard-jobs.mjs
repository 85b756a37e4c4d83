// Times the dashboard's lists and searches of jobs, on each store. ONLY selects SQLite or PostgreSQL.

import { query, startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { RENDERS, clientOf, each } from './pages.mjs'

const QUEUES = Number(process.env.QUEUES ?? 10_000)
const MESSAGES = Number(process.env.MESSAGES ?? 10_000_000)
const BATCH_SIZE = 500
/** Every queue has this many completed jobs. One queue in a hundred has as many failed and active ones. */
const WORKED = 10

/** The first queue gets half of the jobs, and the others share the rest. Returns the ID of a job from each batch. */
async function fill(post) {
  const [jobs, ids] = [Array(BATCH_SIZE).fill({ data: { text: 'x'.repeat(100) } }), []]
  await each(QUEUES, (n) => post(`jobQueues?queue_id=q${n}`, { retry_limit: 0 }))
  await each(MESSAGES / BATCH_SIZE, async (n) => {
    ids.push((await post(`jobQueues/q${n % 2 ? (n >> 1) % QUEUES : 0}:send`, { jobs })).results[0].id)
  })
  await each(QUEUES, async (n) => {
    for (const verb of n % 100 ? ['complete'] : ['complete', 'fail', 'touch']) {
      const fetched = (await post(`jobQueues/q${n}:fetch`, { max_jobs: WORKED })).jobs.map(({ id }) => ({ id }))
      if (fetched.length) await post(`jobQueues/q${n}:${verb}`, { jobs: fetched })
    }
  })
  return ids
}

for (const store of process.env.ONLY ? [process.env.ONLY] : ['SQLite', 'PostgreSQL']) {
  const postgres = store === 'PostgreSQL' ? await startPostgres({ shared_buffers: '1GB' }) : undefined
  const databaseUrl = await postgres?.createDatabase()
  const server = await startServer({ databaseUrl, args: ['--max-queues', String(QUEUES)] })
  const { post, printTimes } = clientOf(server)
  const ids = await fill(post)
  // Otherwise autovacuum would work through the new rows during the measurement.
  if (databaseUrl) await query(databaseUrl, 'vacuum analyze')
  const [middle] = (await post('jobs:find', { ids: [ids[ids.length >> 1]] })).jobs
  const inState = (state) => [`jobs, ${state}`, `/ui/jobs?state=${state}`]
  await printTimes(`${store}, ${QUEUES} queues, ${MESSAGES} jobs`, {
    jobs: '/ui/jobs',
    ...Object.fromEntries(['ready', 'active', 'completed', 'failed'].map(inState)),
    'jobs of the large queue': '/ui/jobs?queue=q0',
    'jobs before a time': `/ui/jobs?to=${middle.create_time.slice(0, 19)}`,
    'search by ID, a different one each time': (n) => `/ui/search?q=${ids[Math.floor((n * ids.length) / (RENDERS + 1))]}`,
    'search for text, in vain': (n) => `/ui/search?q=nothing${n}`,
    overview: '/'
  })
  await server.stop()
  await postgres?.stop()
}
