// Compares the time of a fetch on very large job queues with that on a small one, and prints the server's peak memory.

import { readFileSync } from 'node:fs'
import { performance } from 'node:perf_hooks'

import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const FETCHES = 1000
const DUE = FETCHES * Number(process.env.ROUNDS ?? 3)
const QUEUES = [
  { id: 'small', title: 'Only the jobs that are fetched', backlog: 0 },
  { id: 'fifo', title: '200,000 FIFO keys', backlog: 200_000, policy: 'key_strict_fifo' },
  { id: 'deferred', title: 'A million deferred jobs', backlog: 1_000_000, delay: '86400s' }
]

const server = await startServer()
const connection = await connect({ url: server.url })
const post = (path, body, query) => connection.request('POST', path, { body, query })

async function fill({ id, backlog, policy, delay }) {
  await post('/jobQueues', { policy }, { queue_id: id })
  const job = (n) => ({
    data: { text: 'x'.repeat(100) },
    singleton_key: policy && `key-${n}`,
    delay: n < backlog ? delay : undefined
  })
  for (let sent = 0; sent < backlog + DUE; sent += 1000) {
    await post(`/jobQueues/${id}:send`, { jobs: Array.from({ length: 1000 }, (_, n) => job(sent + n)) })
  }
}

/** Returns the mean time of a fetch, which includes the occasional one that reads ahead. */
async function fetchTime(id) {
  let total = 0
  for (let fetched = 0; fetched < FETCHES; fetched++) {
    const start = performance.now()
    const { jobs } = await post(`/jobQueues/${id}:fetch`, {})
    total += performance.now() - start
    await post(`/jobQueues/${id}:complete`, { jobs: [{ id: jobs[0].id }] })
  }
  return total / FETCHES
}

try {
  // The small queue is filled last, so that it has the advantage of a warm cache.
  for (const queue of QUEUES.toReversed()) await fill(queue)
  const times = await rounds(QUEUES.map((queue) => () => fetchTime(queue.id)))
  console.log('| Queue | Fetch in ms | Ratio |\n| --- | ---: | ---: |')
  for (const [index, { title }] of QUEUES.entries()) {
    const ratios = times[index].map((time, round) => time / times[0][round])
    console.log(`| ${title} | ${spread(times[index])} | ${spread(ratios)} |`)
  }
  const peak = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${server.pid()}/status`, 'utf8'))[1]
  console.log(`\nPeak memory of the server: ${Math.round((peak * 1024) / 1e6)} MB`)
} finally {
  await connection.close()
  await server.stop()
}
