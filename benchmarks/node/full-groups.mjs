// Compares the server's CPU time for a job beside 1,000 and 100,000 groups that are at their concurrency and have a job
// waiting, and prints a Markdown table. Linux only.

import assert from 'node:assert/strict'

import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { cpuTime, rounds, spread } from './measure.mjs'

const SIZES = [1000, Number(process.env.MESSAGES ?? 100_000)]
const PAGE = 1000
const CYCLES = 2000

/** Starts a server on which each group has an active job and a waiting one. */
async function withFullGroups(count) {
  const server = await startServer()
  const connection = await connect({ url: server.url })
  const request = (method, path, body, query = {}) => connection.request(method, path, { body, query })
  const call = (verb, body) => request('POST', `/jobQueues/q:${verb}`, body)
  await request('PUT', '/limits/account', { group_concurrency: 1 })
  await request('POST', '/jobQueues', { limit: 'account', expire_in: '86400s' }, { queue_id: 'q' })
  for (let first = 0; first < count; first += PAGE) {
    const jobs = Array.from({ length: PAGE }, (_, index) => ({ group: { id: `tenant-${first + index}` } }))
    await call('send', { jobs })
    await call('send', { jobs })
    for (let left = PAGE; left > 0; ) left -= (await call('fetch', { max_jobs: left, wait: '10s' })).jobs.length
  }
  return { server, connection, call }
}

/** Returns the CPU time to send, fetch and complete a job of another group, in microseconds. */
async function measure({ server, call }) {
  const start = cpuTime(server.pid())
  for (let cycle = 0; cycle < CYCLES; cycle++) {
    await call('send', { jobs: [{ group: { id: 'free' } }] })
    const { jobs } = await call('fetch', { max_jobs: 10, wait: '10s' })
    assert.equal(jobs.length, 1)
    await call('complete', { jobs: [{ id: jobs[0].id }] })
  }
  return (cpuTime(server.pid()) - start) / CYCLES
}

const scenes = []
for (const size of SIZES) scenes.push(await withFullGroups(size))
const [few, many] = await rounds(scenes.map((scene) => () => measure(scene)))
const ratios = many.map((value, round) => value / few[round])
const titles = SIZES.map((size) => `${size.toLocaleString('en-US')} full groups`)
console.log(`| | ${titles.join(' | ')} | Ratio |\n| --- | ---: | ---: | ---: |`)
console.log(`| Server CPU per job, µs | ${[few, many, ratios].map(spread).join(' | ')} |`)
for (const { server, connection } of scenes) {
  await connection.close()
  await server.stop()
}
