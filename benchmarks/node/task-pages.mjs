// Loads the dashboard's pages of tasks with 1,000 tasks and a million jobs, and prints a Markdown table. Half of the tasks
// share one queue, which has all but a few of the jobs, and the others have their own.

import assert from 'node:assert/strict'

import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const MESSAGES = Number(process.env.MESSAGES ?? 1_000_000)
const SHARED = Array.from({ length: 500 }, (_, index) => `shop.task_${index}`)
const OWN = Array.from({ length: 500 }, (_, index) => `shop.task_${index}_own`)
const server = await startServer()

async function post(path, body) {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  const response = await fetch(`${server.url}/v1/${path}`, request)
  assert.ok(response.ok, response.ok || (await response.text()))
  return response.json()
}

async function load(page) {
  const start = performance.now()
  const response = await fetch(`${server.url}/${page}`)
  assert.match(await response.text(), /shop\.task_/)
  assert.equal(response.status, 200)
  return performance.now() - start
}

const tasks = Object.fromEntries(SHARED.map((name) => [name, { retry_limit: 0 }]))
const queues = [{ queue: 'default', tasks }, ...OWN.map((queue) => ({ queue, options: {} }))]
await post('jobs:declare', { mode: 'apply', queues })
for (const queue of OWN) await post(`jobQueues/${queue}:send`, { jobs: [{}] })
const jobs = Array.from({ length: 1000 }, (_, index) => ({ data: { task: SHARED[index % SHARED.length], args: [index] } }))
for (let sent = 0; sent < MESSAGES; sent += jobs.length) await post('jobQueues/default:send', { jobs })
// A few percent fail, and some stay active, so that every status has to be counted.
for (let round = 0; round < Math.min(31, MESSAGES / 2000); round++) {
  const fetched = await post('jobQueues/default:fetch', { max_jobs: 1000 })
  if (round > 0) await post('jobQueues/default:fail', { jobs: fetched.jobs.map(({ id }) => ({ id })) })
}

const pages = {
  Tasks: 'ui/tasks',
  "A task's page": 'ui/task?queue=default&name=shop.task_7',
  'All tasks with counts, in the API': 'v1/tasks?include_counts=true&page_size=1000'
}
const times = await rounds(Object.values(pages).map((page) => () => load(page)))
console.log('| Page | Milliseconds |\n| --- | --- |')
Object.keys(pages).forEach((name, index) => console.log(`| ${name} | ${spread(times[index])} |`))
await server.stop()
