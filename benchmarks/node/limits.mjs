// Measures a fetch behind many rate-limited groups, and the memory of callers that wait for results. Linux only.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { get } from 'node:http'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'

import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const GROUPS = Number(process.env.MESSAGES ?? 100_000)
const CALLERS = Number(process.env.CALLERS ?? 10_000)
const PAGE = 1000

async function withServer(work) {
  const server = await startServer()
  const connection = await connect({ url: server.url })
  const create = (queue, body) => connection.request('POST', '/jobQueues', { body, query: { queue_id: queue } })
  const post = (queue, verb, body) => connection.request('POST', `/jobQueues/${queue}:${verb}`, { body })
  await work({ server, create, post })
  await connection.close()
  await server.stop()
}

/** Returns a page of jobs that each have their own group. */
const page = (prefix) => Array.from({ length: PAGE }, (_, n) => ({ group: { id: `${prefix}-${n}` } }))

await withServer(async ({ create, post }) => {
  const queues = ['small', 'large']
  for (const queue of queues) await create(queue, { group_rate_limit: { max: 1, per: '86400s' } })
  // Each group starts one job, and its second waits ahead of the jobs that are measured.
  for (let first = 0; first < GROUPS; first += PAGE) {
    for (let copy = 0; copy < 2; copy++) await post('large', 'send', { jobs: page(first) })
    const { jobs } = await post('large', 'fetch', { max_jobs: PAGE })
    assert.equal(jobs.length, PAGE)
    await post('large', 'complete', { jobs: jobs.map(({ id }) => ({ id })) })
  }
  const measure = (queue) => async (round) => {
    await post(queue, 'send', { jobs: page(`round${round}`) })
    const began = performance.now()
    for (let n = 0; n < PAGE; n++) assert.match((await post(queue, 'fetch', {})).jobs[0].group.id, /^round/)
    return (performance.now() - began) / PAGE
  }
  const [small, large] = await rounds(queues.map(measure))
  console.log(`Fetch in ms: ${spread(small)} on a small queue, ${spread(large)} behind ${GROUPS} limited groups`)
  console.log(`Ratio: ${spread(large.map((time, round) => time / small[round]))}`)
})

await withServer(async ({ server, create, post }) => {
  const megabytes = () => /VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${server.pid()}/status`, 'utf8'))[1] / 976.5625
  await create('results', {})
  const ids = []
  while (ids.length < CALLERS) {
    const { results } = await post('results', 'send', { jobs: Array(PAGE).fill({}) })
    ids.push(...results.map(({ id }) => id))
  }
  const before = megabytes()
  const statuses = []
  for (const [index, id] of ids.entries()) {
    const url = `${server.url}/v1/jobQueues/results/jobs/${id}?wait=20s`
    get(url, { agent: false }, (response) => statuses.push(response.resume().statusCode))
    if (index % 100 === 0) await sleep(50)
  }
  await sleep(3000)
  assert.deepEqual(statuses, [], 'every caller is waiting')
  console.log(`${ids.length} callers with a connection each add ${Math.round(megabytes() - before)} MB`)
})
