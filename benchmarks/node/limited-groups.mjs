// Prints the server's peak memory while one fetch passes the jobs of many tenants that have reached their daily limit.

import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { peakMegabytes } from './measure.mjs'

const GROUPS = Number(process.env.MESSAGES ?? 250_000)
const PAGE = 1000
const DAILY = { max: 1, per: '86400s' }

/** The ways to limit each group. Each leaves the queue `q` so that a group's second job has to wait. */
const limits = {
  'A named limit': {
    async before(request) {
      await request('PUT', '/limits/daily', { ...DAILY, per_group: true })
      await request('POST', '/jobQueues', { limit: 'daily' }, { queue_id: 'q' })
    }
  },
  "The queue's own limit, after it is lowered": {
    before: (request) => request('POST', '/jobQueues', { group_rate_limit: { ...DAILY, max: 2 } }, { queue_id: 'q' }),
    after: (request) => request('PATCH', '/jobQueues/q', { group_rate_limit: DAILY })
  }
}

async function sendToAll(request) {
  for (let first = 0; first < GROUPS; first += PAGE) {
    const jobs = Array.from({ length: PAGE }, (_, index) => ({ group: { id: `tenant-${first + index}` } }))
    await request('POST', '/jobQueues/q:send', { jobs })
  }
}

async function workAll(request) {
  for (let left = GROUPS; left > 0; ) {
    const { jobs } = await request('POST', '/jobQueues/q:fetch', { max_jobs: PAGE, wait: '10s' })
    await request('POST', '/jobQueues/q:complete', { jobs: jobs.map(({ id }) => ({ id })) })
    left -= jobs.length
  }
}

console.log(`| Limit of ${GROUPS} groups | Seconds to the next job | Peak memory, MB |\n| --- | ---: | ---: |`)
for (const [name, { before, after }] of Object.entries(limits)) {
  const server = await startServer()
  const connection = await connect({ url: server.url })
  const request = (method, path, body, query = {}) => connection.request(method, path, { body, query })
  try {
    await before(request)
    await sendToAll(request)
    await workAll(request)
    await sendToAll(request)
    await request('POST', '/jobQueues/q:send', { jobs: [{ group: { id: 'newcomer' } }] })
    await after?.(request)
    await server.restart()
    const begun = performance.now()
    // A plain request has no timeout, however long the server takes.
    const body = JSON.stringify({ wait: '10s' })
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body }
    for (let jobs = []; jobs.length === 0; ) {
      const response = await fetch(`${server.url}/v1/jobQueues/q:fetch`, init)
      jobs = (await response.json()).jobs
    }
    const seconds = (performance.now() - begun) / 1000
    console.log(`| ${name} | ${seconds.toFixed(1)} | ${peakMegabytes(server.pid())} |`)
  } finally {
    await connection.close()
    await server.stop()
  }
}
